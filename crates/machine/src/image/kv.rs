//! etcd's keyspace, as readers see it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;

use super::Image;
use crate::command::Command;
use crate::domain::kv::{self, KvRange, KvRanged, KvReply, KvTxn};
use crate::keyspace::{ChangeSet, Compacted};
use crate::refusal::{KvAuthRule, Refusal};
use crate::reply::{Outcome, Reply};
use crate::user::{KvAuth, KvCaller, KvCost, KvHash, KvLease, KvLeases, KvNeed};

impl Image {
    /// Answers a range, at the present or at an older revision.
    ///
    /// # Errors
    /// A refusal when the revision is compacted or a future one.
    pub fn kv_range(&self, range: &KvRange) -> Result<KvRanged, Refusal> {
        self.state.user.range(range)
    }

    /// Evaluates a transaction that [only reads](KvTxn::is_read_only). The caller checks permissions.
    ///
    /// # Errors
    /// A refusal when a range's revision is compacted or a future one.
    pub fn kv_read_txn(&self, txn: &KvTxn) -> Result<KvReply, Refusal> {
        kv::read(&self.state.user, txn)
    }

    /// Whether a range is sure to visit at most `keys_max` keys. Visits no more than that to find out.
    #[must_use]
    pub fn kv_range_is_short(&self, range: &KvRange, keys_max: usize) -> bool {
        self.state.user.visit_range(range, keys_max).is_some()
    }

    /// The same for a transaction that only reads.
    #[must_use]
    pub fn kv_txn_is_short(&self, txn: &KvTxn, keys_max: usize) -> bool {
        self.state.user.visit_txn(txn, keys_max).is_some()
    }

    /// The size of what [`Self::kv_range`] would return. Scans the range, and allocates nothing for its rows.
    #[must_use]
    pub fn kv_range_cost(&self, range: &KvRange) -> KvCost {
        self.state.user.range_cost(range)
    }

    /// The same for [`Self::kv_read_txn`].
    #[must_use]
    pub fn kv_txn_cost(&self, txn: &KvTxn) -> KvCost {
        self.state.user.txn_cost(txn, 0)
    }

    /// The same for [`Self::complete`], for a transaction that was applied at `revision`. It is an estimate: each operation saw a
    /// state between the one before the transaction and the one after it.
    #[must_use]
    pub fn kv_applied_txn_cost(&self, txn: &KvTxn, revision: Revision) -> KvCost {
        let at = |revision| self.state.user.txn_cost(txn, revision);
        at(revision.0.saturating_sub(1)).max(at(revision.0))
    }

    /// The outcome of `command` with the rows that were [too large to cache](KvReply::rows_omitted). `None` when this state has not
    /// applied the command, or has compacted its revision since.
    #[must_use]
    pub fn complete(&self, command: &Command, outcome: Outcome) -> Option<Outcome> {
        match (command, outcome) {
            (Command::By(_, command), outcome) => self.complete(command, outcome),
            (Command::Kv(txn), Ok(Reply::Kv(reply))) if reply.rows_omitted => {
                Some(Ok(Reply::Kv(kv::rebuild(&self.state.user, txn, reply)?)))
            }
            (_, outcome) => Some(outcome),
        }
    }

    /// Begins the hash of the keys as they stood at `revision`; 0 stands for the present one.
    ///
    /// # Errors
    /// A refusal when the revision is compacted or a future one.
    pub fn kv_hash(&self, revision: u64) -> Result<KvHash, Refusal> {
        self.state.user.hash(revision)
    }

    /// Bytes that its keys take in memory, with all versions that can be read, roughly. O(1).
    #[must_use]
    pub fn kv_bytes(&self) -> u64 {
        self.state.user.bytes()
    }

    /// The number of keys. O(1).
    #[must_use]
    pub fn kv_key_count(&self) -> u64 {
        self.state.user.rows().len() as u64
    }

    /// Its revision.
    #[must_use]
    pub fn kv_revision(&self) -> Revision {
        self.state.user.revision()
    }

    /// Its leases. What is handed out keeps nothing else of the image in memory.
    #[must_use]
    pub fn kv_leases(&self) -> KvLeases {
        self.state.user.lease_table().clone()
    }

    /// The revision of its leases, which moves whenever one is granted or ends.
    #[must_use]
    pub fn kv_lease_revision(&self) -> Revision {
        self.state.user.lease_table().revision()
    }

    /// A lease by its id.
    #[must_use]
    pub fn kv_lease(&self, lease: i64) -> Option<KvLease> {
        self.state.user.lease_table().get(lease)
    }

    /// The keys that die with a lease, ascending.
    pub fn kv_lease_keys(&self, lease: i64) -> impl Iterator<Item = &Bytes> + use<'_> {
        self.state.user.lease_keys(lease)
    }

    /// Its users and roles.
    #[must_use]
    pub fn kv_auth(&self) -> &KvAuth {
        self.state.user.auth()
    }

    /// Whether somebody, or nobody in particular, may do something. Everybody may while authentication is off.
    ///
    /// # Errors
    /// Why not.
    pub fn kv_permits(&self, by: Option<&KvCaller>, need: &KvNeed<'_>) -> Result<(), KvAuthRule> {
        self.state.user.permits(by, need)
    }

    /// The oldest revision that can be read; 0 while nothing was compacted.
    #[must_use]
    pub fn kv_compacted(&self) -> Revision {
        self.state.user.compacted()
    }

    /// The first revision whose changes can be had: at most the one after [`Self::kv_compacted`], and below it for as long as
    /// this replica still has what a compaction has forgotten, which makes up for watchers that were about to read it.
    #[must_use]
    pub fn kv_history_floor(&self) -> Revision {
        self.state.user.history_floor()
    }

    /// All changes from `from` on, in order; none when it lies ahead. The iterator owns what it reads.
    ///
    /// # Errors
    /// [`Compacted`] names [`Self::kv_history_floor`] when `from` lies below it.
    pub fn kv_history(
        &self,
        from: Revision,
    ) -> Result<impl Iterator<Item = Arc<ChangeSet>> + Send + use<>, Compacted> {
        self.state.user.history(from)
    }
}

//! Reads of the etcd store from an [`StateImage`], a read-only view of the state. A row is a key-value pair.

use std::ops::Bound;
use std::sync::Arc;

use quorate_kv::{
    KvAlarm, KvAuth, KvAuthError, KvCaller, KvCommand, KvCost, KvHash, KvLease, KvLeases, KvRange,
    KvRangeResult, KvReply, KvRequirement, KvTxn, KvTxnReply, PendingMember,
};
use quorate_state::{ChangeSet, Compacted, Row, SharedKey};
use quorate_types::Revision;

use super::StateImage;
use crate::command::Command;
use crate::rejection::Rejection;
use crate::reply::{Outcome, Reply};

impl StateImage {
    /// Reads a range. Rejects a revision that is compacted or in the future.
    pub fn kv_range(&self, range: &KvRange) -> Result<KvRangeResult, Rejection> {
        Ok(self.state.kv.range(range)?)
    }

    /// The current rows within `bounds`, in key order. Unlike [`Self::kv_range`], it does not count them.
    pub fn kv_rows<'a>(
        &'a self,
        bounds: (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        self.state.kv.rows().between(bounds)
    }

    /// All rows at [`Self::kv_compacted`], in key order.
    pub fn kv_rows_at_compaction(&self) -> impl Iterator<Item = (&SharedKey, &Arc<Row>)> {
        self.state.kv.rows_at_compaction()
    }

    /// Evaluates a transaction that [only reads](KvTxn::is_read_only). The caller checks permissions. It is
    /// rejected if a range's revision is compacted or in the future.
    pub fn kv_read_txn(&self, txn: &KvTxn) -> Result<KvTxnReply, Rejection> {
        Ok(quorate_kv::read_txn(&self.state.kv, txn)?)
    }

    /// Whether a range is certain to visit at most `keys_max` keys. The check itself stops at that limit.
    pub fn kv_range_is_short(&self, range: &KvRange, keys_max: usize) -> bool {
        self.state.kv.keys_left_after_range(range, keys_max).is_some()
    }

    /// Like [`Self::kv_range_is_short`], for a read-only transaction.
    pub fn kv_txn_is_short(&self, txn: &KvTxn, keys_max: usize) -> bool {
        self.state.kv.keys_left_after_txn(txn, keys_max).is_some()
    }

    /// The size of the result of [`Self::kv_range`]. Scans the range, and allocates nothing for its rows.
    pub fn kv_range_cost(&self, range: &KvRange) -> KvCost {
        self.state.kv.range_cost(range)
    }

    /// Like [`Self::kv_range_cost`], for [`Self::kv_read_txn`].
    pub fn kv_txn_cost(&self, txn: &KvTxn) -> KvCost {
        self.state.kv.txn_cost(txn, 0)
    }

    /// Estimates the size of the rows that [`Self::fill_rows`] restores for a transaction applied at
    /// `revision`, as the larger of its costs before and after that revision.
    pub fn kv_applied_txn_cost(&self, txn: &KvTxn, revision: Revision) -> KvCost {
        let at = |revision| self.state.kv.txn_cost(txn, revision);
        at(revision.0.saturating_sub(1)).max(at(revision.0))
    }

    /// Fills in rows that were [too large to cache](KvTxnReply::rows_omitted) in the outcome of `command`.
    /// Returns `None` if this state has not applied the command, or has compacted its revision.
    pub fn fill_rows(&self, command: &Command, outcome: Outcome) -> Option<Outcome> {
        match (command, outcome) {
            (Command::AsUser(_, command) | Command::RequireLeases(_, command), outcome) => {
                self.fill_rows(command, outcome)
            }
            (Command::Kv(KvCommand::Txn(txn)), Ok(Reply::Kv(KvReply::Txn(reply)))) if reply.rows_omitted => {
                Some(Ok(Reply::Kv(KvReply::Txn(quorate_kv::rebuild_rows(
                    &self.state.kv,
                    txn,
                    reply,
                )?))))
            }
            (_, outcome) => Some(outcome),
        }
    }

    /// Starts hashing the keys at `revision` (0 means current). Rejects a compacted or future revision.
    pub fn kv_hash(&self, revision: u64) -> Result<KvHash, Rejection> {
        Ok(self.state.kv.hash(revision)?)
    }

    /// The approximate memory size of the keys and all their readable versions, in bytes. O(1).
    pub fn kv_bytes(&self) -> u64 {
        self.state.kv.bytes()
    }

    /// The number of keys. O(1).
    pub fn kv_key_count(&self) -> u64 {
        self.state.kv.rows().row_count() as u64
    }

    /// The current revision of the etcd store.
    pub fn kv_revision(&self) -> Revision {
        self.state.kv.revision()
    }

    /// The etcd leases. The returned table keeps no other part of the image in memory.
    pub fn kv_leases(&self) -> KvLeases {
        self.state.kv.lease_table().clone()
    }

    /// The revision of the lease table, which rises whenever a lease is granted or ends.
    pub fn kv_lease_revision(&self) -> Revision {
        self.state.kv.lease_table().revision()
    }

    /// A lease by its id.
    pub fn kv_lease(&self, lease: i64) -> Option<KvLease> {
        self.state.kv.lease_table().get(lease)
    }

    /// The keys attached to a lease, in ascending order.
    pub fn kv_lease_keys(&self, lease: i64) -> impl Iterator<Item = &SharedKey> + use<'_> {
        self.state.kv.lease_keys(lease)
    }

    /// The etcd users and roles.
    pub fn kv_auth(&self) -> &KvAuth {
        self.state.kv.auth()
    }

    /// Checks that the caller, who may be anonymous, has a permission. Every request is allowed while
    /// authentication is disabled. The error is the reason for the denial.
    pub fn kv_permits(
        &self,
        caller: Option<&KvCaller>,
        requirement: &KvRequirement<'_>,
    ) -> Result<(), KvAuthError> {
        self.state.kv.permits(caller, requirement)
    }

    /// The compacted revision, which is the oldest that can be read; 0 before the first compaction.
    pub fn kv_compacted(&self) -> Revision {
        self.state.kv.compacted()
    }

    /// The first revision whose changes are available, at most one above [`Self::kv_compacted`]. It is lower
    /// while this replica still has recently compacted changes for watchers that were about to read them.
    pub fn kv_history_floor(&self) -> Revision {
        self.state.kv.history_floor()
    }

    /// All changes from revision `from` on, in order; none if `from` is in the future. The iterator does not
    /// borrow the image. Fails with [`Compacted`] if `from` is below [`Self::kv_history_floor`].
    pub fn kv_history(
        &self,
        from: Revision,
    ) -> Result<impl Iterator<Item = Arc<ChangeSet>> + Send + use<>, Compacted> {
        self.state.kv.history(from)
    }

    /// The alarms that clients have raised, ascending.
    pub fn kv_alarms(&self) -> Vec<KvAlarm> {
        quorate_kv::active_alarms(&self.state.metadata().rows)
    }

    /// The members that were added before they started, ascending by node id. Some may have started since.
    pub fn pending_members(&self) -> Vec<PendingMember> {
        quorate_kv::pending_members(&self.state.metadata().rows)
    }
}

//! The transaction of an embedding program: writes that apply only if its reads would give the same rows again.
//!
//! A read is compared by its keys and values, and not by revisions. So the leader can compute a transaction from
//! writes that are still in flight, and the transaction fails if they do.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use bytes::Bytes;
use quorate_coordinator::{CoordinatorState, PoolCommand};
use quorate_format::v1;
use quorate_kv::{KvCaller, KvCommand, KvOp, KvReply, KvStore, KvTxn, KvTxnReply};
use quorate_state::{ChangeSet, DigestInput, feature, stored_struct, truncated};

use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

/// Part of the stored format, through [`RangeRead::bytes`].
const ROW_OVERHEAD_BYTES: usize = 64;
const INLINE_READ_BYTES_MAX: u64 = 256 * 1024;
const INLINE_OPERATIONS_MAX: usize = 1_024;
const INLINE_ITEMS_MAX: usize = 16;
const INLINE_OWNERS_MAX: usize = 64;

/// Changes etcd keys and pools together. Its reply is that of an etcd transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckedTxn {
    /// Nothing changes unless all of these still hold.
    pub reads: Vec<RangeRead>,
    /// Puts and deletes.
    pub writes: Vec<KvOp>,
    /// Changes of pools. If one is rejected, so is the whole transaction.
    pub items: Vec<PoolCommand>,
    /// The transaction is rejected unless all of these hold before it.
    pub owners: Vec<OwnerCheck>,
}

/// Holds while the owner of a pool's item has this token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct OwnerCheck {
    pub pool: String,
    pub key: String,
    pub token: u64,
}

/// The content of a range of keys, in a form whose size does not depend on the number of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeRead {
    start: Bytes,
    end: Bytes,
    /// The size of the rows, which bounds the work of the check.
    bytes: u64,
    digest: Bytes,
}

stored_struct! {
    CheckedTxn <=> v1::CheckedTxn { reads, writes, items, owners }
    OwnerCheck <=> v1::OwnerCheck { pool, key, token }
    RangeRead <=> v1::RangeRead { start, end, bytes, digest }
}

impl OwnerCheck {
    fn check(&self, state: &CoordinatorState) -> Result<(), Rejection> {
        let pool = state.pool(&self.pool);
        quorate_types::planted_bug!(DeletedOwnerWrites => {
            let item = pool.as_ref().and_then(|pool| pool.work_state(pool.work_of(&self.key)?));
            if item.is_some_and(|item| item.retired || item.revoked) {
                return Ok(());
            }
        });
        if pool.and_then(|pool| pool.owner_token(pool.work_of(&self.key)?)) == Some(self.token) {
            return Ok(());
        }
        Err(Rejection::NotOwner {
            pool: truncated(&self.pool),
            key: truncated(&self.key),
            token: self.token,
        })
    }
}

impl RangeRead {
    /// Records that the keys from `start` to just before `end` had these keys and values, in key order.
    pub fn new<'a>(start: &[u8], end: &[u8], rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let (bytes, digest) = summarize(rows, u64::MAX);
        Self {
            start: Bytes::copy_from_slice(start),
            end: Bytes::copy_from_slice(end),
            bytes,
            digest: Bytes::copy_from_slice(&digest),
        }
    }

    fn holds(&self, store: &KvStore) -> bool {
        if self.start >= self.end {
            return true;
        }
        let rows = store
            .rows()
            .between((Included(&self.start[..]), Excluded(&self.end[..])));
        let (bytes, digest) = summarize(rows.map(|(key, row)| (&key[..], &row.value[..])), self.bytes);
        bytes == self.bytes && digest[..] == self.digest[..]
    }
}

/// The size and the digest of `rows`. It stops once the size exceeds `bytes_max`.
fn summarize<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>, bytes_max: u64) -> (u64, [u8; 16]) {
    let (mut bytes, mut digest) = (0, 0);
    for (key, value) in rows {
        let size = ROW_OVERHEAD_BYTES + key.len() + value.len();
        bytes += size as u64;
        if bytes > bytes_max {
            break;
        }
        digest = DigestInput::new(b't', size)
            .number_u128(digest)
            .bytes(key)
            .bytes(value)
            .digest();
    }
    (bytes, digest.to_le_bytes())
}

fn reply_without_writes(store: &KvStore, succeeded: bool) -> Reply {
    let mut reply = KvTxnReply::default();
    (reply.revision, reply.result.succeeded) = (store.revision(), succeeded);
    KvReply::Txn(reply).into()
}

impl CheckedTxn {
    pub(crate) fn feature_level(&self) -> u32 {
        let own = if self.owners.is_empty() {
            feature::CHECKED_TXNS
        } else {
            feature::OWNER_CHECKS_AND_VALUES
        };
        self.items
            .iter()
            .map(PoolCommand::feature_level)
            .fold(own, u32::max)
    }

    pub(crate) fn grows_state(&self) -> bool {
        self.writes.iter().any(|write| matches!(write, KvOp::Put(_)))
            || self.items.iter().any(PoolCommand::grows_state)
    }

    pub(crate) fn is_bulk(&self) -> bool {
        let read_bytes = self
            .reads
            .iter()
            .map(|read| read.bytes)
            .fold(0, u64::saturating_add);
        read_bytes > INLINE_READ_BYTES_MAX
            || self.reads.len() + self.writes.len() > INLINE_OPERATIONS_MAX
            || self.items.len() > INLINE_ITEMS_MAX
            || self.owners.len() > INLINE_OWNERS_MAX
    }

    pub(crate) fn execute(
        &self,
        state: &mut State,
        caller: Option<&KvCaller>,
    ) -> Result<(Reply, Option<Arc<ChangeSet>>), Rejection> {
        if !self.reads.iter().all(|read| read.holds(&state.kv)) {
            return Ok((reply_without_writes(&state.kv, false), None));
        }
        // These follow the reads, because a closure that read stale rows may have named the wrong item.
        for owner in &self.owners {
            owner.check(&state.coordinator)?;
        }
        // A batch put has no etcd user, which even an empty etcd transaction needs while authentication is on.
        if self.reads.is_empty() && self.writes.is_empty() {
            let change_set = state.coordinator.apply_to_pools(&self.items)?;
            return Ok((reply_without_writes(&state.kv, true), change_set));
        }
        let writes = KvCommand::Txn(KvTxn {
            success: self.writes.clone(),
            ..KvTxn::default()
        });
        if self.items.is_empty() {
            let (reply, _) = state.kv.apply(&mut state.coordinator.metadata, caller, &writes)?;
            return Ok((reply.into(), None));
        }
        // The pools change in a copy, because the writes of keys can still be rejected.
        let mut coordinator = state.coordinator.clone();
        let change_set = coordinator.apply_to_pools(&self.items)?;
        let (reply, _) = state.kv.apply(&mut coordinator.metadata, caller, &writes)?;
        state.coordinator = coordinator;
        Ok((reply.into(), change_set))
    }
}

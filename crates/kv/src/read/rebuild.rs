//! Rebuilds, from the history, the key-value pairs (rows) left out of a transaction's cached result.
//!
//! The transaction's change set lists its writes in order: one per put, and one per deleted key. Each range
//! saw the revision before the transaction, overlaid with the transaction's earlier writes.
//!
//! A client that reuses a request id can pair a cached result with a different transaction. So each change is
//! checked against its operation's range; otherwise the client could read a key that it may only write.

use std::sync::Arc;

use quorate_state::Change;
use quorate_types::Revision;

use super::range::Overlay;
use crate::store::KvStore;
use crate::txn::{KeyRow, KvOp, KvResultKind, KvTxn, KvTxnReply, KvTxnResult};

/// Returns the complete reply to `txn`. Returns `None` if a revision that it needs is compacted or not yet
/// applied here, or if the reply belongs to another transaction.
pub fn rebuild_rows(store: &KvStore, txn: &KvTxn, mut reply: KvTxnReply) -> Option<KvTxnReply> {
    store.check_revision(reply.revision.0).ok()?;
    let (base, set) = if has_written(&reply.result) {
        let set = store.history(reply.revision).ok()?.next()?;
        (Revision(reply.revision.0 - 1), Some(set))
    } else {
        (reply.revision, None)
    };
    let mut replay = Replay {
        store,
        base,
        changes: set.as_ref().map_or(&[], |set| &set.changes[..]),
        written: Overlay::new(),
    };
    replay.fill(txn, &mut reply.result)?;
    reply.rows_omitted = false;
    Some(reply)
}

fn has_written(result: &KvTxnResult) -> bool {
    result.results.iter().any(|result| match &result.kind {
        KvResultKind::Range(_) => false,
        KvResultKind::Put { .. } => true,
        KvResultKind::Delete { deleted, .. } => *deleted > 0,
        KvResultKind::Txn(nested) => has_written(nested),
    })
}

struct Replay<'a> {
    store: &'a KvStore,
    /// The revision before the transaction.
    base: Revision,
    /// The writes of the operations that have not been replayed yet.
    changes: &'a [Change],
    written: Overlay<'a>,
}

impl<'a> Replay<'a> {
    fn fill(&mut self, txn: &KvTxn, result: &mut KvTxnResult) -> Option<()> {
        let branch = if result.succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        for (op, result) in branch.iter().zip(&mut result.results) {
            match (op, &mut result.kind) {
                (KvOp::Range(range), KvResultKind::Range(ranged)) => {
                    *ranged = self
                        .store
                        .range_within_txn(range, self.base, &self.written)
                        .ok()?;
                }
                (KvOp::Put(put), KvResultKind::Put { before }) => {
                    let changes = self.write(1, &put.key, &[])?;
                    *before = changes.iter().filter(|_| put.prev_kv).find_map(previous);
                }
                (KvOp::Delete(delete), KvResultKind::Delete { deleted, before }) => {
                    let changes =
                        self.write(usize::try_from(*deleted).ok()?, &delete.key, &delete.range_end)?;
                    *before = changes
                        .iter()
                        .filter(|_| delete.prev_kv)
                        .filter_map(previous)
                        .collect();
                }
                (KvOp::Txn(nested), KvResultKind::Txn(result)) => self.fill(nested, result)?,
                _ => return None,
            }
        }
        Some(())
    }

    /// Replays the next `count` changes, so that later reads see them. `None` if one is outside the range.
    fn write(&mut self, count: usize, key: &[u8], range_end: &[u8]) -> Option<&'a [Change]> {
        let changes = self.changes.split_off(..count)?;
        let is_in_range = |changed: &[u8]| match range_end {
            [] => changed == key,
            [0] => changed >= key,
            _ => key <= changed && changed < range_end,
        };
        if !changes.iter().all(|change| is_in_range(&change.key)) {
            return None;
        }
        let rows = changes.iter().map(|change| (&change.key, change.after.as_ref()));
        self.written.extend(rows);
        Some(changes)
    }
}

fn previous(change: &Change) -> Option<KeyRow> {
    Some(KeyRow {
        key: change.key.to_bytes(),
        row: Arc::clone(change.before.as_ref()?),
    })
}

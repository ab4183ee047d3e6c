//! Rebuilds the rows that the result of a transaction left out, from the history.
//!
//! The change set of the transaction lists its writes in the order of its operations: one for a put, and one for each deleted key.
//! A range saw the revision before the transaction, with the writes so far laid over it.

use std::sync::Arc;

use quorate_types::Revision;

use super::{KeyRow, KvOp, KvReply, KvResultKind, KvTxn, KvTxnResult};
use crate::keyspace::Change;
use crate::user::{Overlay, User};

/// The whole reply to `txn`. `None` when a revision that it needs has been compacted, or is not applied here yet.
pub(crate) fn rebuild(user: &User, txn: &KvTxn, mut reply: KvReply) -> Option<KvReply> {
    user.check_revision(reply.revision.0).ok()?;
    let (base, set) = match has_written(&reply.result) {
        true => {
            let set = user.history(reply.revision).ok()?.next()?;
            (Revision(reply.revision.0 - 1), Some(set))
        }
        false => (reply.revision, None),
    };
    let mut replay = Replay {
        user,
        base,
        changes: set.as_ref().map_or(&[], |set| &set.changes),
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
    user: &'a User,
    /// The revision before the transaction.
    base: Revision,
    /// The writes of the operations that are still to come.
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
                    *ranged = self.user.range_within_txn(range, self.base, &self.written).ok()?;
                }
                (KvOp::Put(put), KvResultKind::Put { before }) => {
                    *before = self.write(1)?.iter().filter(|_| put.prev_kv).find_map(previous);
                }
                (KvOp::Delete(delete), KvResultKind::Delete { deleted, before }) => {
                    let changes = self.write(usize::try_from(*deleted).ok()?)?;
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

    /// The next `count` changes, which later ranges see.
    fn write(&mut self, count: usize) -> Option<&'a [Change]> {
        let changes = self.changes.split_off(..count)?;
        let rows = changes.iter().map(|change| (&change.key, change.after.as_ref()));
        self.written.extend(rows);
        Some(changes)
    }
}

fn previous(change: &Change) -> Option<KeyRow> {
    Some(KeyRow {
        key: change.key.clone(),
        row: Arc::clone(change.before.as_ref()?),
    })
}

//! Counts deletes as etcd does: one for each delete operation, and one for each key of an ended lease.

use quorate_kv::{KvReply, KvResultKind, KvTxnResult};
use quorate_machine::{Outcome, Reply};

/// The delete operations in a batch of entries.
#[derive(Default)]
pub(crate) struct DeleteCount {
    operations: u64,
    /// The keys that those operations deleted.
    keys: u64,
}

impl DeleteCount {
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        if let Ok(Reply::Kv(KvReply::Txn(reply))) = outcome {
            self.add_txn(&reply.result);
        }
    }

    fn add_txn(&mut self, txn: &KvTxnResult) {
        for result in &txn.results {
            match &result.kind {
                KvResultKind::Delete { deleted, .. } => {
                    self.operations += 1;
                    self.keys += *deleted;
                }
                KvResultKind::Txn(nested) => self.add_txn(nested),
                KvResultKind::Range(_) | KvResultKind::Put { .. } => {}
            }
        }
    }

    /// The count for a batch that deleted `deleted_keys` in all.
    pub(crate) fn total(&self, deleted_keys: u64) -> u64 {
        self.operations + deleted_keys.saturating_sub(self.keys)
    }
}

//! Estimates the cost of a read without building its result.

use bytes::Bytes;

use super::range::{fetched_max, matches_filters};
use crate::store::{KvStore, bounds};
use crate::txn::{KvOp, KvRange, KvTxn};

/// An upper bound on the size of a result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KvCost {
    /// The number of key-value pairs collected. A sorted range collects more than its limit.
    pub rows: usize,
    /// The size of the keys and values, in bytes.
    pub bytes: usize,
}

impl KvCost {
    fn plus(self, other: Self) -> Self {
        Self {
            rows: self.rows + other.rows,
            bytes: self.bytes + other.bytes,
        }
    }

    /// The larger of each count.
    pub fn max(self, other: Self) -> Self {
        Self {
            rows: self.rows.max(other.rows),
            bytes: self.bytes.max(other.bytes),
        }
    }
}

impl KvStore {
    /// Subtracts the number of keys that `range` visits from `keys_left`. Returns `None` if it visits more.
    pub fn keys_left_after_range(&self, range: &KvRange, keys_left: usize) -> Option<usize> {
        let is_past = range.revision != 0 && range.revision < self.revision().0;
        if is_past && !range.range_end.is_empty() {
            // Count versions as an upper bound: a historical read also visits deleted and later-created keys.
            let covered = bounds(&range.key, &range.range_end).into_iter();
            let old = covered.flat_map(|covered| self.old_versions.between(covered));
            let keys_left = keys_left.checked_sub(old.take(keys_left.saturating_add(1)).count())?;
            return self.keys_left_after_scan(&range.key, &range.range_end, keys_left);
        }
        self.keys_left_after_scan(&range.key, &range.range_end, keys_left)
    }

    /// Like [`Self::keys_left_after_range`], for the compares and the ranges of both branches.
    pub fn keys_left_after_txn(&self, txn: &KvTxn, keys_left: usize) -> Option<usize> {
        let mut compares = txn.compares.iter();
        let left = compares.try_fold(keys_left, |left, compare| {
            self.keys_left_after_scan(&compare.key, &compare.range_end, left)
        })?;
        let mut ops = txn.success.iter().chain(&txn.failure);
        ops.try_fold(left, |left, op| match op {
            KvOp::Range(range) => self.keys_left_after_range(range, left),
            KvOp::Txn(nested) => self.keys_left_after_txn(nested, left),
            KvOp::Put(_) | KvOp::Delete(_) => Some(left),
        })
    }

    fn keys_left_after_scan(&self, key: &[u8], range_end: &[u8], keys_left: usize) -> Option<usize> {
        keys_left.checked_sub(match range_end {
            [] => 1,
            _ => self
                .current_rows(key, range_end)
                .take(keys_left.saturating_add(1))
                .count(),
        })
    }

    /// The cost of reading `range`. It is zero if the revision cannot be read.
    pub fn range_cost(&self, range: &KvRange) -> KvCost {
        let (mut cost, mut largest) = (KvCost::default(), 0);
        if range.count_only || self.check_revision(range.revision).is_err() {
            return cost;
        }
        let wanted = self.rows_of(range).filter(|(_, row)| matches_filters(range, row));
        // `fetched_max` is the number of pairs that the read collects before it sorts and applies the limit.
        for (key, row) in wanted.take(fetched_max(range)) {
            let bytes = key.len() + if range.keys_only { 0 } else { row.value.len() };
            cost = cost.plus(KvCost { rows: 1, bytes });
            largest = largest.max(bytes);
        }
        if let Ok(limit @ 1..) = usize::try_from(range.limit) {
            cost.bytes = cost.bytes.min(largest.saturating_mul(limit));
        }
        cost
    }

    /// The cost of the ranges and previous values in the more expensive branch, if each is read at
    /// `revision`; 0 means the current revision.
    pub fn txn_cost(&self, txn: &KvTxn, revision: u64) -> KvCost {
        let previous = |key: &Bytes, range_end: &Bytes| {
            self.range_cost(&KvRange {
                key: key.clone(),
                range_end: range_end.clone(),
                revision,
                ..KvRange::default()
            })
        };
        let cost = |op: &KvOp| match op {
            KvOp::Range(range) if range.revision == 0 => self.range_cost(&KvRange {
                revision,
                ..range.clone()
            }),
            KvOp::Range(range) => self.range_cost(range),
            KvOp::Put(put) if put.prev_kv => previous(&put.key, &Bytes::new()),
            KvOp::Delete(delete) if delete.prev_kv => previous(&delete.key, &delete.range_end),
            KvOp::Txn(nested) => self.txn_cost(nested, revision),
            KvOp::Put(_) | KvOp::Delete(_) => KvCost::default(),
        };
        let branch = |ops: &[KvOp]| ops.iter().map(&cost).fold(KvCost::default(), KvCost::plus);
        branch(&txn.success).max(branch(&txn.failure))
    }
}

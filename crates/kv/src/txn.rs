//! etcd transactions and their results. A row is a key's value with its revisions, version and lease.
//!
//! Transactions behave as in etcd. All compares, including nested ones, see the state before the transaction.
//! Everything is validated before the first write. The operations of the chosen branch run in order, and each
//! sees the writes before it. All writes share one revision.
//!
//! The API layer checks the number of operations in a request, duplicate keys and the like.

use std::sync::Arc;

use bytes::Bytes;
use quorate_state::Row;
use quorate_types::Revision;

/// The maximum nesting depth of a transaction. A deeper one cannot be decoded from the log, so the API layer
/// must reject it.
pub const KV_NESTING_MAX: usize = 32;

/// A transaction with more compares and operations than this is bulk. etcd's default limit allows 384.
const INLINE_OPERATIONS_MAX: usize = 1_024;

/// An etcd transaction: runs `success` if all compares are true, and `failure` otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvTxn {
    /// The conditions. An empty list is true.
    pub compares: Vec<KvCompare>,
    /// The operations to run if all compares are true.
    pub success: Vec<KvOp>,
    /// The operations to run otherwise.
    pub failure: Vec<KvOp>,
}

impl KvTxn {
    /// Whether neither branch writes, so that [`crate::read_txn`] can serve it without the log.
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| match op {
            KvOp::Range(_) => true,
            KvOp::Txn(txn) => txn.is_read_only(),
            KvOp::Put(_) | KvOp::Delete(_) => false,
        })
    }

    /// Whether the result can contain rows, from a range or as previous values.
    pub fn returns_rows(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            KvOp::Range(_) => true,
            KvOp::Put(put) => put.prev_kv,
            KvOp::Delete(delete) => delete.prev_kv,
            KvOp::Txn(txn) => txn.returns_rows(),
        })
    }

    /// Whether the transaction can take long to apply.
    pub(crate) fn is_bulk(&self) -> bool {
        self.scans() || self.operation_count() > INLINE_OPERATIONS_MAX
    }

    /// The number of compares and operations in both branches, including nested ones.
    fn operation_count(&self) -> usize {
        let counts = self.success.iter().chain(&self.failure).map(|op| match op {
            KvOp::Txn(txn) => 1 + txn.operation_count(),
            KvOp::Range(_) | KvOp::Put(_) | KvOp::Delete(_) => 1,
        });
        self.compares.len() + counts.sum::<usize>()
    }

    /// Whether the transaction visits a range of keys, or the history. A read's limit does not bound its
    /// scan, because the result counts all keys in the range.
    fn scans(&self) -> bool {
        self.compares.iter().any(|compare| !compare.range_end.is_empty())
            || self.success.iter().chain(&self.failure).any(|op| match op {
                KvOp::Delete(delete) => !delete.range_end.is_empty(),
                KvOp::Txn(txn) => txn.scans(),
                KvOp::Range(range) => !range.range_end.is_empty() || range.revision != 0,
                KvOp::Put(_) => false,
            })
    }

    /// Whether either branch puts a key.
    pub(crate) fn has_put(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            KvOp::Put(_) => true,
            KvOp::Txn(txn) => txn.has_put(),
            KvOp::Range(_) | KvOp::Delete(_) => false,
        })
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvOp {
    Range(KvRange),
    Put(KvPut),
    Delete(KvDelete),
    Txn(KvTxn),
}

/// A read of a range of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvRange {
    /// The first key.
    pub key: Bytes,
    /// The exclusive end. Empty means `key` alone, and one zero byte means every key from `key` on.
    pub range_end: Bytes,
    /// The maximum number of rows; 0 means no limit.
    pub limit: u64,
    /// The revision to read at; 0 means the current one.
    pub revision: u64,
    /// The sort order.
    pub order: KvSortOrder,
    /// The field to sort by.
    pub target: KvSortTarget,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Return only rows that were last modified at or after this revision.
    pub min_mod_revision: u64,
    /// Return only rows that were last modified at or before this revision; 0 means no bound.
    pub max_mod_revision: u64,
    /// Return only rows that were created at or after this revision.
    pub min_create_revision: u64,
    /// Return only rows that were created at or before this revision; 0 means no bound.
    pub max_create_revision: u64,
}

/// The sort order of a range.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KvSortOrder {
    /// No order was requested. The rows are sorted in ascending order of the target.
    #[default]
    None = 0,
    /// The smallest first.
    Ascend = 1,
    /// The largest first.
    Descend = 2,
}

/// The field that a range is sorted by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvSortTarget {
    #[default]
    Key = 0,
    Version = 1,
    Create = 2,
    Mod = 3,
    Value = 4,
}

/// A write of one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct KvPut {
    pub key: Bytes,
    pub value: Bytes,
    /// The lease to attach the key to; 0 means none.
    pub lease: i64,
    /// Return the previous row.
    pub prev_kv: bool,
    /// Keep the current value. The key must exist.
    pub ignore_value: bool,
    /// Keep the current lease. The key must exist.
    pub ignore_lease: bool,
}

/// A deletion of a range of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvDelete {
    /// As in [`KvRange`].
    pub key: Bytes,
    /// As in [`KvRange`].
    pub range_end: Bytes,
    /// Return the deleted rows.
    pub prev_kv: bool,
}

/// A condition that every row in a range must satisfy. An empty range compares as one row whose fields are
/// all zero, except that a compare of its value is always false.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvCompare {
    /// As in [`KvRange`].
    pub key: Bytes,
    /// As in [`KvRange`].
    pub range_end: Bytes,
    /// The comparison operator. The row's field is on its left.
    pub relation: KvRelation,
    /// The field to compare, and the value to compare it with.
    pub operand: KvOperand,
}

/// The operator of a compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvRelation {
    Equal = 0,
    Greater = 1,
    Less = 2,
    NotEqual = 3,
}

/// The field that a compare reads, and the value that it is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvOperand {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    Lease(i64),
}

/// The response to a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvTxnReply {
    /// The revision of the store after the transaction.
    pub revision: Revision,
    /// The result of the outermost transaction.
    pub result: KvTxnResult,
    /// Whether range results and previous values were too large to cache; see [`crate::rebuild_rows`].
    pub rows_omitted: bool,
}

/// The result of a transaction, which may be a nested one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvTxnResult {
    /// Whether all compares were true.
    pub succeeded: bool,
    /// One result for each operation of the chosen branch.
    pub results: Vec<KvResult>,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvResult {
    /// The revision that the operation saw or created.
    pub revision: Revision,
    /// The data that the operation returns.
    pub kind: KvResultKind,
}

/// The data that each kind of operation returns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum KvResultKind {
    Range(KvRangeResult),
    /// `before` is the previous row, if `prev_kv` was set.
    Put {
        before: Option<KeyRow>,
    },
    Delete {
        deleted: u64,
        /// The deleted rows, if `prev_kv` was set.
        before: Vec<KeyRow>,
    },
    Txn(KvTxnResult),
}

/// The result of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvRangeResult {
    /// The rows, in the requested order.
    pub rows: Vec<KeyRow>,
    /// Whether the limit left out some rows.
    pub more: bool,
    /// The number of keys in the range, regardless of the limit.
    pub count: u64,
}

/// A row and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct KeyRow {
    pub key: Bytes,
    pub row: Arc<Row>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scans_and_very_long_transactions_are_bulk() {
        let read = |range_end: &'static str, revision| {
            KvOp::Range(KvRange {
                range_end: range_end.into(),
                revision,
                limit: 1,
                ..KvRange::default()
            })
        };
        let delete = |range_end: &'static str| {
            KvOp::Delete(KvDelete {
                range_end: range_end.into(),
                ..KvDelete::default()
            })
        };
        let txn = |puts, failure| KvTxn {
            compares: vec![KvCompare {
                key: "a".into(),
                range_end: Bytes::new(),
                relation: KvRelation::Equal,
                operand: KvOperand::Mod(1),
            }],
            success: vec![KvOp::Put(KvPut::default()); puts],
            failure,
        };
        let nested = |puts, failure| txn(puts, vec![KvOp::Txn(txn(puts, failure))]);
        let cases = [
            ("compare and put, or get", txn(1, vec![read("", 0)]), false),
            ("128 puts", txn(128, vec![]), false),
            ("delete of one key", txn(1, vec![delete("")]), false),
            ("range delete", txn(1, vec![delete("z")]), true),
            ("range read", txn(1, vec![read("z", 0)]), true),
            ("get at a past revision", txn(1, vec![read("", 7)]), true),
            ("nested range read", nested(1, vec![read("z", 0)]), true),
            ("at the limit", txn(INLINE_OPERATIONS_MAX - 1, vec![]), false),
            ("over the limit", txn(INLINE_OPERATIONS_MAX, vec![]), true),
            (
                "over the limit together",
                nested(INLINE_OPERATIONS_MAX / 2, vec![]),
                true,
            ),
        ];
        for (name, txn, is_bulk) in cases {
            assert_eq!(txn.is_bulk(), is_bulk, "{name}");
        }
    }
}

//! Converts transactions and their results to and from protobuf, for log entries and the result cache.
//!
//! Decoding returns `None` for an invalid message, or one that a newer release wrote.

use std::sync::Arc;

use quorate_format::v1;
use quorate_format::v1::kv_compare::Operand;
use quorate_format::v1::kv_op::Op;
use quorate_format::v1::kv_result::Result as Kind;
use quorate_state::stored::Stored;
use quorate_state::{Row, stored_enum, stored_numbers, stored_struct, stored_with};
use quorate_types::Revision;

use crate::txn::{
    KV_NESTING_MAX, KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRange, KvRangeResult, KvRelation,
    KvResult, KvResultKind, KvSortOrder, KvSortTarget, KvTxn, KvTxnReply, KvTxnResult,
};

stored_struct! {
    KvRange <=> v1::KvRange {
        key, range_end, limit, revision, order, target, keys_only, count_only, min_mod_revision,
        max_mod_revision, min_create_revision, max_create_revision
    }
    KvPut <=> v1::KvPut { key, value, lease, prev_kv, ignore_value, ignore_lease }
    KvDelete <=> v1::KvDelete { key, range_end, prev_kv }
    KvCompare <=> v1::KvCompare { key, range_end, relation, operand }
}

stored_enum! {
    KvOp <=> Op {
        Range(range) <=> Range(range);
        Put(put) <=> Put(put);
        Delete(delete) <=> Delete(delete);
        Txn(txn) <=> Txn(txn);
    }
}

stored_enum! {
    KvOperand <=> Operand {
        Version(value) <=> Version(value);
        Create(value) <=> Create(value);
        Mod(value) <=> Mod(value);
        Value(value) <=> Value(value);
        Lease(value) <=> Lease(value);
    }
}

stored_numbers! {
    KvSortOrder { None, Ascend, Descend }
    KvSortTarget { Key, Version, Create, Mod, Value }
    KvRelation { Equal, Greater, Less, NotEqual }
}

stored_with! {
    KvOp => v1::KvOp, "an operation",
        |op| v1::KvOp { op: op.to_stored() }, |stored| Stored::from_stored(stored.op).ok();
    KvTxn => v1::KvTxn, "a transaction", txn_to_stored, txn_from_stored;
    KvTxnReply => v1::KvReply, "a transaction result", |reply| reply_to_stored(reply.clone()), reply_from_stored;
}

fn txn_to_stored(txn: &KvTxn) -> v1::KvTxn {
    v1::KvTxn {
        compares: txn.compares.to_stored(),
        success: txn.success.to_stored(),
        failure: txn.failure.to_stored(),
    }
}

fn txn_from_stored(txn: v1::KvTxn) -> Option<KvTxn> {
    let txn = KvTxn {
        compares: Stored::from_stored(txn.compares).ok()?,
        success: Stored::from_stored(txn.success).ok()?,
        failure: Stored::from_stored(txn.failure).ok()?,
    };
    (depth(&txn) <= KV_NESTING_MAX).then_some(txn)
}

fn depth(txn: &KvTxn) -> usize {
    let nested = txn.success.iter().chain(&txn.failure).map(|op| match op {
        KvOp::Txn(nested) => depth(nested),
        _ => 0,
    });
    1 + nested.max().unwrap_or(0)
}

fn reply_to_stored(reply: KvTxnReply) -> v1::KvReply {
    v1::KvReply {
        revision: reply.revision.0,
        result: Some(result_to_stored(reply.result)),
        rows_omitted: reply.rows_omitted,
    }
}

fn result_to_stored(result: KvTxnResult) -> v1::KvTxnResult {
    let convert = |KvResult { revision, kind }| v1::KvResult {
        revision: revision.0,
        result: Some(match kind {
            KvResultKind::Range(ranged) => Kind::Range(v1::KvRanged {
                rows: ranged.rows.into_iter().map(row_to_stored).collect(),
                more: ranged.more,
                count: ranged.count,
            }),
            KvResultKind::Put { before } => Kind::Put(v1::KvBefore {
                count: u64::from(before.is_some()),
                rows: before.into_iter().map(row_to_stored).collect(),
            }),
            KvResultKind::Delete { deleted, before } => Kind::Delete(v1::KvBefore {
                count: deleted,
                rows: before.into_iter().map(row_to_stored).collect(),
            }),
            KvResultKind::Txn(nested) => Kind::Txn(result_to_stored(nested)),
        }),
    };
    v1::KvTxnResult {
        succeeded: result.succeeded,
        results: result.results.into_iter().map(convert).collect(),
    }
}

fn row_to_stored(KeyRow { key, row }: KeyRow) -> v1::StoredRow {
    v1::StoredRow {
        key,
        row: Some(v1::Row::from(&*row)),
    }
}

fn reply_from_stored(reply: v1::KvReply) -> Option<KvTxnReply> {
    Some(KvTxnReply {
        revision: Revision(reply.revision),
        result: result_from_stored(reply.result?)?,
        rows_omitted: reply.rows_omitted,
    })
}

fn result_from_stored(result: v1::KvTxnResult) -> Option<KvTxnResult> {
    let rows = |rows: Vec<v1::StoredRow>| rows.into_iter().map(row_from_stored).collect::<Option<Vec<_>>>();
    let convert = |result: v1::KvResult| {
        let kind = match result.result? {
            Kind::Range(ranged) => KvResultKind::Range(KvRangeResult {
                rows: rows(ranged.rows)?,
                more: ranged.more,
                count: ranged.count,
            }),
            Kind::Put(put) => KvResultKind::Put {
                before: rows(put.rows)?.pop(),
            },
            Kind::Delete(delete) => KvResultKind::Delete {
                deleted: delete.count,
                before: rows(delete.rows)?,
            },
            Kind::Txn(nested) => KvResultKind::Txn(result_from_stored(nested)?),
        };
        Some(KvResult {
            revision: Revision(result.revision),
            kind,
        })
    };
    Some(KvTxnResult {
        succeeded: result.succeeded,
        results: result.results.into_iter().map(convert).collect::<Option<_>>()?,
    })
}

fn row_from_stored(stored: v1::StoredRow) -> Option<KeyRow> {
    Some(KeyRow {
        key: stored.key,
        row: Arc::new(Row::from(stored.row?)),
    })
}

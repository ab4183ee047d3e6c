//! Executes etcd transactions: chooses the branches, validates their operations, and then applies them.
//! A row is a key-value pair. `ResultBudget` limits the bytes of rows in a result; the rest are omitted.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Row, RowWrite};

use super::budget::ResultBudget;
use crate::command::KvReply;
use crate::rejection::KvRejection;
use crate::store::KvStore;
use crate::txn::{
    KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRangeResult, KvRelation, KvResult, KvResultKind,
    KvTxn, KvTxnReply, KvTxnResult,
};

pub(crate) fn run(store: &mut KvStore, feature_level: u32, command: &KvTxn) -> Result<KvReply, KvRejection> {
    let mut budget = ResultBudget::for_feature_level(feature_level);
    let path = choose_path(store, command);
    check(store, &path)?;
    let result = execute(store, path, &mut budget)?;
    Ok(KvReply::Txn(KvTxnReply {
        revision: store.revision(),
        result,
        rows_omitted: budget.is_exceeded(),
    }))
}

/// Evaluates a read-only transaction on a clone of the store. Cloning is O(1).
pub fn read_txn(store: &KvStore, command: &KvTxn) -> Result<KvTxnReply, KvRejection> {
    let path = choose_path(store, command);
    check(store, &path)?;
    Ok(KvTxnReply {
        revision: store.revision(),
        result: execute(&mut store.clone(), path, &mut ResultBudget::Unlimited)?,
        rows_omitted: false,
    })
}

/// The chosen branch of a transaction and of each nested one. All compares are evaluated before any write.
struct Path<'c> {
    succeeded: bool,
    steps: Vec<Step<'c>>,
}

enum Step<'c> {
    Op(&'c KvOp),
    Txn(Path<'c>),
}

fn choose_path<'c>(store: &KvStore, txn: &'c KvTxn) -> Path<'c> {
    let succeeded = txn
        .compares
        .iter()
        .all(|compare| evaluate_compare(store, compare));
    let branch = if succeeded { &txn.success } else { &txn.failure };
    let step = |op: &'c KvOp| match op {
        KvOp::Txn(nested) => Step::Txn(choose_path(store, nested)),
        op => Step::Op(op),
    };
    Path {
        succeeded,
        steps: branch.iter().map(step).collect(),
    }
}

fn evaluate_compare(store: &KvStore, compare: &KvCompare) -> bool {
    let mut rows = store.current_rows(&compare.key, &compare.range_end).peekable();
    if rows.peek().is_none() {
        return match &compare.operand {
            KvOperand::Value(_) => false,
            operand => satisfies(None, operand, compare.relation),
        };
    }
    rows.all(|(_, row)| satisfies(Some(row), &compare.operand, compare.relation))
}

/// Whether a row satisfies a compare. A missing row counts as one whose fields are all zero.
fn satisfies(row: Option<&Row>, operand: &KvOperand, relation: KvRelation) -> bool {
    // Revisions and versions never come near `i64::MAX`.
    let number = |field: fn(&Row) -> u64| row.map_or(0, field).cast_signed();
    let order = match operand {
        KvOperand::Version(value) => number(|row| row.version).cmp(value),
        KvOperand::Create(value) => number(|row| row.create_revision.0).cmp(value),
        KvOperand::Mod(value) => number(|row| row.mod_revision.0).cmp(value),
        KvOperand::Lease(value) => row.map_or(0, |row| row.lease).cmp(value),
        KvOperand::Value(value) => row.map_or(&[][..], |row| &row.value).cmp(value),
    };
    match relation {
        KvRelation::Equal => order == Ordering::Equal,
        KvRelation::NotEqual => order != Ordering::Equal,
        KvRelation::Greater => order == Ordering::Greater,
        KvRelation::Less => order == Ordering::Less,
    }
}

/// Validates each operation on the path against the state before the transaction.
fn check(store: &KvStore, path: &Path<'_>) -> Result<(), KvRejection> {
    for step in &path.steps {
        match step {
            Step::Txn(nested) => check(store, nested)?,
            Step::Op(KvOp::Range(range)) => store.check_revision(range.revision)?,
            Step::Op(KvOp::Put(put)) => check_put(store, put)?,
            Step::Op(KvOp::Delete(_) | KvOp::Txn(_)) => {}
        }
    }
    Ok(())
}

fn check_put(store: &KvStore, put: &KvPut) -> Result<(), KvRejection> {
    if put.lease != 0 && store.lease_table().get(put.lease).is_none() {
        return Err(KvRejection::LeaseNotFound { lease: put.lease });
    }
    if (put.ignore_value || put.ignore_lease) && store.get(&put.key).is_none() {
        return Err(KvRejection::KeyNotFound);
    }
    Ok(())
}

fn execute(
    store: &mut KvStore,
    path: Path<'_>,
    budget: &mut ResultBudget,
) -> Result<KvTxnResult, KvRejection> {
    let mut results = Vec::with_capacity(path.steps.len());
    for step in path.steps {
        let kind = match step {
            Step::Txn(nested) => KvResultKind::Txn(execute(store, nested, budget)?),
            Step::Op(KvOp::Range(range)) => KvResultKind::Range(if budget.admits(store.rows_of(range)) {
                store.range(range)?
            } else {
                KvRangeResult::default()
            }),
            Step::Op(KvOp::Put(put)) => execute_put(store, put, budget),
            Step::Op(KvOp::Delete(delete)) => execute_delete(store, delete, budget),
            Step::Op(KvOp::Txn(_)) => continue,
        };
        results.push(KvResult {
            revision: store.revision(),
            kind,
        });
    }
    Ok(KvTxnResult {
        succeeded: path.succeeded,
        results,
    })
}

fn execute_put(store: &mut KvStore, put: &KvPut, budget: &mut ResultBudget) -> KvResultKind {
    let current_if = |ignore: bool| ignore.then(|| store.get(&put.key)).flatten();
    // Copy the value: it may be a slice of a large buffer, which a long-lived row would keep in memory.
    let written = RowWrite {
        value: current_if(put.ignore_value)
            .map_or_else(|| Bytes::copy_from_slice(&put.value), |row| row.value.clone()),
        lease: current_if(put.ignore_lease).map_or(put.lease, |row| row.lease),
    };
    let before = store.put(&put.key, written);
    let before = before.filter(|row| put.prev_kv && budget.admits([(&put.key, row)]));
    KvResultKind::Put {
        before: before.map(|row| KeyRow {
            key: put.key.clone(),
            row,
        }),
    }
}

fn execute_delete(store: &mut KvStore, delete: &KvDelete, budget: &mut ResultBudget) -> KvResultKind {
    let changes = store.delete_range(&delete.key, &delete.range_end);
    let rows = || {
        changes
            .iter()
            .filter_map(|change| Some((&change.key, change.before.as_ref()?)))
    };
    let returns_rows = delete.prev_kv && budget.admits(rows());
    KvResultKind::Delete {
        deleted: changes.len() as u64,
        before: rows()
            .take_while(|_| returns_rows)
            .map(|(key, row)| KeyRow {
                key: key.to_bytes(),
                row: Arc::clone(row),
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    #[test]
    fn stored_key_does_not_retain_the_request_buffer() {
        let message = bytes("key, value, and the rest of a large network buffer");
        let put = KvPut {
            key: message.slice(..3),
            value: message.slice(5..10),
            ..KvPut::default()
        };
        let mut store = KvStore::default();
        execute_put(&mut store, &put, &mut ResultBudget::Unlimited);
        drop(put);
        assert_eq!(store.get(b"key").map(|row| &row.value[..]), Some(&b"value"[..]));
        assert!(message.is_unique());
    }

    #[test]
    fn compares_evaluate_as_in_etcd() {
        use KvOperand::{Create, Lease, Mod, Value, Version};
        use KvRelation::{Equal, Greater, Less, NotEqual};
        let mut store = KvStore::default();
        for (key, value) in [("a", "m"), ("b", "m"), ("b", "n")] {
            let written = RowWrite {
                value: bytes(value),
                lease: 0,
            };
            store.put(key.as_bytes(), written);
            store.commit();
        }
        let value = |text| Value(bytes(text));
        let cases: Vec<(&str, &str, KvRelation, KvOperand, bool)> = vec![
            ("a", "", Equal, Version(1), true),
            ("b", "", Equal, Version(1), false),
            ("b", "", Greater, Version(1), true),
            ("b", "", Less, Version(3), true),
            ("b", "", NotEqual, Version(2), false),
            ("b", "", Equal, Create(3), true),
            ("b", "", Equal, Mod(4), true),
            ("b", "", Equal, Lease(0), true),
            ("a", "", Equal, value("m"), true),
            ("a", "", Greater, value("l"), true),
            ("a", "", Less, value("ma"), true),
            ("x", "", Equal, Version(0), true),
            ("x", "", Less, Version(0), false),
            ("x", "", Equal, value(""), false),
            ("x", "", NotEqual, value("m"), false),
            ("a", "c", Greater, Version(0), true),
            ("a", "c", Equal, value("m"), false),
            ("x", "z", Equal, Create(0), true),
            ("a", "", Greater, Mod(-1), true),
        ];
        for (key, range_end, relation, operand, want) in cases {
            let compare = KvCompare {
                key: bytes(key),
                range_end: bytes(range_end),
                relation,
                operand,
            };
            assert_eq!(evaluate_compare(&store, &compare), want, "{compare:?}");
        }
    }
}

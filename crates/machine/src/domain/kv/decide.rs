//! Executes etcd transactions: chooses the branches, validates their operations, and then applies them.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;

use super::budget::Budget;
use super::{
    KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRanged, KvRelation, KvReply, KvResult,
    KvResultKind, KvTxn, KvTxnResult,
};
use crate::keyspace::{Row, RowWrite};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::txn::Txn;
use crate::user::KvStore;

/// Applies a transaction from the log.
pub(crate) fn run(txn: &mut Txn<'_>, command: &KvTxn) -> Result<Reply, Refusal> {
    let mut budget = Budget::at(txn.head.feature_level);
    let store = txn.kv_mut();
    let path = choose_path(store, command);
    check(store, &path)?;
    let result = execute(store, path, &mut budget)?;
    Ok(Reply::Kv(KvReply {
        revision: store.revision(),
        result,
        rows_omitted: budget.is_exceeded(),
    }))
}

/// Evaluates a read-only transaction on a clone of the store. Cloning is O(1).
pub(crate) fn read(store: &KvStore, command: &KvTxn) -> Result<KvReply, Refusal> {
    let path = choose_path(store, command);
    check(store, &path)?;
    Ok(KvReply {
        revision: store.revision(),
        result: execute(&mut store.clone(), path, &mut Budget::Unlimited)?,
        rows_omitted: false,
    })
}

/// Compacts the history, so that `revision` is the oldest that can be read.
pub(crate) fn compact(txn: &mut Txn<'_>, revision: u64) -> Result<Reply, Refusal> {
    txn.kv_mut().compact(revision)?;
    Ok(Reply::KvCompacted { revision })
}

/// The branches that a transaction takes. All compares are evaluated before the first write.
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
fn check(store: &KvStore, path: &Path<'_>) -> Result<(), Refusal> {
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

fn check_put(store: &KvStore, put: &KvPut) -> Result<(), Refusal> {
    if put.lease != 0 && store.lease_table().get(put.lease).is_none() {
        return Err(Refusal::KvLeaseNotFound { lease: put.lease });
    }
    if (put.ignore_value || put.ignore_lease) && store.get(&put.key).is_none() {
        return Err(Refusal::KvKeyNotFound);
    }
    Ok(())
}

fn execute(store: &mut KvStore, path: Path<'_>, budget: &mut Budget) -> Result<KvTxnResult, Refusal> {
    let mut results = Vec::with_capacity(path.steps.len());
    for step in path.steps {
        let kind = match step {
            Step::Txn(nested) => KvResultKind::Txn(execute(store, nested, budget)?),
            Step::Op(KvOp::Range(range)) => KvResultKind::Range(match budget.admits(store.rows_of(range)) {
                true => store.range(range)?,
                false => KvRanged::default(),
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

fn execute_put(store: &mut KvStore, put: &KvPut, budget: &mut Budget) -> KvResultKind {
    let current_if = |ignore: bool| ignore.then(|| store.get(&put.key)).flatten();
    // Copy the bytes: they are slices of a large network buffer, which a long-lived key would keep in memory.
    let written = RowWrite {
        value: current_if(put.ignore_value)
            .map_or_else(|| Bytes::copy_from_slice(&put.value), |row| row.value.clone()),
        lease: current_if(put.ignore_lease).map_or(put.lease, |row| row.lease),
    };
    let key = Bytes::copy_from_slice(&put.key);
    let before = store.put(key, written);
    let before = before.filter(|row| put.prev_kv && budget.admits([(&put.key, row)]));
    KvResultKind::Put {
        before: before.map(|row| KeyRow {
            key: put.key.clone(),
            row,
        }),
    }
}

fn execute_delete(store: &mut KvStore, delete: &KvDelete, budget: &mut Budget) -> KvResultKind {
    let rows: Vec<(Bytes, Arc<Row>)> = store
        .current_rows(&delete.key, &delete.range_end)
        .map(|(key, row)| (key.clone(), Arc::clone(row)))
        .collect();
    for (key, _) in &rows {
        store.delete(key.clone());
    }
    let deleted = rows.len() as u64;
    let keeps_rows = delete.prev_kv && budget.admits(rows.iter().map(|(key, row)| (key, row)));
    let before = rows.into_iter().map(|(key, row)| KeyRow { key, row });
    KvResultKind::Delete {
        deleted,
        before: before.filter(|_| keeps_rows).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::domain::kv::{KvRange, KvRanged};
    use crate::fixture::Log;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn put(key: &str, value: &str) -> KvOp {
        KvOp::Put(KvPut {
            key: bytes(key),
            value: bytes(value),
            prev_kv: true,
            ..KvPut::default()
        })
    }

    fn delete(key: &str, range_end: &str) -> KvOp {
        KvOp::Delete(KvDelete {
            key: bytes(key),
            range_end: bytes(range_end),
            prev_kv: true,
        })
    }

    fn get(key: &str) -> KvOp {
        KvOp::Range(KvRange {
            key: bytes(key),
            ..KvRange::default()
        })
    }

    fn condition(key: &str, relation: KvRelation, operand: KvOperand) -> KvCompare {
        KvCompare {
            key: bytes(key),
            range_end: Bytes::new(),
            relation,
            operand,
        }
    }

    fn txn_of(ops: Vec<KvOp>) -> KvTxn {
        KvTxn {
            success: ops,
            ..KvTxn::default()
        }
    }

    fn log() -> Log {
        let mut log = Log::new();
        assert!(log.apply(&Command::RaiseFeatureLevel { level: 2 }).is_ok());
        log
    }

    fn row(row: &KeyRow) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let KeyRow { key, row } = row;
        let (create, changed) = (row.create_revision, row.mod_revision);
        format!(
            "{}={} c{create} m{changed} v{}",
            text(key),
            text(&row.value),
            row.version
        )
    }

    fn format_result(result: &KvTxnResult) -> String {
        let rows = |rows: &[KeyRow]| rows.iter().map(row).collect::<Vec<_>>().join(", ");
        let one = |result: &KvResult| {
            let kind = match &result.kind {
                KvResultKind::Range(KvRanged { rows: found, .. }) => format!("got {}", rows(found)),
                KvResultKind::Put { before } => format!("put over {}", rows(before.as_slice())),
                KvResultKind::Delete { deleted, before } => format!("deleted {deleted}: {}", rows(before)),
                KvResultKind::Txn(nested) => format!("[{}]", format_result(nested)),
            };
            format!("{} {kind}", result.revision)
        };
        let results: Vec<_> = result.results.iter().map(one).collect();
        format!(
            "{} {}",
            if result.succeeded { "yes" } else { "no" },
            results.join("; ")
        )
    }

    fn apply_and_format(log: &mut Log, txn: KvTxn) -> String {
        match log.apply(&Command::Kv(txn)) {
            Ok(Reply::Kv(reply)) => format!("{}: {}", reply.revision, format_result(&reply.result)),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn transactions_behave_as_in_etcd() {
        let mut log = log();
        let version = |key, n| condition(key, KvRelation::Equal, KvOperand::Version(n));
        let steps: Vec<(&str, KvTxn, &str)> = vec![
            (
                "a put makes a revision",
                txn_of(vec![put("a", "1")]),
                "2: yes 2 put over ",
            ),
            (
                "reads make none",
                txn_of(vec![get("a"), get("x")]),
                "2: yes 2 got a=1 c2 m2 v1; 2 got ",
            ),
            (
                "nor does deleting nothing",
                txn_of(vec![delete("x", "")]),
                "2: yes 2 deleted 0: ",
            ),
            (
                "a read sees the writes before it, and not those after it",
                txn_of(vec![get("a"), put("a", "2"), get("a"), put("b", "1"), get("b")]),
                "3: yes 2 got a=1 c2 m2 v1; 3 put over a=1 c2 m2 v1; 3 got a=2 c2 m3 v2; 3 put over ; \
                 3 got b=1 c3 m3 v1",
            ),
            (
                "the other branch",
                KvTxn {
                    compares: vec![version("a", 2), version("b", 7)],
                    success: vec![put("a", "never")],
                    failure: vec![put("c", "1")],
                },
                "4: no 4 put over ",
            ),
            (
                "nested compares see the state before the transaction",
                txn_of(vec![
                    put("d", "1"),
                    KvOp::Txn(KvTxn {
                        compares: vec![version("d", 0)],
                        success: vec![put("e", "1")],
                        failure: vec![],
                    }),
                ]),
                "5: yes 5 put over ; 5 [yes 5 put over ]",
            ),
            (
                "a range is deleted in one revision",
                txn_of(vec![delete("a", "c"), get("a")]),
                "6: yes 6 deleted 2: a=2 c2 m3 v2, b=1 c3 m3 v1; 6 got ",
            ),
            (
                "a deleted key restarts at version 1",
                txn_of(vec![put("a", "9"), get("a")]),
                "7: yes 7 put over ; 7 got a=9 c7 m7 v1",
            ),
            (
                "a value that is kept",
                txn_of(vec![
                    KvOp::Put(KvPut {
                        key: bytes("a"),
                        ignore_value: true,
                        ..KvPut::default()
                    }),
                    get("a"),
                ]),
                "8: yes 8 put over ; 8 got a=9 c7 m8 v2",
            ),
        ];
        for (case, txn, want) in steps {
            assert_eq!(apply_and_format(&mut log, txn), want, "{case}");
            assert!(log.machine.image().audit().is_ok(), "{case}");
        }
    }

    #[test]
    fn stored_key_does_not_retain_the_request_buffer() {
        let message = bytes("key, value, and what a thousand others wrote");
        let put = KvPut {
            key: message.slice(..3),
            value: message.slice(5..10),
            ..KvPut::default()
        };
        let mut store = KvStore::new();
        execute_put(&mut store, &put, &mut Budget::Unlimited);
        drop(put);
        assert_eq!(store.get(b"key").map(|row| &row.value[..]), Some(&b"value"[..]));
        assert!(message.is_unique());
    }

    #[test]
    fn rejected_transaction_writes_nothing() {
        let mut log = log();
        assert_eq!(
            apply_and_format(&mut log, txn_of(vec![put("a", "1")])),
            "2: yes 2 put over "
        );
        let missing = KvOp::Put(KvPut {
            key: bytes("x"),
            ignore_value: true,
            ..KvPut::default()
        });
        let leased = KvOp::Put(KvPut {
            key: bytes("x"),
            lease: 7,
            ..KvPut::default()
        });
        let future = KvOp::Range(KvRange {
            key: bytes("a"),
            revision: 9,
            ..KvRange::default()
        });
        let cases = [
            (missing, Refusal::KvKeyNotFound),
            (leased, Refusal::KvLeaseNotFound { lease: 7 }),
            (future, Refusal::KvFutureRevision { revision: 9 }),
        ];
        for (op, want) in cases {
            let nested = KvOp::Txn(txn_of(vec![op]));
            let outcome = log.apply(&Command::Kv(txn_of(vec![put("b", "1"), nested])));
            assert_eq!(outcome, Err(want));
            let image = log.machine.image();
            assert_eq!(image.kv_revision().0, 2);
        }
        // A branch that is not taken is not checked.
        let txn = KvTxn {
            failure: vec![KvOp::Range(KvRange {
                key: bytes("a"),
                revision: 99,
                ..KvRange::default()
            })],
            ..KvTxn::default()
        };
        assert_eq!(apply_and_format(&mut log, txn), "2: yes ");
    }

    #[test]
    fn compares_evaluate_as_in_etcd() {
        use KvOperand::{Create, Lease, Mod, Value, Version};
        use KvRelation::{Equal, Greater, Less, NotEqual};
        let mut store = KvStore::new();
        for (key, value) in [("a", "m"), ("b", "m"), ("b", "n")] {
            let written = RowWrite {
                value: bytes(value),
                lease: 0,
            };
            store.put(bytes(key), written);
            store.close();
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

    #[test]
    fn transactions_are_rejected_below_their_feature_level() {
        let mut log = Log::new();
        let outcome = log.apply(&Command::Kv(txn_of(vec![put("a", "1")])));
        assert_eq!(outcome, Err(Refusal::FeatureLevel { needs: 2, has: 1 }));
    }
}

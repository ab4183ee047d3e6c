//! Tests of etcd transactions. An expected result has the form `<revision>: <yes|no>` (whether the compares
//! held), then `<revision> <result>` for each operation. `put over` is followed by the previous value, if
//! any. A key is shown as `key=value c<create revision> m<mod revision> v<version>`.

use bytes::Bytes;
use quorate_kv::{
    KeyRow, KvCompare, KvDelete, KvOp, KvOperand, KvPut, KvRange, KvRangeResult, KvRejection, KvRelation,
    KvReply, KvResult, KvResultKind, KvTxn, KvTxnResult,
};

use crate::command::Command;
use crate::fixture::TestMachine;
use crate::rejection::Rejection;
use crate::reply::Reply;

pub(crate) fn bytes(text: &str) -> Bytes {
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

fn new_machine() -> TestMachine {
    let mut node = TestMachine::new();
    assert!(node.apply(&Command::RaiseFeatureLevel { level: 2 }).is_ok());
    node
}

fn format_row(row: &KeyRow) -> String {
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
    let rows = |rows: &[KeyRow]| rows.iter().map(format_row).collect::<Vec<_>>().join(", ");
    let format_op = |result: &KvResult| {
        let kind = match &result.kind {
            KvResultKind::Range(KvRangeResult { rows: found, .. }) => format!("got {}", rows(found)),
            KvResultKind::Put { before } => format!("put over {}", rows(before.as_slice())),
            KvResultKind::Delete { deleted, before } => format!("deleted {deleted}: {}", rows(before)),
            KvResultKind::Txn(nested) => format!("[{}]", format_result(nested)),
        };
        format!("{} {kind}", result.revision)
    };
    let results: Vec<_> = result.results.iter().map(format_op).collect();
    format!(
        "{} {}",
        if result.succeeded { "yes" } else { "no" },
        results.join("; ")
    )
}

fn apply_and_format(node: &mut TestMachine, txn: KvTxn) -> String {
    match node.apply(&Command::from(txn)) {
        Ok(Reply::Kv(KvReply::Txn(reply))) => format!("{}: {}", reply.revision, format_result(&reply.result)),
        other => format!("{other:?}"),
    }
}

#[test]
fn transactions_behave_as_in_etcd() {
    let mut node = new_machine();
    let version = |key, n| condition(key, KvRelation::Equal, KvOperand::Version(n));
    let steps: Vec<(&str, KvTxn, &str)> = vec![
        (
            "a put makes a revision",
            txn_of(vec![put("a", "1")]),
            "2: yes 2 put over ",
        ),
        (
            "reads make no revision",
            txn_of(vec![get("a"), get("x")]),
            "2: yes 2 got a=1 c2 m2 v1; 2 got ",
        ),
        (
            "deleting a missing key makes no revision",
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
            "a false compare runs the failure branch",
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
            "ignore_value keeps the value",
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
        assert_eq!(apply_and_format(&mut node, txn), want, "{case}");
        assert!(node.machine.image().audit().is_ok(), "{case}");
    }
}

#[test]
fn rejected_transaction_writes_nothing() {
    let mut node = new_machine();
    assert_eq!(
        apply_and_format(&mut node, txn_of(vec![put("a", "1")])),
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
        (missing, Rejection::Kv(KvRejection::KeyNotFound)),
        (leased, Rejection::Kv(KvRejection::LeaseNotFound { lease: 7 })),
        (future, Rejection::Kv(KvRejection::FutureRevision { revision: 9 })),
    ];
    for (op, want) in cases {
        let nested = KvOp::Txn(txn_of(vec![op]));
        let outcome = node.apply(&Command::from(txn_of(vec![put("b", "1"), nested])));
        assert_eq!(outcome, Err(want));
        let image = node.machine.image();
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
    assert_eq!(apply_and_format(&mut node, txn), "2: yes ");
}

#[test]
fn transactions_are_rejected_below_their_feature_level() {
    let mut node = TestMachine::new();
    let outcome = node.apply(&Command::from(txn_of(vec![put("a", "1")])));
    assert_eq!(outcome, Err(Rejection::FeatureLevel { needs: 2, has: 1 }));
}

//! Pins the stored bytes of the commands and rows of pools.

use prost::Message;
use quorate_format::v1::pool_command::Change;
use quorate_format::v1::*;

use super::hex;

fn assert_bytes(message: &impl Message, want: &str) {
    assert_eq!(hex(&message.encode_to_vec()), want);
}

#[test]
fn commands() {
    let put = PutPoolItem {
        key: "k".into(),
        payload: "v".into(),
        weight: 3,
    };
    let join = JoinPool {
        worker: Some(Worker::default()),
        ttl_ms: 2,
        stopped_session_id: 0,
    };
    let restart = JoinPool {
        stopped_session_id: 3,
        ..JoinPool::default()
    };
    let reports = vec![RunReport {
        token: 3,
        report: Some(WorkReport::default()),
    }];
    let report = ReportRuns {
        session_id: 1,
        epoch: 2,
        reports,
    };
    for (change, want) in [
        (Change::Put(put), "0a017012080a016b1201761803"),
        (
            Change::Patch(PatchPoolItem {
                key: "k".into(),
                payload: Some("".into()),
                weight: Some(3),
            }),
            "0a017072070a016b12001803",
        ),
        (
            Change::SetTarget(SetPoolItemTarget {
                key: "k".into(),
                target: Some(ItemTarget {
                    worker: "w".into(),
                    wait_reason: "r".into(),
                }),
            }),
            "0a01707a0b0a016b12060a0177120172",
        ),
        (Change::Delete("k".into()), "0a01701a016b"),
        (
            Change::SetWeight(SetPoolItemWeight {
                key: "k".into(),
                weight: 3,
            }),
            "0a017052050a016b1003",
        ),
        (
            Change::SetValue(SetPoolItemValue {
                key: "k".into(),
                value: "v".into(),
            }),
            "0a01706a060a016b120176",
        ),
        (Change::Join(join), "0a017022040a001002"),
        (Change::Join(restart), "0a017022021803"),
        (Change::Report(report), "0a01702a0a080110021a0408031200"),
        (Change::Work(WorkCommand::default()), "0a01703200"),
    ] {
        let (pool, change) = ("p".into(), Some(change));
        assert_bytes(&PoolCommand { pool, change }, want);
    }
    for (command, want) in [
        (entry::Command::Pool(PoolCommand::default()), "e20300"),
        (entry::Command::FenceSession(1), "e80301"),
    ] {
        assert_bytes(
            &Entry {
                command: Some(command),
                ..Entry::default()
            },
            want,
        );
    }
}

#[test]
fn checked_txn() {
    let txn = CheckedTxn {
        reads: vec![RangeRead {
            start: "a".into(),
            end: "b".into(),
            bytes: 3,
            digest: "d".into(),
        }],
        writes: vec![KvOp::default()],
        items: vec![PoolCommand::default()],
        owners: Vec::new(),
    };
    let entry = Entry {
        command: Some(entry::Command::CheckedTxn(txn)),
        ..Entry::default()
    };
    assert_bytes(&entry, "f203110a0b0a0161120162180322016412001a00");
}

#[test]
fn owner_check() {
    let txn = CheckedTxn {
        owners: vec![OwnerCheck {
            pool: "p".into(),
            key: "k".into(),
            token: 3,
        }],
        ..CheckedTxn::default()
    };
    assert_bytes(&txn, "22080a017012016b1803");
}

#[test]
fn rows() {
    assert_bytes(
        &PoolRow {
            id: 1,
            items: 2,
            bytes: 3,
            targeted: 0,
        },
        "080110021803",
    );
    assert_bytes(&PoolItemRow { payload: "v".into() }, "0a0176");
    assert_bytes(&PoolItemValueRow { value: "v".into() }, "0a0176");
    assert_bytes(&PoolNameRow { name: "k".into() }, "0a016b");
    assert_bytes(
        &AssignmentRow {
            token: 7,
            ..AssignmentRow::default()
        },
        "2807",
    );
}

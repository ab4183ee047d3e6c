//! Tests of transactions that require an item's owner, or set its value.

use std::collections::BTreeMap;

use quorate_coordinator::{POOL_WORKER_KIND, PoolChange, WorkCommand, WorkMove, Worker};
use quorate_kv::{KvOp, KvPut, KvReply};
use quorate_state::feature::OWNER_CHECKS_AND_VALUES as LEVEL;

use crate::fixture::TestMachine;
use crate::{CheckedTxn, Command, Machine, OwnerCheck, RangeRead, Rejection, Reply};

/// Returns a machine whose pool `p` has the item `k`, and the token of its owner.
fn owned_at(level: u32) -> (TestMachine, u64) {
    let mut node = TestMachine::new();
    node.apply(&Command::RaiseFeatureLevel { level })
        .expect("a known level");
    let worker = Worker {
        kind: POOL_WORKER_KIND,
        name: "w".into(),
        address: String::new(),
        zone: String::new(),
        resource_group: String::new(),
        capacity: BTreeMap::new(),
    };
    let (key, payload, weight) = ("k".into(), "payload".into(), 1);
    let (ttl_ms, stopped) = (5_000, None);
    for change in [
        PoolChange::Put { key, payload, weight },
        PoolChange::Join {
            worker,
            ttl_ms,
            stopped,
        },
    ] {
        node.apply(&change.in_pool("p").into()).expect("a valid change");
    }
    let pool = node.machine.image().pool("p").expect("the pool");
    let work = pool.work_of("k").expect("the item");
    let to = pool.workers().next().expect("the worker").id;
    let moves = vec![WorkMove { work, from: None, to }];
    let assign = PoolChange::Work(WorkCommand::Assign { moves }).in_pool("p");
    node.apply(&assign.into()).expect("a valid move");
    let token = node
        .machine
        .image()
        .pool("p")
        .and_then(|pool| pool.owner_token(work));
    (node, token.expect("an owner"))
}

fn setting_a_value() -> CheckedTxn {
    let (key, value) = ("k".into(), "value".into());
    CheckedTxn {
        items: vec![PoolChange::SetValue { key, value }.in_pool("p")],
        ..CheckedTxn::default()
    }
}

fn owner(pool: &str, key: &str, token: u64) -> OwnerCheck {
    let (pool, key) = (pool.into(), key.into());
    OwnerCheck { pool, key, token }
}

#[test]
fn a_wrong_owner_rejects_every_change_and_the_right_one_leaves_a_lasting_value() {
    let (mut node, token) = owned_at(LEVEL);
    let txn = |last| {
        Command::CheckedTxn(CheckedTxn {
            writes: vec![KvOp::Put(KvPut {
                key: "row".into(),
                ..KvPut::default()
            })],
            owners: vec![owner("p", "k", token), last],
            ..setting_a_value()
        })
    };
    let revisions = |machine: &Machine| (machine.image().revision(), machine.image().kv_revision());
    let before = revisions(&node.machine);
    for wrong in [
        owner("p", "k", token - 1),
        owner("p", "k", token + 1),
        owner("p", "other", token),
        owner("other", "k", token),
    ] {
        let OwnerCheck { pool, key, token } = wrong.clone();
        assert_eq!(
            node.apply(&txn(wrong)),
            Err(Rejection::NotOwner { pool, key, token })
        );
        assert_eq!(revisions(&node.machine), before);
    }

    node.apply(&txn(owner("p", "k", token)))
        .expect("the owner's write");
    let records = node.machine.image().snapshot_records();
    let restored = Machine::restore(records.map(Ok::<_, std::convert::Infallible>));
    let pool = restored
        .expect("a valid snapshot")
        .image()
        .pool("p")
        .expect("the pool");
    let work = pool.work_of("k").expect("the item");
    assert_eq!(
        (pool.item_value(work), pool.owner_token(work)),
        ("value".into(), Some(token))
    );
}

#[test]
fn a_stale_read_is_a_conflict_whoever_the_owner_is() {
    let (mut node, _) = owned_at(LEVEL);
    let outcome = node.apply(&Command::CheckedTxn(CheckedTxn {
        reads: vec![RangeRead::new(b"a", b"z", [(&b"row"[..], &b""[..])].into_iter())],
        owners: vec![owner("p", "k", 0)],
        ..CheckedTxn::default()
    }));
    assert!(matches!(outcome, Ok(Reply::Kv(KvReply::Txn(reply))) if !reply.result.succeeded));
}

#[test]
fn owners_and_values_need_their_feature_level() {
    let (needs, has) = (LEVEL, LEVEL - 1);
    let (mut node, token) = owned_at(has);
    let checking = CheckedTxn {
        owners: vec![owner("p", "k", token)],
        ..CheckedTxn::default()
    };
    for txn in [checking, setting_a_value()] {
        assert_eq!(
            node.apply(&Command::CheckedTxn(txn)),
            Err(Rejection::FeatureLevel { needs, has })
        );
    }
}

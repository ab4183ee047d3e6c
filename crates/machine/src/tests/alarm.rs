//! Tests of etcd's NOSPACE and CORRUPT alarms, and of the commands that they block.

use quorate_kv::KvAlarmKind::{self, Corrupt, NoSpace};
use quorate_kv::{KvAlarm, KvCommand, KvDelete, KvOp, KvPut, KvRejection, KvReply, KvTxn};
use quorate_state::feature;
use quorate_types::limits::KV_ALARMS_MAX;

use crate::command::Command;
use crate::fixture::{TestMachine, create};
use crate::rejection::Rejection;
use crate::reply::Reply;

fn new_machine() -> TestMachine {
    let mut node = TestMachine::new();
    let level = feature::ETCD_OPERATIONS;
    assert!(node.apply(&Command::RaiseFeatureLevel { level }).is_ok());
    node
}

fn set(kind: KvAlarmKind, member: u64, active: bool) -> Command {
    let alarm = KvAlarm { kind, member };
    Command::Kv(KvCommand::SetAlarm { alarm, active })
}

/// Applies one command of each kind, and returns the names of those that an alarm rejected.
fn blocked(node: &mut TestMachine) -> Vec<&'static str> {
    let txn = |op| {
        Command::from(KvTxn {
            success: vec![op],
            ..KvTxn::default()
        })
    };
    let put = KvPut {
        key: "k".into(),
        ..KvPut::default()
    };
    let delete = KvDelete {
        key: "k".into(),
        ..KvDelete::default()
    };
    let commands = [
        ("put", txn(KvOp::Put(put))),
        ("grant", Command::Kv(KvCommand::GrantLease { lease: 1, ttl_s: 5 })),
        ("delete", txn(KvOp::Delete(delete))),
        ("revoke", Command::Kv(KvCommand::RevokeLease { lease: 1 })),
        ("compact", Command::Kv(KvCommand::Compact { revision: 1 })),
        (
            "expire",
            Command::Kv(KvCommand::ExpireLeases { grants: Vec::new() }),
        ),
        ("catalog", create("books")),
    ];
    let blocked = commands
        .into_iter()
        .filter(|(_, command)| matches!(node.apply(command), Err(Rejection::Kv(KvRejection::Alarm { .. }))));
    blocked.map(|(name, _)| name).collect()
}

#[test]
fn alarms_block_writes_until_the_last_one_is_cleared() {
    let mut node = new_machine();
    let growing_writes = &["put", "grant"][..];
    let writes = &["put", "grant", "delete", "revoke", "compact"][..];
    // Columns: the command, whether its alarm was active before, and the commands that are blocked after it.
    let steps = [
        (set(NoSpace, 1, false), false, &[][..]),
        (set(NoSpace, 1, true), false, growing_writes),
        (set(NoSpace, 1, true), true, growing_writes),
        (set(Corrupt, 0, true), false, writes),
        (set(NoSpace, 2, true), false, writes),
        (set(Corrupt, 0, false), true, growing_writes),
        (set(NoSpace, 1, false), true, growing_writes),
        (set(NoSpace, 2, false), true, &[][..]),
    ];
    for (command, was_active, want) in steps {
        assert_eq!(
            node.apply(&command),
            Ok(Reply::Kv(KvReply::AlarmSet { was_active }))
        );
        assert_eq!(blocked(&mut node), want, "after {command:?}");
    }
    assert!(node.machine.image().kv_alarms().is_empty());
}

#[test]
fn alarms_are_bounded_and_need_their_feature_level() {
    let command = set(NoSpace, u64::MAX, true);
    let mut old = TestMachine::new();
    let too_low = Rejection::FeatureLevel { needs: 9, has: 1 };
    assert_eq!(old.apply(&command), Err(too_low));

    let mut node = new_machine();
    for member in 0..KV_ALARMS_MAX as u64 {
        assert!(node.apply(&set(NoSpace, member, true)).is_ok());
    }
    assert!(node.apply(&command).is_err());
    assert_eq!(node.machine.image().kv_alarms().len(), KV_ALARMS_MAX);
}

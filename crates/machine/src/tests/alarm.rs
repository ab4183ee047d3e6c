//! Tests of etcd's NOSPACE and CORRUPT alarms, and of the commands that they block.

use quorate_kv::KvAlarmKind::{self, Corrupt, NoSpace};
use quorate_kv::{KvAlarm, KvCommand, KvDelete, KvOp, KvPut, KvRejection, KvReply, KvTxn};
use quorate_state::feature;
use quorate_types::limits::KV_ALARMS_MAX;

use crate::command::Command;
use crate::fixture::{TestMachine, create};
use crate::rejection::Rejection;
use crate::reply::Reply;

fn log() -> TestMachine {
    let mut log = TestMachine::new();
    let level = feature::ETCD_OPERATIONS;
    assert!(log.apply(&Command::RaiseFeatureLevel { level }).is_ok());
    log
}

fn set(kind: KvAlarmKind, member: u64, active: bool) -> Command {
    let alarm = KvAlarm { kind, member };
    Command::Kv(KvCommand::SetAlarm { alarm, active })
}

/// The names of the commands that an alarm blocks.
fn blocked(log: &mut TestMachine) -> Vec<&'static str> {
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
        .filter(|(_, command)| matches!(log.apply(command), Err(Rejection::Kv(KvRejection::Alarm { .. }))));
    blocked.map(|(name, _)| name).collect()
}

#[test]
fn alarms_block_writes_until_the_last_one_is_cleared() {
    let mut log = log();
    let growth = &["put", "grant"][..];
    let writes = &["put", "grant", "delete", "revoke", "compact"][..];
    let steps = [
        (set(NoSpace, 1, false), false, &[][..]),
        (set(NoSpace, 1, true), false, growth),
        (set(NoSpace, 1, true), true, growth),
        (set(Corrupt, 0, true), false, writes),
        (set(NoSpace, 2, true), false, writes),
        (set(Corrupt, 0, false), true, growth),
        (set(NoSpace, 1, false), true, growth),
        (set(NoSpace, 2, false), true, &[][..]),
    ];
    for (command, was_active, want) in steps {
        assert_eq!(
            log.apply(&command),
            Ok(Reply::Kv(KvReply::AlarmSet { was_active }))
        );
        assert_eq!(blocked(&mut log), want, "after {command:?}");
    }
    assert!(log.machine.image().kv_alarms().is_empty());
}

#[test]
fn alarms_are_bounded_and_need_their_feature_level() {
    let command = set(NoSpace, u64::MAX, true);
    let mut old = TestMachine::new();
    let too_low = Rejection::FeatureLevel { needs: 9, has: 1 };
    assert_eq!(old.machine.image().supports(&command), Err(too_low.clone()));
    assert_eq!(old.apply(&command), Err(too_low));

    let mut log = log();
    for member in 0..KV_ALARMS_MAX as u64 {
        assert!(log.apply(&set(NoSpace, member, true)).is_ok());
    }
    assert!(log.apply(&command).is_err());
    assert_eq!(log.machine.image().kv_alarms().len(), KV_ALARMS_MAX);
}

//! Records the golden files of a feature level, once.

use std::fmt::Write;
use std::fs;
use std::sync::Once;

use bytes::Bytes;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use quorate_coordinator::{
    CreateCollection, DataType, DefaultValue, ExpireRoleCandidate, Field, PoolChange, RoleHeartbeat, Schema,
    TransferRole,
};
use quorate_kv::{
    KvAlarm, KvAlarmKind, KvAuthChange, KvCommand, KvOp, KvPassword, KvPut, KvRange, KvSigningKey, KvTxn,
    NewMember,
};
use quorate_machine::{CheckedTxn, Command, Machine, RangeRead, RequestId};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{ClientId, Index, NodeId};

use super::{hex, path, worker_faults};
use crate::properties::generate::{LogStep, encode_log, random_log};

/// Writes the missing files, if `RECORD_GOLDEN` is set.
pub(crate) fn record_if_requested() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let log = format!("v{FEATURE_LEVEL_MAX}.log");
        if std::env::var_os("RECORD_GOLDEN").is_some() && !path(&log).exists() {
            record(FEATURE_LEVEL_MAX);
        }
    });
}

fn record(level: u32) {
    let mut text =
        format!("# Digest after the entry, and the entry. Recorded at feature level {level}; see mod.rs.\n");
    let mut machine = Machine::genesis();
    for (index, entry) in encode_log(&steps()).iter().enumerate() {
        machine.apply(Index(index as u64), entry).unwrap();
        writeln!(text, "{:032x} {}", machine.image().digest(), hex(entry)).unwrap();
    }
    fs::write(path(&format!("v{level}.log")), text).unwrap();

    let mut text = format!("# The records of a snapshot at the end of v{level}.log.\n");
    for record in machine.image().snapshot_records() {
        writeln!(text, "{}", hex(&record)).unwrap();
    }
    fs::write(path(&format!("v{level}.snapshot")), text).unwrap();
}

/// A collection with every type of field, followed by random logs.
fn steps() -> Vec<LogStep> {
    let mut steps = vec![LogStep {
        timestamp_ms: 1_700_000_000_000,
        request: None,
        command: create_with_every_type(),
    }];
    // The scripted steps go first, before random commands can enable authentication.
    steps.extend(
        [
            results_around_the_size_limit(),
            fenced_writes(),
            checked_txns(),
            item_patches(),
            etcd_operations(),
            role_election(),
        ]
        .concat(),
    );
    let mut steps = worker_faults::append_to(steps);
    let (mut runner, scripted) = (TestRunner::deterministic(), steps.len());
    while steps.len() < scripted + 400 {
        steps.extend(random_log().new_tree(&mut runner).unwrap().current());
    }
    // These come late, because random commands name low revisions.
    steps.extend(restores());
    steps.extend(random_log().new_tree(&mut runner).unwrap().current());
    steps
}

/// Raises the revisions to the clock, from ahead of it, to 15 digits, and from there to the clock in microseconds.
fn restores() -> [LogStep; 4] {
    [
        1_800_000_000_000,
        1_800_000_000_000,
        2_600_000_000_000,
        2_600_000_000_001,
    ]
    .map(|unix_ms| LogStep {
        timestamp_ms: 0,
        request: None,
        command: Command::MarkRestored {
            unix_ms,
            keep_history: false,
        },
    })
}

/// Range results just within and just above 64 KiB, the largest result that is cached in full for retries.
fn results_around_the_size_limit() -> Vec<LogStep> {
    let (client, key) = (ClientId(9), Bytes::from("bound"));
    let txn = |success| {
        Command::from(KvTxn {
            success,
            ..KvTxn::default()
        })
    };
    // With its key and overhead the row counts 1,024 bytes.
    let put = KvPut {
        key: key.clone(),
        value: vec![b'v'; 955].into(),
        ..KvPut::default()
    };
    let ranges = |count| {
        txn(vec![
            KvOp::Range(KvRange {
                key: key.clone(),
                ..KvRange::default()
            });
            count
        ])
    };
    let commands = [
        (
            None,
            Command::RaiseFeatureLevel {
                level: FEATURE_LEVEL_MAX,
            },
        ),
        (None, Command::RegisterClient { client }),
        (None, txn(vec![KvOp::Put(put)])),
        (Some(1), ranges(64)),
        (Some(2), ranges(65)),
        (Some(3), txn(Vec::new())),
    ];
    let step = |(sequence, command): (Option<u64>, Command)| LogStep {
        timestamp_ms: 1,
        request: sequence.map(|sequence| RequestId {
            client,
            sequence,
            // Acknowledges the results of all earlier requests.
            floor: sequence,
        }),
        command,
    };
    commands.map(step).into()
}

/// A write that requires two leases, before and after one of them ends.
fn fenced_writes() -> Vec<LogStep> {
    let grant = |lease| {
        Command::Kv(KvCommand::GrantFencedLease {
            lease,
            ttl_s: 15,
            secret_hash: 5,
        })
    };
    let put = Command::from(KvTxn {
        success: vec![KvOp::Put(KvPut {
            key: "fenced".into(),
            ..KvPut::default()
        })],
        ..KvTxn::default()
    });
    let write = Command::RequireLeases(vec![78, 79], Box::new(put));
    let revoke = Command::Kv(KvCommand::RevokeLease { lease: 79 });
    let step = |command| LogStep {
        timestamp_ms: 1,
        request: None,
        command,
    };
    [grant(78), grant(79), write.clone(), revoke, write]
        .map(step)
        .into()
}

/// Creates an item without a payload, changes each of its fields alone, and then none.
fn item_patches() -> Vec<LogStep> {
    let step = |(payload, weight): (Option<&'static str>, Option<u64>)| {
        let (key, payload) = ("k".into(), payload.map(Bytes::from));
        LogStep {
            timestamp_ms: 1,
            request: None,
            command: PoolChange::Patch { key, payload, weight }
                .in_pool("patched")
                .into(),
        }
    };
    [(None, Some(2)), (Some("p"), None), (None, Some(3)), (None, None)]
        .map(step)
        .into()
}

/// Transactions whose read holds or fails, and whose item or write is rejected.
fn checked_txns() -> Vec<LogStep> {
    let txn = |rows: &[(&'static str, &'static str)], key: &'static str, weight| {
        let rows = rows.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
        let item = PoolChange::Put {
            key: key.into(),
            payload: "p".into(),
            weight,
        };
        Command::CheckedTxn(CheckedTxn {
            reads: vec![RangeRead::new(b"t/", b"t0", rows)],
            writes: vec![KvOp::Put(KvPut {
                key: key.into(),
                value: "v".into(),
                ..KvPut::default()
            })],
            items: vec![item.in_pool("checked")],
            owners: Vec::new(),
        })
    };
    let alarm = |active| {
        let alarm = KvAlarm {
            kind: KvAlarmKind::NoSpace,
            member: 1,
        };
        Command::Kv(KvCommand::SetAlarm { alarm, active })
    };
    let commands = [
        txn(&[], "t/a", 1),
        txn(&[], "t/b", 1),
        txn(&[("t/a", "w")], "t/c", 1),
        txn(&[("t/a", "v")], "t/d", u64::MAX),
        alarm(true),
        txn(&[("t/a", "v")], "t/e", 1),
        alarm(false),
        txn(&[("t/a", "v")], "t/f", 1),
        txn(&[("t/a", "v"), ("t/f", "v")], "t/g", 1),
    ];
    let step = |command| LogStep {
        timestamp_ms: 1,
        request: None,
        command,
    };
    commands.map(step).into()
}

/// Writes under each alarm, changes to pending members, a bcrypt hash and the first key that signs tokens.
fn etcd_operations() -> Vec<LogStep> {
    let alarm = |kind, active| {
        Command::Kv(KvCommand::SetAlarm {
            alarm: KvAlarm { kind, member: 1 },
            active,
        })
    };
    let add = |peer_address: &str| {
        Command::from(NewMember {
            name: "d".into(),
            peer_address: peer_address.into(),
            promote: true,
        })
    };
    let grant = || Command::Kv(KvCommand::GrantLease { lease: 77, ttl_s: 5 });
    let revoke = || Command::Kv(KvCommand::RevokeLease { lease: 77 });
    let commands = [
        grant(),
        alarm(KvAlarmKind::NoSpace, true),
        alarm(KvAlarmKind::Corrupt, true),
        revoke(),
        alarm(KvAlarmKind::Corrupt, false),
        revoke(),
        grant(),
        alarm(KvAlarmKind::NoSpace, false),
        add("d:1"),
        add("d:1"),
        add("d:2"),
        Command::Kv(KvCommand::MovePendingMember {
            node: NodeId(6),
            peer_address: "d:3".into(),
        }),
        Command::Kv(KvCommand::RemovePendingMember { node: NodeId(7) }),
        Command::from(KvAuthChange::AddUser {
            name: "imported".into(),
            no_password: false,
            password: Some(KvPassword::bcrypt(format!("$2a$10${}", "a".repeat(53)).as_bytes()).unwrap()),
        }),
        Command::from(KvAuthChange::InitSigningKey {
            signing_key: KvSigningKey(vec![9; 32].into()),
        }),
    ];
    let step = |(command, sequence)| LogStep {
        timestamp_ms: 1,
        request: Some(RequestId {
            client: ClientId(9),
            sequence,
            floor: 4,
        }),
        command,
    };
    commands.into_iter().zip(4..).map(step).collect()
}

/// Commands on the elected role of an active/standby service: grants, reservations, a preemption, a transfer,
/// a revocation, an expiry, and a heartbeat with another cluster id. Each has its time in ms after the start.
fn role_election() -> Vec<LogStep> {
    const START_MS: u64 = 1_700_000_000_000;
    let id = |name: &str| Bytes::from(name.repeat(16));
    let beat = |name: &str, sequence, change: fn(&mut RoleHeartbeat)| {
        let mut heartbeat = RoleHeartbeat {
            role: "db".into(),
            candidate: id(name),
            name: name.into(),
            priority: if name == "b" { 200 } else { 100 },
            ttl_ms: 3_000,
            eligible: true,
            sequence,
            cluster: id("1"),
            uptime_ms: 3_300,
            wall_ms: START_MS,
            ..RoleHeartbeat::default()
        };
        change(&mut heartbeat);
        Command::from(heartbeat)
    };
    let transfer = |to: &str, revoke| {
        let (role, to) = ("db".into(), to.into());
        Command::from(TransferRole {
            role,
            token: 0,
            to,
            revoke,
        })
    };
    let expire = |name: &str, sequence| {
        let (role, candidate) = ("db".into(), id(name));
        Command::from(ExpireRoleCandidate {
            role,
            candidate,
            sequence,
        })
    };
    let commands = [
        (0, beat("a", 1, |_| ())),
        (0, beat("a", 2, |beat| beat.uptime_ms = 3_299)),
        (0, beat("a", 3, |_| ())),
        (0, beat("b", 1, |beat| beat.uptime_ms = 33_000)),
        (99, beat("b", 2, |beat| beat.preempt_after_ms = Some(100))),
        (100, beat("b", 3, |beat| beat.preempt_after_ms = Some(100))),
        (100, beat("a", 4, |beat| beat.released = START_MS)),
        (599, beat("a", 5, |_| ())),
        (600, beat("a", 6, |_| ())),
        (600, transfer("c", false)),
        (600, transfer("b", false)),
        (600, transfer("", true)),
        (600, beat("a", 7, |_| ())),
        (600, expire("a", 5)),
        (600, expire("a", 6)),
        (600, beat("b", 4, |beat| beat.cluster = vec![2; 16].into())),
        (600, beat("b", 5, |beat| beat.eligible = false)),
        (600, beat("b", 6, |_| ())),
        (600, beat("c", 1, |_| ())),
        (600, beat("c", 2, |beat| beat.resign = true)),
    ];
    let step = |(after_ms, command): (u64, Command)| LogStep {
        timestamp_ms: START_MS + after_ms,
        request: None,
        command,
    };
    commands.map(step).into()
}

fn create_with_every_type() -> Command {
    let mut fields: Vec<_> = DataType::ALL.iter().copied().map(field).collect();
    // A collection may have at most four vector fields.
    fields.retain(|field| {
        field.data_type != DataType::BFloat16Vector && field.data_type != DataType::Int8Vector
    });
    let mut create = CreateCollection::new(
        "every_type",
        Schema {
            fields,
            dynamic_fields: true,
        },
    );
    create.description = "one field of each type".into();
    create.shards = 16;
    create.properties = [("collection.ttl.seconds".into(), "60".into())].into();
    Command::from(create)
}

fn field(data_type: DataType) -> Field {
    let mut field = Field::new(format!("f_{data_type}"), data_type);
    field.default_value = match data_type {
        DataType::Bool => Some(DefaultValue::Bool(true)),
        DataType::Int8 => Some(DefaultValue::Int(-8)),
        DataType::Int16 => Some(DefaultValue::Int(16)),
        DataType::Int32 => Some(DefaultValue::Int(-32)),
        DataType::Float => Some(DefaultValue::Float(0.5)),
        DataType::Double => Some(DefaultValue::Double(-0.25)),
        DataType::VarChar => Some(DefaultValue::String("é".into())),
        _ => None,
    };
    match data_type {
        DataType::Int64 => (field.primary_key, field.auto_id) = (true, true),
        DataType::VarChar => field.max_length = 64,
        DataType::Array => (field.element_type, field.max_capacity) = (Some(DataType::Double), 16),
        DataType::BinaryVector => field.dimension = 64,
        DataType::SparseFloatVector => {}
        data_type if data_type.is_vector() => field.dimension = 768,
        _ => field.nullable = true,
    }
    field.properties = [("k".to_owned(), data_type.to_string())].into();
    field
}

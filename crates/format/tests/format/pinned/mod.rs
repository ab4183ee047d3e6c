//! Pins the exact bytes of one value of every stored message, by encoding and by decoding it.
//!
//! A failure here means that a cluster could no longer read what it wrote. Never edit the bytes to make a
//! test pass: a format changes only by a new field, which leaves these bytes as they are, or by a new format
//! byte. Add a pin for each new message or field.

mod data;
mod etcd;
mod pool;
mod query;
mod role;
mod snapshot;
mod worker_health;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write};

use prost::Message;
use quorate_format::raft::{Membership, RaftMetadata, Vote};
use quorate_format::v1::answer::Outcome;
use quorate_format::v1::default_value::Kind;
use quorate_format::v1::entry::Command;
use quorate_format::v1::*;
use quorate_format::{envelope, v1};
use quorate_types::{Incarnation, Index, Member, MemberName, NodeId, Position, Term};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut out, byte| {
        write!(out, "{byte:02x}").unwrap();
        out
    })
}

fn unhex(text: &str) -> Vec<u8> {
    let digits = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digits).collect()
}

/// Checks that `value` in its envelope encodes to the hexadecimal bytes `want`, and decodes from them.
fn pin<M: Message + Default + PartialEq + Debug>(value: &M, want: &str) {
    let name = std::any::type_name::<M>();
    assert_eq!(
        hex(&envelope::encode(value)),
        want,
        "{name} encodes to different bytes"
    );
    let read: M = envelope::decode(&unhex(want)).unwrap();
    assert_eq!(&read, value, "{name} decodes to a different value");
}

fn pin_metadata<S: RaftMetadata + PartialEq + Debug>(value: &S, want: &str) {
    assert_eq!(hex(&value.encode()), want);
    assert_eq!(&S::decode(&unhex(want)).unwrap(), value);
}

fn map<V: Clone>(pairs: &[(&str, V)]) -> BTreeMap<String, V> {
    pairs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), value.clone()))
        .collect()
}

fn field() -> Field {
    Field {
        id: 100,
        name: "f".into(),
        description: "d".into(),
        data_type: 22,
        element_type: 21,
        primary_key: true,
        auto_id: true,
        partition_key: true,
        nullable: true,
        default_value: Some(DefaultValue {
            kind: Some(Kind::IntValue(-1)),
        }),
        dimension: 8,
        max_length: 9,
        max_capacity: 10,
        properties: map(&[("b", "2".to_owned()), ("a", "1".to_owned())]),
    }
}

fn schema() -> Schema {
    Schema {
        fields: vec![field()],
        dynamic_fields: true,
    }
}

fn shard() -> Shard {
    Shard {
        virtual_channel: "q-dml_3_446v0".into(),
        physical_channel: "q-dml_3".into(),
    }
}

fn worker() -> Worker {
    Worker {
        kind: 2,
        name: "q1".into(),
        address: "h:1".into(),
        zone: "z".into(),
        resource_group: "g".into(),
        capacity: map(&[("slots", 300), ("memory", 4)]),
    }
}

fn client() -> bytes::Bytes {
    bytes::Bytes::from_static(&[0xc1; 16])
}

#[test]
fn catalog_and_session_records() {
    let properties = map(&[("k", "v".to_owned())]);
    pin(&IdRow { id: 446 }, "0108be03");
    let row = DatabaseRow {
        name: "db".into(),
        properties: properties.clone(),
        created_at_ms: 7,
    };
    pin(&row, "010a02646212060a016b1201761807");
    let collection = CollectionRow {
        database_id: 1,
        name: "books".into(),
        description: "d".into(),
        schema: Some(schema()),
        shards: vec![shard()],
        consistency_level: 3,
        properties,
        created_at_ms: 7,
        partitions: 2,
        aliases: vec!["a".into(), "b".into()],
    };
    pin(
        &collection,
        "0108011205626f6f6b731a0164223b0a3708641201661a0164201628153001380140014801520b10ffffffffffffffffff0158086009680a72060a016112013172060a016212013210012a180a0d712d646d6c5f335f34343676301207712d646d6c5f3330033a060a016b12017640074802520161520162",
    );
    let row = PartitionRow {
        name: "p".into(),
        created_at_ms: 7,
    };
    pin(&row, "010a01701007");
    let row = AliasRow {
        collection_id: 446,
        collection_name: "books".into(),
    };
    pin(&row, "0108be031205626f6f6b73");
    let row = ChannelUseRow {
        shards: vec![0, 1, 300],
    };
    pin(&row, "010a040001ac02");
    pin(&LeaseRow { ttl_ms: 10_000 }, "0108904e");
    pin(
        &SessionRow {
            epoch: 3,
            worker: Some(worker()),
            opened_at_ms: 7,
            ttl_ms: 10_000,
            // Zero is not encoded, so a session without a worker id has the same bytes as before this field
            // existed.
            worker_id: 0,
        },
        "01080312290802120271311a03683a3122017a2a0167320a0a066d656d6f72791004320a0a05736c6f747310ac02180720904e",
    );
}

#[test]
fn messages_nested_in_records() {
    pin(
        &schema(),
        "010a3708641201661a0164201628153001380140014801520b10ffffffffffffffffff0158086009680a72060a016112013172060a01621201321001",
    );
    pin(
        &field(),
        "0108641201661a0164201628153001380140014801520b10ffffffffffffffffff0158086009680a72060a016112013172060a0162120132",
    );
    pin(&shard(), "010a0d712d646d6c5f335f34343676301207712d646d6c5f33");
    pin(
        &worker(),
        "010802120271311a03683a3122017a2a0167320a0a066d656d6f72791004320a0a05736c6f747310ac02",
    );
    let default = |kind| DefaultValue { kind: Some(kind) };
    pin(&default(Kind::BoolValue(true)), "010801");
    pin(&default(Kind::IntValue(-1)), "0110ffffffffffffffffff01");
    pin(&default(Kind::FloatValue(0.5)), "011d0000003f");
    pin(&default(Kind::DoubleValue(-0.5)), "0121000000000000e0bf");
    pin(&default(Kind::StringValue("s".into())), "012a0173");
}

fn cached_result(outcome: Outcome) -> Answer {
    let outcome = Some(outcome);
    Answer { outcome }
}

fn entry(command: Command) -> Entry {
    Entry {
        stamp_ms: 1000,
        feature_level: 1,
        request: None,
        required_leases: Vec::new(),
        by: None, // The etcd user who made the request.
        command: Some(command),
    }
}

#[test]
fn commands_of_the_catalog() {
    let (database, name) = (String::from("db"), String::from("n"));
    let (collection, alias) = (String::from("c"), String::from("a"));
    let (set, remove) = (map(&[("k", "v".to_owned())]), vec![String::from("r")]);
    let properties = set.clone();
    let create = v1::CreateDatabase {
        name: name.clone(),
        properties: properties.clone(),
    };
    let command = Command::CreateDatabase(create);
    pin(&entry(command), "0108e8071001520b0a016e12060a016b120176");
    let command = Command::DropDatabase(v1::DropDatabase { name: name.clone() });
    pin(&entry(command), "0108e80710015a030a016e");
    let alter = v1::AlterDatabase {
        name: name.clone(),
        set: set.clone(),
        remove: remove.clone(),
    };
    let command = Command::AlterDatabase(alter);
    pin(&entry(command), "0108e8071001620e0a016e12060a016b1201761a0172");
    let create = v1::CreateCollection {
        database: database.clone(),
        name: name.clone(),
        description: "d".into(),
        schema: Some(schema()),
        shards: 2,
        consistency_level: 3,
        properties,
        partitions: 16,
    };
    pin(
        &entry(Command::CreateCollection(create)),
        "0108e80710016a550a02646212016e1a0164223b0a3708641201661a0164201628153001380140014801520b10ffffffffffffffffff0158086009680a72060a016112013172060a01621201321001280230033a060a016b1201764010",
    );
    let drop = v1::DropCollection {
        database: database.clone(),
        name: name.clone(),
    };
    let command = Command::DropCollection(drop);
    pin(&entry(command), "0108e807100172070a02646212016e");
    let alter = v1::AlterCollection {
        database: database.clone(),
        name: name.clone(),
        set,
        remove,
        description: Some(String::new()),
    };
    pin(
        &entry(Command::AlterCollection(alter)),
        "0108e80710017a140a02646212016e1a060a016b1201762201722a00",
    );
    let rename = v1::RenameCollection {
        database: database.clone(),
        name: name.clone(),
        new_name: "m".into(),
        new_database: "e".into(),
    };
    let command = Command::RenameCollection(rename);
    pin(&entry(command), "0108e807100182010d0a02646212016e1a016d220165");
    let create = v1::CreatePartition {
        database: database.clone(),
        collection: collection.clone(),
        name: name.clone(),
    };
    let command = Command::CreatePartition(create);
    pin(&entry(command), "0108e80710018a010a0a0264621201631a016e");
    let drop = v1::DropPartition {
        database: database.clone(),
        collection: collection.clone(),
        name,
    };
    let command = Command::DropPartition(drop);
    pin(&entry(command), "0108e807100192010a0a0264621201631a016e");
    let create = v1::CreateAlias {
        database: database.clone(),
        collection: collection.clone(),
        alias: alias.clone(),
    };
    let command = Command::CreateAlias(create);
    pin(&entry(command), "0108e80710019a010a0a0264621201631a0161");
    let drop = v1::DropAlias {
        database: database.clone(),
        alias: alias.clone(),
    };
    let command = Command::DropAlias(drop);
    pin(&entry(command), "0108e8071001a201070a026462120161");
    pin(
        &entry(Command::AlterAlias(v1::AlterAlias {
            database,
            collection,
            alias,
        })),
        "0108e8071001aa010a0a0264621201631a0161",
    );
}

#[test]
fn id_session_client_and_feature_level_commands() {
    let allocate = Command::AllocId(v1::AllocId { count: 1000 });
    let request = RequestId {
        client: client(),
        sequence: 5,
        floor: 4,
    };
    pin(
        &Entry {
            request: Some(request),
            ..entry(allocate)
        },
        "0108e80710011a160a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c110051804b2010308e807",
    );
    let open = v1::OpenSession {
        worker: Some(worker()),
        ttl_ms: 10_000,
    };
    pin(
        &entry(Command::OpenSession(open)),
        "0108e8071001ba012e0a290802120271311a03683a3122017a2a0167320a0a066d656d6f72791004320a0a05736c6f747310ac0210904e",
    );
    pin(
        &entry(Command::CloseSession(v1::CloseSession {
            session_id: 9,
            epoch: 3,
        })),
        "0108e8071001c2010408091003",
    );
    let command = Command::ExpireLeases(v1::ExpireLeases { ids: vec![9, 300] });
    pin(&entry(command), "0108e8071001ca01050a0309ac02");
    pin(
        &entry(Command::RegisterClient(v1::RegisterClient { client: client() })),
        "0108e8071001d201120a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1",
    );
    let idle = IdleClient {
        client: client(),
        last_used_ms: 7,
    };
    pin(
        &entry(Command::EvictClients(v1::EvictClients { clients: vec![idle] })),
        "0108e8071001da01160a140a10c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c11007",
    );
    let command = Command::RaiseFeatureLevel(v1::RaiseFeatureLevel { level: 2 });
    pin(&entry(command), "0108e8071001e201020802");
    let command = Command::MarkRestored(v1::MarkRestored {
        unix_ms: 2,
        keep_history: true,
    });
    pin(&entry(command), "0108e80710018a030408021001");
}

#[test]
fn timestamps() {
    let reserve = v1::ReserveTimestamps { until_ms: 1000 };
    let command = Command::ReserveTimestamps(reserve);
    pin(&entry(command), "0108e8071001ba020308e807");
    let reserved = v1::TimestampsReserved {
        from_ms: 5,
        until_ms: 9,
    };
    let result = cached_result(Outcome::TimestampsReserved(reserved));
    pin(&result, "01b2020408051009");
    pin(&v1::TimestampBoundRow { until_ms: 1000 }, "0108e807");
}

#[test]
fn alarms_and_pending_members() {
    let alarm = v1::KvAlarm { kind: 2, member: 7 };
    let set = v1::SetKvAlarm {
        alarm: Some(alarm),
        active: true,
    };
    let command = Command::SetKvAlarm(set);
    pin(&entry(command), "0108e8071001ca02080a04080210071001");
    pin(&v1::KvAlarmsRow { alarms: vec![alarm] }, "010a0408021007");
    pin(
        &cached_result(Outcome::KvAlarmSet(v1::KvAlarmSet { was_active: true })),
        "01ca02020801",
    );

    let row = v1::PendingMemberRow {
        name: "d".into(),
        peer_address: "d:1".into(),
        promote: true,
    };
    pin(&row, "010a01641203643a311801");
    let command = Command::AddPendingMember(row);
    pin(&entry(command), "0108e8071001d2020a0a01641203643a311801");
    let moved = v1::MovePendingMember {
        node: 6,
        peer_address: "d:1".into(),
    };
    let command = Command::MovePendingMember(moved);
    pin(&entry(command), "0108e8071001da020708061203643a31");
    let removed = v1::RemovePendingMember { node: 6 };
    let command = Command::RemovePendingMember(removed);
    pin(&entry(command), "0108e8071001e202020806");
    let changed = v1::PendingMemberChanged {
        node: 6,
        existed: true,
    };
    pin(
        &cached_result(Outcome::PendingMemberChanged(changed)),
        "01d2020408061001",
    );
}

#[test]
fn cached_results() {
    let pin = |outcome, want| pin(&cached_result(outcome), want);
    pin(Outcome::DatabaseCreated(CreatedId { id: 2 }), "0152020802");
    pin(Outcome::DatabaseDropped(Dropped { existed: true }), "015a020801");
    pin(Outcome::DatabaseAltered(Done {}), "016200");
    pin(
        Outcome::CollectionCreated(CollectionCreated {
            id: 446,
            shards: vec![shard()],
        }),
        "016a1d08be0312180a0d712d646d6c5f335f34343676301207712d646d6c5f33",
    );
    pin(Outcome::CollectionDropped(Dropped { existed: false }), "017200");
    pin(Outcome::CollectionAltered(Done {}), "017a00");
    pin(Outcome::CollectionRenamed(Done {}), "01820100");
    pin(Outcome::PartitionCreated(CreatedId { id: 447 }), "018a010308bf03");
    pin(
        Outcome::PartitionDropped(Dropped { existed: true }),
        "019201020801",
    );
    pin(Outcome::AliasCreated(Done {}), "019a0100");
    pin(Outcome::AliasDropped(Dropped { existed: true }), "01a201020801");
    pin(Outcome::AliasAltered(Done {}), "01aa0100");
    pin(
        Outcome::IdsAllocated(IdsAllocated {
            first: 448,
            count: 10,
        }),
        "01b2010508c003100a",
    );
    pin(
        Outcome::SessionOpened(SessionOpened {
            id: 9,
            epoch: 3,
            replaced: 8,
        }),
        "01ba0106080910031808",
    );
    pin(Outcome::SessionClosed(Done {}), "01c20100");
    pin(Outcome::LeasesExpired(Counted { count: 2 }), "01ca01020802");
    pin(Outcome::ClientRegistered(Done {}), "01d20100");
    pin(Outcome::ClientsEvicted(Counted { count: 1 }), "01da01020801");
    pin(Outcome::FeatureLevelRaised(Counted { count: 2 }), "01e201020802");
    let refusal = Refusal {
        code: RefusalCode::AliasExists.into(),
        name: "a".into(),
        scope: "db".into(),
        other: "books".into(),
        rule: 1,
        number: 2,
        bound: 3,
        client: client(),
    };
    pin(
        Outcome::Refusal(refusal),
        "010a2808291201611a0264622205626f6f6b732801300238034210c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1",
    );
}

#[test]
fn raft_metadata() {
    let vote = Vote {
        term: Term(3),
        node: NodeId(2),
        committed: true,
    };
    pin_metadata(&vote, "010300000000000000020000000000000001");
    let position = Position {
        term: Term(3),
        leader: NodeId(2),
        index: Index(300),
    };
    pin_metadata(&position, "01030000000000000002000000000000002c01000000000000");
    let member = Member {
        node: NodeId(1),
        name: MemberName::new("q-0").unwrap(),
        incarnation: Incarnation(0xabcd),
        peer_address: "h:1".into(),
        liveness_address: "h:2".into(),
        client_address: "h:3".into(),
    };
    let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let membership = Membership {
        configs: vec![ids(&[1, 2]), ids(&[3])],
        members: vec![
            member,
            Member {
                node: NodeId(2),
                ..Member::default()
            },
        ],
    };
    pin_metadata(
        &membership,
        "01020000000000000002000000000000000100000000000000020000000000000001000000000000000300000000000000020000000000000001000000000000000300000000000000712d300000000000000000000000000000abcd0300000000000000683a310300000000000000683a320300000000000000683a330200000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000",
    );
}

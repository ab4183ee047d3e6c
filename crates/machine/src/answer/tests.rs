//! Every outcome survives encoding and decoding, and invalid bytes do not decode.

use std::sync::Arc;

use quorate_format::v1::RefusalCode as Code;
use quorate_types::{ClientId, Epoch, LogTime, Revision};

use super::*;
use crate::domain::data::SegmentState;
use crate::domain::index::IndexReply;
use crate::domain::kv::{KeyRow, KvRanged, KvReply, KvResult, KvResultKind, KvTxnResult};
use crate::domain::query::QueryReply;
use crate::domain::root::Shard;
use crate::keyspace::Row;
use crate::object_id::{
    CollectionId, DatabaseId, IndexId, LeaseId, PartitionId, QueryReplicaId, SegmentId, WorkerId,
};
use crate::refusal::{
    AliasConflict, FixedPartition, IndexConflict, IndexRule, KvAuthRule, NameKind, NameRule, ParameterRule,
    Refusal, SchemaRule, ShapeRule,
};

fn replies() -> Vec<Reply> {
    let shard = Shard {
        virtual_channel: "q-dml_0_2v0".into(),
        physical_channel: "q-dml_0".into(),
    };
    vec![
        Reply::DatabaseCreated { id: DatabaseId(2) },
        Reply::DatabaseDropped { existed: true },
        Reply::DatabaseAltered,
        Reply::CollectionCreated {
            id: CollectionId(3),
            shards: vec![shard],
        },
        Reply::CollectionDropped { existed: false },
        Reply::CollectionAltered,
        Reply::CollectionRenamed,
        Reply::PartitionCreated { id: PartitionId(4) },
        Reply::PartitionDropped { existed: true },
        Reply::AliasCreated,
        Reply::AliasDropped { existed: true },
        Reply::AliasAltered,
        Reply::IdsAllocated {
            first: 5,
            count: u64::MAX,
        },
        Reply::SessionOpened {
            session: LeaseId(6),
            epoch: Epoch(7),
            replaced: None,
        },
        Reply::SessionOpened {
            session: LeaseId(6),
            epoch: Epoch(7),
            replaced: Some(LeaseId(5)),
        },
        Reply::SessionClosed,
        Reply::LeasesExpired { count: 2 },
        Reply::ClientRegistered,
        Reply::ClientsEvicted { count: 1 },
        Reply::FeatureLevelRaised { level: 2 },
        Reply::Query(QueryReply::Loaded { replicas: 2 }),
        Reply::Query(QueryReply::Released { existed: true }),
        Reply::Query(QueryReply::ResourceGroupCreated),
        Reply::Query(QueryReply::ResourceGroupDropped { existed: true }),
        Reply::Query(QueryReply::NodeTransferred),
        Reply::Query(QueryReply::ReplicasTransferred),
        Reply::Query(QueryReply::BalancePaused { paused: true }),
        Reply::Index(IndexReply::Created { id: IndexId(8) }),
        Reply::Index(IndexReply::Altered),
        Reply::Index(IndexReply::Dropped { existed: true }),
        Reply::Kv(kv_reply()),
        Reply::KvCompacted { revision: 9 },
        Reply::KvLeaseGranted {
            revision: Revision(9),
        },
        Reply::KvLeaseRevoked {
            revision: Revision(9),
        },
        Reply::KvAuthChanged {
            revision: Revision(9),
        },
        Reply::KvAlarmSet { was_active: true },
        Reply::Role(crate::RoleStatus {
            token: 7,
            holds: true,
            stop_requested: true,
            revoked: true,
        }),
        Reply::PendingMemberChanged {
            node: quorate_types::NodeId(7),
            existed: true,
        },
        Reply::TimestampsReserved {
            from_ms: 7,
            until_ms: 9,
        },
    ]
}

/// A reply with each kind of result, and a nested transaction.
fn kv_reply() -> KvReply {
    let row = |key: &'static str| KeyRow {
        key: Bytes::from(key),
        row: Arc::new(Row {
            value: Bytes::from("v"),
            create_revision: Revision(2),
            mod_revision: Revision(3),
            version: 2,
            lease: -5,
        }),
    };
    let at = |kind| KvResult {
        revision: Revision(4),
        kind,
    };
    let nested = KvTxnResult {
        succeeded: false,
        results: vec![
            at(KvResultKind::Put { before: None }),
            at(KvResultKind::Put {
                before: Some(row("a")),
            }),
            at(KvResultKind::Delete {
                deleted: 2,
                before: vec![row("a"), row("b")],
            }),
        ],
    };
    let ranged = KvRanged {
        rows: vec![row("a")],
        more: true,
        count: 3,
    };
    KvReply {
        rows_omitted: false,
        revision: Revision(4),
        result: KvTxnResult {
            succeeded: true,
            results: vec![at(KvResultKind::Range(ranged)), at(KvResultKind::Txn(nested))],
        },
    }
}

fn refusals() -> Vec<Refusal> {
    let name = || String::from("n");
    let database = || String::from("d");
    let collection = || String::from("c");
    let mut all = vec![
        Refusal::parameter(
            "p",
            ParameterRule::Range {
                min: 1,
                max: u64::MAX,
            },
        ),
        Refusal::parameter("p", ParameterRule::TooLong { max: 9 }),
        Refusal::parameter("p", ParameterRule::TooMany { max: 9 }),
        Refusal::DatabaseNotFound { name: name() },
        Refusal::DatabaseExists { name: name() },
        Refusal::DatabaseNotEmpty { name: name() },
        Refusal::DatabaseIsDefault,
        Refusal::DatabaseLimit,
        Refusal::CollectionNotFound {
            database: database(),
            name: name(),
        },
        Refusal::CollectionIdNotFound { id: CollectionId(9) },
        Refusal::CollectionExists {
            database: database(),
            name: name(),
        },
        Refusal::CollectionLimit,
        Refusal::PartitionLimit {
            collection: collection(),
        },
        Refusal::CapacityLimit,
        Refusal::AliasNotFound {
            database: database(),
            name: name(),
        },
        Refusal::AliasExists {
            database: database(),
            name: name(),
            collection: collection(),
        },
        Refusal::AliasCollectionConflict {
            database: database(),
            name: name(),
        },
        Refusal::AliasLimit {
            collection: collection(),
        },
        Refusal::SessionNotFound {
            session: LeaseId(1),
            epoch: Epoch(2),
        },
        Refusal::SessionFenced {
            session: LeaseId(1),
            epoch: Epoch(2),
        },
        Refusal::SessionLimit,
        Refusal::WorkerNotFound { id: WorkerId(7) },
        Refusal::PartitionNotFound {
            collection: collection(),
            name: name(),
        },
        Refusal::CollectionNotLoaded {
            collection: collection(),
        },
        Refusal::ReplicasTooFew {
            collection: collection(),
            resource_group: name(),
            replicas: 3,
        },
        Refusal::ReplicaNotFound {
            collection: collection(),
            id: QueryReplicaId(4),
        },
        Refusal::ResourceGroupNotFound { name: name() },
        Refusal::ResourceGroupExists { name: name() },
        Refusal::ResourceGroupNotEmpty { name: name() },
        Refusal::ResourceGroupIsDefault,
        Refusal::ResourceGroupLimit,
        Refusal::QueryNodeNotFound { name: name() },
        Refusal::TransferredNodeLimit,
        Refusal::SegmentNotFound {
            collection: CollectionId(1),
            segment: SegmentId(2),
        },
        Refusal::ChannelNotFound {
            collection: CollectionId(1),
            shard: 2,
        },
        Refusal::ChannelNotHeld {
            collection: CollectionId(1),
            shard: 2,
        },
        Refusal::SegmentState {
            segment: SegmentId(1),
            is: SegmentState::Growing,
            wanted: SegmentState::Flushed,
        },
        Refusal::SegmentAssigned {
            segment: SegmentId(1),
            until: LogTime(2),
        },
        Refusal::SegmentBehind {
            segment: SegmentId(1),
            checkpoint: u64::MAX,
        },
        Refusal::SegmentChanged {
            segment: SegmentId(1),
        },
        Refusal::SegmentExists {
            segment: SegmentId(1),
        },
        Refusal::SegmentBinlogLimit {
            segment: SegmentId(1),
        },
        Refusal::IndexNotFound {
            collection: collection(),
            name: name(),
        },
        Refusal::ClientUnknown {
            client: ClientId(u128::MAX),
        },
        Refusal::RequestForgotten {
            sequence: 1,
            floor: 2,
        },
        Refusal::ClientAnswersLimit,
        Refusal::ClientLimit,
        Refusal::FeatureLevel { needs: 2, has: 1 },
        Refusal::KvCompacted { floor: 7 },
        Refusal::KvFutureRevision { revision: 7 },
        Refusal::KvKeyNotFound,
        Refusal::KvLeaseNotFound { lease: -7 },
        Refusal::KvLeaseExists { lease: -7 },
        Refusal::KvLeaseLimit,
        Refusal::KvAlarm {
            kind: crate::KvAlarmKind::Corrupt,
        },
    ];
    for kind in NameKind::ALL {
        all.extend(NameRule::ALL.iter().map(|rule| Refusal::InvalidName {
            kind: *kind,
            name: name(),
            rule: *rule,
        }));
    }
    all.extend(SchemaRule::ALL.iter().map(|rule| Refusal::InvalidSchema {
        field: name(),
        rule: *rule,
    }));
    all.extend(IndexRule::ALL.iter().map(|rule| Refusal::InvalidIndex {
        name: name(),
        rule: *rule,
    }));
    all.extend(IndexConflict::ALL.iter().map(|why| Refusal::IndexExists {
        collection: collection(),
        name: name(),
        why: *why,
    }));
    all.extend(KvAuthRule::ALL.iter().map(|rule| Refusal::KvAuth { rule: *rule }));
    all.extend(ShapeRule::ALL.iter().map(|rule| Refusal::shape("p", *rule)));
    all.extend(
        AliasConflict::ALL
            .iter()
            .map(|why| Refusal::CollectionAliasConflict {
                database: database(),
                name: name(),
                why: *why,
            }),
    );
    all.extend(FixedPartition::ALL.iter().map(|why| Refusal::PartitionFixed {
        collection: collection(),
        name: name(),
        why: *why,
    }));
    all
}

#[test]
fn every_outcome_round_trips() {
    let outcomes = replies()
        .into_iter()
        .map(Ok)
        .chain(refusals().into_iter().map(Err));
    for outcome in outcomes {
        assert_eq!(decode(&encode(&outcome)), Some(outcome));
    }
}

#[test]
fn invalid_bytes_do_not_decode() {
    let refusal = |code: i32, rule| {
        let refusal = v1::Refusal {
            code,
            rule,
            ..v1::Refusal::default()
        };
        let answer = v1::Answer {
            outcome: Some(Wire::Refusal(refusal)),
        };
        decode(&answer.encode_to_vec())
    };
    assert_eq!(decode(&[]), None);
    assert_eq!(decode(&[0xff]), None);
    assert_eq!(refusal(0, 0), None);
    assert_eq!(refusal(-1, 0), None);
    assert_eq!(refusal(Code::InvalidName.into(), 901), None);
    assert_eq!(refusal(Code::InvalidParameter.into(), 4), None);
    assert_eq!(refusal(Code::ClientUnknown.into(), 0), None);
}

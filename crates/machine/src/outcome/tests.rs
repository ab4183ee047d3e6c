//! Every outcome survives encoding and decoding, and invalid bytes do not decode.

use std::sync::Arc;

use quorate_coordinator::{
    AliasConflict, CollectionId, CoordinatorRejection, DatabaseId, FixedPartition, IndexConflict, IndexId,
    IndexReply, IndexRule, LeaseId, NameKind, NameRule, PartitionId, QueryReplicaId, QueryReply, RoleStatus,
    SchemaRule, SegmentId, SegmentState, Shard, WorkerId,
};
use quorate_format::v1::RefusalCode as Code;
use quorate_kv::{
    KeyRow, KvAlarmKind, KvAuthRule, KvRangeResult, KvRejection, KvResult, KvResultKind, KvTxnReply,
    KvTxnResult,
};
use quorate_state::{InvalidParameter, ParameterRule, Row, ShapeRule};
use quorate_types::{ClientId, Epoch, LogTime, Revision};

use super::*;
use crate::rejection::Rejection;

fn replies() -> Vec<Reply> {
    let shard = Shard {
        virtual_channel: "q-dml_0_2v0".into(),
        physical_channel: "q-dml_0".into(),
    };
    vec![
        Reply::Coordinator(CoordinatorReply::DatabaseCreated { id: DatabaseId(2) }),
        Reply::Coordinator(CoordinatorReply::DatabaseDropped { existed: true }),
        Reply::Coordinator(CoordinatorReply::DatabaseAltered),
        Reply::Coordinator(CoordinatorReply::CollectionCreated {
            id: CollectionId(3),
            shards: vec![shard],
        }),
        Reply::Coordinator(CoordinatorReply::CollectionDropped { existed: false }),
        Reply::Coordinator(CoordinatorReply::CollectionAltered),
        Reply::Coordinator(CoordinatorReply::CollectionRenamed),
        Reply::Coordinator(CoordinatorReply::PartitionCreated { id: PartitionId(4) }),
        Reply::Coordinator(CoordinatorReply::PartitionDropped { existed: true }),
        Reply::Coordinator(CoordinatorReply::AliasCreated),
        Reply::Coordinator(CoordinatorReply::AliasDropped { existed: true }),
        Reply::Coordinator(CoordinatorReply::AliasAltered),
        Reply::Coordinator(CoordinatorReply::IdsAllocated {
            first: 5,
            count: u64::MAX,
        }),
        Reply::Coordinator(CoordinatorReply::SessionOpened {
            session: LeaseId(6),
            epoch: Epoch(7),
            replaced: None,
        }),
        Reply::Coordinator(CoordinatorReply::SessionOpened {
            session: LeaseId(6),
            epoch: Epoch(7),
            replaced: Some(LeaseId(5)),
        }),
        Reply::Coordinator(CoordinatorReply::SessionClosed),
        Reply::LeasesExpired { count: 2 },
        Reply::ClientRegistered,
        Reply::ClientsEvicted { count: 1 },
        Reply::FeatureLevelRaised { level: 2 },
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::Loaded { replicas: 2 })),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::Released { existed: true })),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::ResourceGroupCreated)),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::ResourceGroupDropped {
            existed: true,
        })),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::NodeTransferred)),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::ReplicasTransferred)),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::BalancePaused {
            paused: true,
        })),
        Reply::Coordinator(CoordinatorReply::Index(IndexReply::Created { id: IndexId(8) })),
        Reply::Coordinator(CoordinatorReply::Index(IndexReply::Altered)),
        Reply::Coordinator(CoordinatorReply::Index(IndexReply::Dropped { existed: true })),
        Reply::Kv(KvReply::Txn(kv_reply())),
        Reply::Kv(KvReply::Compacted { revision: 9 }),
        Reply::Kv(KvReply::LeaseGranted {
            revision: Revision(9),
        }),
        Reply::Kv(KvReply::LeaseRevoked {
            revision: Revision(9),
        }),
        Reply::Kv(KvReply::AuthChanged {
            revision: Revision(9),
        }),
        Reply::Kv(KvReply::AlarmSet { was_active: true }),
        Reply::Coordinator(CoordinatorReply::Role(RoleStatus {
            token: 7,
            holds: true,
            stop_requested: true,
            revoked: true,
        })),
        Reply::Kv(KvReply::PendingMemberChanged {
            node: quorate_types::NodeId(7),
            existed: true,
        }),
        Reply::Coordinator(CoordinatorReply::TimestampsReserved {
            from_ms: 7,
            until_ms: 9,
        }),
    ]
}

/// A reply with each kind of result, and a nested transaction.
fn kv_reply() -> KvTxnReply {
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
    let ranged = KvRangeResult {
        rows: vec![row("a")],
        more: true,
        count: 3,
    };
    KvTxnReply {
        rows_omitted: false,
        revision: Revision(4),
        result: KvTxnResult {
            succeeded: true,
            results: vec![at(KvResultKind::Range(ranged)), at(KvResultKind::Txn(nested))],
        },
    }
}

fn rejections() -> Vec<Rejection> {
    let name = || String::from("n");
    let database = || String::from("d");
    let collection = || String::from("c");
    let mut all = vec![
        Rejection::from(InvalidParameter::new(
            "p",
            ParameterRule::Range {
                min: 1,
                max: u64::MAX,
            },
        )),
        Rejection::from(InvalidParameter::new("p", ParameterRule::TooLong { max: 9 })),
        Rejection::from(InvalidParameter::new("p", ParameterRule::TooMany { max: 9 })),
        Rejection::Coordinator(CoordinatorRejection::DatabaseNotFound { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::DatabaseExists { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::DatabaseNotEmpty { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::DatabaseIsDefault),
        Rejection::Coordinator(CoordinatorRejection::DatabaseLimit),
        Rejection::Coordinator(CoordinatorRejection::CollectionNotFound {
            database: database(),
            name: name(),
        }),
        Rejection::Coordinator(CoordinatorRejection::CollectionIdNotFound { id: CollectionId(9) }),
        Rejection::Coordinator(CoordinatorRejection::CollectionExists {
            database: database(),
            name: name(),
        }),
        Rejection::Coordinator(CoordinatorRejection::CollectionLimit),
        Rejection::Coordinator(CoordinatorRejection::PartitionLimit {
            collection: collection(),
        }),
        Rejection::Coordinator(CoordinatorRejection::CapacityLimit),
        Rejection::Coordinator(CoordinatorRejection::AliasNotFound {
            database: database(),
            name: name(),
        }),
        Rejection::Coordinator(CoordinatorRejection::AliasExists {
            database: database(),
            name: name(),
            collection: collection(),
        }),
        Rejection::Coordinator(CoordinatorRejection::AliasCollectionConflict {
            database: database(),
            name: name(),
        }),
        Rejection::Coordinator(CoordinatorRejection::AliasLimit {
            collection: collection(),
        }),
        Rejection::Coordinator(CoordinatorRejection::SessionNotFound {
            session: LeaseId(1),
            epoch: Epoch(2),
        }),
        Rejection::Coordinator(CoordinatorRejection::SessionFenced {
            session: LeaseId(1),
            epoch: Epoch(2),
        }),
        Rejection::Coordinator(CoordinatorRejection::SessionLimit),
        Rejection::Coordinator(CoordinatorRejection::WorkerNotFound { id: WorkerId(7) }),
        Rejection::Coordinator(CoordinatorRejection::PartitionNotFound {
            collection: collection(),
            name: name(),
        }),
        Rejection::Coordinator(CoordinatorRejection::CollectionNotLoaded {
            collection: collection(),
        }),
        Rejection::Coordinator(CoordinatorRejection::ReplicasTooFew {
            collection: collection(),
            resource_group: name(),
            replicas: 3,
        }),
        Rejection::Coordinator(CoordinatorRejection::ReplicaNotFound {
            collection: collection(),
            id: QueryReplicaId(4),
        }),
        Rejection::Coordinator(CoordinatorRejection::ResourceGroupNotFound { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::ResourceGroupExists { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::ResourceGroupNotEmpty { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::ResourceGroupIsDefault),
        Rejection::Coordinator(CoordinatorRejection::ResourceGroupLimit),
        Rejection::Coordinator(CoordinatorRejection::QueryNodeNotFound { name: name() }),
        Rejection::Coordinator(CoordinatorRejection::TransferredNodeLimit),
        Rejection::Coordinator(CoordinatorRejection::SegmentNotFound {
            collection: CollectionId(1),
            segment: SegmentId(2),
        }),
        Rejection::Coordinator(CoordinatorRejection::ChannelNotFound {
            collection: CollectionId(1),
            shard: 2,
        }),
        Rejection::Coordinator(CoordinatorRejection::ChannelNotHeld {
            collection: CollectionId(1),
            shard: 2,
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentState {
            segment: SegmentId(1),
            is: SegmentState::Growing,
            wanted: SegmentState::Flushed,
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentAssigned {
            segment: SegmentId(1),
            until: LogTime(2),
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentBehind {
            segment: SegmentId(1),
            checkpoint: u64::MAX,
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentChanged {
            segment: SegmentId(1),
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentExists {
            segment: SegmentId(1),
        }),
        Rejection::Coordinator(CoordinatorRejection::SegmentBinlogLimit {
            segment: SegmentId(1),
        }),
        Rejection::Coordinator(CoordinatorRejection::IndexNotFound {
            collection: collection(),
            name: name(),
        }),
        Rejection::ClientUnknown {
            client: ClientId(u128::MAX),
        },
        Rejection::RequestBelowFloor {
            sequence: 1,
            floor: 2,
        },
        Rejection::ClientResultsLimit,
        Rejection::ClientLimit,
        Rejection::FeatureLevel { needs: 2, has: 1 },
        Rejection::Kv(KvRejection::Compacted { floor: 7 }),
        Rejection::Kv(KvRejection::FutureRevision { revision: 7 }),
        Rejection::Kv(KvRejection::KeyNotFound),
        Rejection::Kv(KvRejection::LeaseNotFound { lease: -7 }),
        Rejection::Kv(KvRejection::LeaseExists { lease: -7 }),
        Rejection::Kv(KvRejection::LeaseLimit),
        Rejection::Kv(KvRejection::Alarm {
            kind: KvAlarmKind::Corrupt,
        }),
    ];
    for kind in NameKind::ALL {
        all.extend(NameRule::ALL.iter().map(|rule| {
            Rejection::Coordinator(CoordinatorRejection::InvalidName {
                kind: *kind,
                name: name(),
                rule: *rule,
            })
        }));
    }
    all.extend(SchemaRule::ALL.iter().map(|rule| {
        Rejection::Coordinator(CoordinatorRejection::InvalidSchema {
            field: name(),
            rule: *rule,
        })
    }));
    all.extend(IndexRule::ALL.iter().map(|rule| {
        Rejection::Coordinator(CoordinatorRejection::InvalidIndex {
            name: name(),
            rule: *rule,
        })
    }));
    all.extend(IndexConflict::ALL.iter().map(|why| {
        Rejection::Coordinator(CoordinatorRejection::IndexExists {
            collection: collection(),
            name: name(),
            why: *why,
        })
    }));
    all.extend(
        KvAuthRule::ALL
            .iter()
            .map(|rule| Rejection::Kv(KvRejection::Auth { rule: *rule })),
    );
    all.extend(
        ShapeRule::ALL
            .iter()
            .map(|rule| Rejection::from(InvalidParameter::shape("p", *rule))),
    );
    all.extend(AliasConflict::ALL.iter().map(|why| {
        Rejection::Coordinator(CoordinatorRejection::CollectionAliasConflict {
            database: database(),
            name: name(),
            why: *why,
        })
    }));
    all.extend(FixedPartition::ALL.iter().map(|why| {
        Rejection::Coordinator(CoordinatorRejection::PartitionFixed {
            collection: collection(),
            name: name(),
            why: *why,
        })
    }));
    all
}

#[test]
fn every_outcome_round_trips() {
    let outcomes = replies()
        .into_iter()
        .map(Ok)
        .chain(rejections().into_iter().map(Err));
    for outcome in outcomes {
        assert_eq!(decode_outcome(&encode_outcome(&outcome)), Some(outcome));
    }
}

#[test]
fn invalid_bytes_do_not_decode() {
    let rejection = |code: i32, rule| {
        let rejection = v1::Refusal {
            code,
            rule,
            ..v1::Refusal::default()
        };
        let answer = v1::Answer {
            outcome: Some(StoredOutcome::Refusal(rejection)),
        };
        decode_outcome(&answer.encode_to_vec())
    };
    assert_eq!(decode_outcome(&[]), None);
    assert_eq!(decode_outcome(&[0xff]), None);
    assert_eq!(rejection(0, 0), None);
    assert_eq!(rejection(-1, 0), None);
    assert_eq!(rejection(Code::InvalidName.into(), 901), None);
    assert_eq!(rejection(Code::InvalidParameter.into(), 4), None);
    assert_eq!(rejection(Code::ClientUnknown.into(), 0), None);
}

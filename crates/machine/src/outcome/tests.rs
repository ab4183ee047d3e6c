//! Tests that every outcome round-trips through its stored form (`Answer`, or `Refusal` for a rejection).

use std::sync::Arc;

use quorate_coordinator::{
    AliasConflict, CollectionId, CoordinatorRejection, DatabaseId, IndexConflict, IndexId, IndexReply,
    IndexViolation, LeaseId, NameKind, NameViolation, PartitionId, PartitionProtection, QueryReplicaId,
    QueryReply, RoleStatus, SchemaViolation, SegmentId, SegmentState, Shard, WorkerId,
};
use quorate_format::v1::RefusalCode as Code;
use quorate_kv::{
    KeyRow, KvAlarmKind, KvAuthError, KvRangeResult, KvRejection, KvResult, KvResultKind, KvTxnReply,
    KvTxnResult,
};
use quorate_state::{InvalidParameter, ParameterRule, Row, ValueRule};
use quorate_types::{ClientId, Epoch, LogTime, Revision};

use super::*;
use crate::rejection::Rejection;

macro_rules! vec_into {
    ($($value:expr;)+) => { vec![$($value.into()),+] };
}

fn replies() -> Vec<Reply> {
    let shard = Shard {
        virtual_channel: "q-dml_0_2v0".into(),
        physical_channel: "q-dml_0".into(),
    };
    vec_into! {
        CoordinatorReply::DatabaseCreated { id: DatabaseId(2) };
        CoordinatorReply::DatabaseDropped { existed: true };
        CoordinatorReply::DatabaseAltered;
        CoordinatorReply::CollectionCreated { id: CollectionId(3), shards: vec![shard] };
        CoordinatorReply::CollectionDropped { existed: false };
        CoordinatorReply::CollectionAltered;
        CoordinatorReply::CollectionRenamed;
        CoordinatorReply::PartitionCreated { id: PartitionId(4) };
        CoordinatorReply::PartitionDropped { existed: true };
        CoordinatorReply::AliasCreated;
        CoordinatorReply::AliasDropped { existed: true };
        CoordinatorReply::AliasAltered;
        CoordinatorReply::IdsAllocated { first: 5, count: u64::MAX };
        CoordinatorReply::SessionOpened { session: LeaseId(6), epoch: Epoch(7), replaced: None };
        CoordinatorReply::SessionOpened { session: LeaseId(6), epoch: Epoch(7), replaced: Some(LeaseId(5)) };
        CoordinatorReply::SessionClosed;
        Reply::LeasesExpired { count: 2 };
        Reply::ClientRegistered;
        Reply::ClientsEvicted { count: 1 };
        Reply::FeatureLevelRaised { level: 2 };
        CoordinatorReply::Query(QueryReply::Loaded { replicas: 2 });
        CoordinatorReply::Query(QueryReply::Released { existed: true });
        CoordinatorReply::Query(QueryReply::ResourceGroupCreated);
        CoordinatorReply::Query(QueryReply::ResourceGroupDropped { existed: true });
        CoordinatorReply::Query(QueryReply::NodeTransferred);
        CoordinatorReply::Query(QueryReply::ReplicasTransferred);
        CoordinatorReply::Query(QueryReply::BalancePaused { paused: true });
        CoordinatorReply::Index(IndexReply::Created { id: IndexId(8) });
        CoordinatorReply::Index(IndexReply::Altered);
        CoordinatorReply::Index(IndexReply::Dropped { existed: true });
        KvReply::Txn(kv_reply());
        KvReply::Compacted { revision: 9 };
        KvReply::LeaseGranted { revision: Revision(9) };
        KvReply::LeaseRevoked { revision: Revision(9) };
        KvReply::AuthChanged { revision: Revision(9) };
        KvReply::AlarmSet { was_active: true };
        CoordinatorReply::Role(RoleStatus { token: 7, holds: true, stop_requested: true, revoked: true });
        KvReply::PendingMemberChanged { node: quorate_types::NodeId(7), existed: true };
        CoordinatorReply::TimestampsReserved { from_ms: 7, until_ms: 9 };
    }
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
    let result = |kind| KvResult {
        revision: Revision(4),
        kind,
    };
    let nested = KvTxnResult {
        succeeded: false,
        results: vec![
            result(KvResultKind::Put { before: None }),
            result(KvResultKind::Put {
                before: Some(row("a")),
            }),
            result(KvResultKind::Delete {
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
            results: vec![
                result(KvResultKind::Range(ranged)),
                result(KvResultKind::Txn(nested)),
            ],
        },
    }
}

fn rejections() -> Vec<Rejection> {
    let name = || String::from("n");
    let database = || String::from("d");
    let collection = || String::from("c");
    let mut all: Vec<Rejection> = vec_into! {
        InvalidParameter::new("p", ParameterRule::Range { min: 1, max: u64::MAX });
        InvalidParameter::new("p", ParameterRule::TooLong { max: 9 });
        InvalidParameter::new("p", ParameterRule::TooMany { max: 9 });
        CoordinatorRejection::DatabaseNotFound { name: name() };
        CoordinatorRejection::DatabaseExists { name: name() };
        CoordinatorRejection::DatabaseNotEmpty { name: name() };
        CoordinatorRejection::DatabaseIsDefault;
        CoordinatorRejection::DatabaseLimit;
        CoordinatorRejection::CollectionNotFound { database: database(), name: name() };
        CoordinatorRejection::CollectionIdNotFound { id: CollectionId(9) };
        CoordinatorRejection::CollectionExists { database: database(), name: name() };
        CoordinatorRejection::CollectionLimit;
        CoordinatorRejection::PartitionLimit { collection: collection() };
        CoordinatorRejection::CapacityLimit;
        CoordinatorRejection::AliasNotFound { database: database(), name: name() };
        CoordinatorRejection::AliasExists { database: database(), name: name(), collection: collection() };
        CoordinatorRejection::AliasCollectionConflict { database: database(), name: name() };
        CoordinatorRejection::AliasLimit { collection: collection() };
        CoordinatorRejection::SessionNotFound { session: LeaseId(1), epoch: Epoch(2) };
        CoordinatorRejection::SessionFenced { session: LeaseId(1), epoch: Epoch(2) };
        CoordinatorRejection::SessionLimit;
        CoordinatorRejection::WorkerNotFound { id: WorkerId(7) };
        CoordinatorRejection::PartitionNotFound { collection: collection(), name: name() };
        CoordinatorRejection::CollectionNotLoaded { collection: collection() };
        CoordinatorRejection::ReplicasTooFew { collection: collection(), resource_group: name(), replicas: 3 };
        CoordinatorRejection::ReplicaNotFound { collection: collection(), id: QueryReplicaId(4) };
        CoordinatorRejection::ResourceGroupNotFound { name: name() };
        CoordinatorRejection::ResourceGroupExists { name: name() };
        CoordinatorRejection::ResourceGroupNotEmpty { name: name() };
        CoordinatorRejection::ResourceGroupIsDefault;
        CoordinatorRejection::ResourceGroupLimit;
        CoordinatorRejection::QueryNodeNotFound { name: name() };
        CoordinatorRejection::TransferredNodeLimit;
        CoordinatorRejection::SegmentNotFound { collection: CollectionId(1), segment: SegmentId(2) };
        CoordinatorRejection::ChannelNotFound { collection: CollectionId(1), shard: 2 };
        CoordinatorRejection::ChannelNotAssigned { collection: CollectionId(1), shard: 2 };
        CoordinatorRejection::SegmentState { segment: SegmentId(1), current: SegmentState::Growing, wanted: SegmentState::Flushed };
        CoordinatorRejection::SegmentHasAllocations { segment: SegmentId(1), valid_until: LogTime(2) };
        CoordinatorRejection::SegmentCheckpointStale { segment: SegmentId(1), checkpoint: u64::MAX };
        CoordinatorRejection::SegmentChanged { segment: SegmentId(1) };
        CoordinatorRejection::SegmentExists { segment: SegmentId(1) };
        CoordinatorRejection::SegmentBinlogLimit { segment: SegmentId(1) };
        CoordinatorRejection::IndexNotFound { collection: collection(), name: name() };
        Rejection::ClientUnknown { client: ClientId(u128::MAX) };
        Rejection::SequenceTooOld { sequence: 1, floor: 2 };
        Rejection::ClientResultsLimit;
        Rejection::ClientLimit;
        Rejection::NotOwner { pool: collection(), key: name(), token: 3 };
        Rejection::FeatureLevel { needs: 2, has: 1 };
        KvRejection::Compacted { floor: 7 };
        KvRejection::FutureRevision { revision: 7 };
        KvRejection::KeyNotFound;
        KvRejection::LeaseNotFound { lease: -7 };
        KvRejection::LeaseExists { lease: -7 };
        KvRejection::LeaseLimit;
        KvRejection::Alarm { kind: KvAlarmKind::Corrupt };
    };
    for &kind in NameKind::ALL {
        all.extend(reject_each(NameViolation::ALL, |rule| {
            CoordinatorRejection::InvalidName {
                kind,
                name: name(),
                rule,
            }
        }));
    }
    all.extend(reject_each(SchemaViolation::ALL, |rule| {
        CoordinatorRejection::InvalidSchema { field: name(), rule }
    }));
    all.extend(reject_each(IndexViolation::ALL, |rule| {
        CoordinatorRejection::InvalidIndex { name: name(), rule }
    }));
    all.extend(reject_each(IndexConflict::ALL, |why| {
        CoordinatorRejection::IndexExists {
            collection: collection(),
            name: name(),
            why,
        }
    }));
    all.extend(reject_each(KvAuthError::ALL, |rule| rule));
    all.extend(reject_each(ValueRule::ALL, |rule| {
        InvalidParameter::invalid_value("p", rule)
    }));
    all.extend(reject_each(AliasConflict::ALL, |why| {
        CoordinatorRejection::CollectionAliasConflict {
            database: database(),
            name: name(),
            why,
        }
    }));
    all.extend(reject_each(PartitionProtection::ALL, |why| {
        CoordinatorRejection::PartitionProtected {
            collection: collection(),
            name: name(),
            why,
        }
    }));
    all
}

fn reject_each<C: Copy, R: Into<Rejection>>(codes: &[C], reject: impl Fn(C) -> R) -> Vec<Rejection> {
    codes.iter().map(|code| reject(*code).into()).collect()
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

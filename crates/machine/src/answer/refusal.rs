//! Refusals as answers have them: a code, names and numbers.

use quorate_format::v1::{self, RefusalCode as Code};
use quorate_types::{ClientId, Epoch, LogTime};

use crate::domain::alarm::KvAlarmKind;
use crate::domain::data::SegmentState;
use crate::entry::client_bytes;
use crate::object_id::{CollectionId, LeaseId, QueryReplicaId, SegmentId, WorkerId};
use crate::refusal::{
    AliasConflict, FixedPartition, IndexConflict, IndexRule, KvAuthRule, NameKind, NameRule, ParameterRule,
    Refusal, SchemaRule, ShapeRule,
};

/// A name rule and its kind share a number: the kind is in the hundreds.
const KIND_FACTOR: u32 = 100;
/// Parameter rules with numbers; shape rules come after them.
const RANGE: u32 = 1;
const TOO_LONG: u32 = 2;
const TOO_MANY: u32 = 3;
const SHAPES: u32 = 100;

pub(super) fn refusal_to_wire(refusal: Refusal) -> v1::Refusal {
    let of = |code: Code| v1::Refusal {
        code: code.into(),
        ..v1::Refusal::default()
    };
    let named = |code, name| v1::Refusal { name, ..of(code) };
    let scoped = |code, scope, name| v1::Refusal {
        scope,
        name,
        ..of(code)
    };
    let numbered = |code, number, bound| v1::Refusal {
        number,
        bound,
        ..of(code)
    };
    match refusal {
        Refusal::InvalidName { kind, name, rule } => v1::Refusal {
            rule: kind.number() * KIND_FACTOR + rule.number(),
            ..named(Code::InvalidName, name)
        },
        Refusal::InvalidSchema { field, rule } => v1::Refusal {
            rule: rule.number(),
            ..named(Code::InvalidSchema, field)
        },
        Refusal::InvalidParameter { parameter, rule } => {
            let (rule, number, bound) = match rule {
                ParameterRule::Range { min, max } => (RANGE, min, max),
                ParameterRule::TooLong { max } => (TOO_LONG, 0, max),
                ParameterRule::TooMany { max } => (TOO_MANY, 0, max),
                ParameterRule::Shape(rule) => (SHAPES + rule.number(), 0, 0),
            };
            v1::Refusal {
                name: parameter,
                rule,
                ..numbered(Code::InvalidParameter, number, bound)
            }
        }
        Refusal::DatabaseNotFound { name } => named(Code::DatabaseNotFound, name),
        Refusal::DatabaseExists { name } => named(Code::DatabaseExists, name),
        Refusal::DatabaseNotEmpty { name } => named(Code::DatabaseNotEmpty, name),
        Refusal::DatabaseIsDefault => of(Code::DatabaseIsDefault),
        Refusal::DatabaseLimit => of(Code::DatabaseLimit),
        Refusal::CollectionNotFound { database, name } => scoped(Code::CollectionNotFound, database, name),
        Refusal::CollectionIdNotFound { id } => numbered(Code::CollectionIdNotFound, id.0, 0),
        Refusal::CollectionExists { database, name } => scoped(Code::CollectionExists, database, name),
        Refusal::CollectionLimit => of(Code::CollectionLimit),
        Refusal::CollectionAliasConflict { database, name, why } => v1::Refusal {
            rule: why.number(),
            ..scoped(Code::CollectionAliasConflict, database, name)
        },
        Refusal::PartitionNotFound { collection, name } => scoped(Code::PartitionNotFound, collection, name),
        Refusal::PartitionLimit { collection } => scoped(Code::PartitionLimit, collection, String::new()),
        Refusal::PartitionFixed {
            collection,
            name,
            why,
        } => v1::Refusal {
            rule: why.number(),
            ..scoped(Code::PartitionFixed, collection, name)
        },
        Refusal::CapacityLimit => of(Code::CapacityLimit),
        Refusal::AliasNotFound { database, name } => scoped(Code::AliasNotFound, database, name),
        Refusal::AliasExists {
            database,
            name,
            collection,
        } => v1::Refusal {
            other: collection,
            ..scoped(Code::AliasExists, database, name)
        },
        Refusal::AliasCollectionConflict { database, name } => {
            scoped(Code::AliasCollectionConflict, database, name)
        }
        Refusal::AliasLimit { collection } => scoped(Code::AliasLimit, collection, String::new()),
        Refusal::SessionNotFound { session, epoch } => numbered(Code::SessionNotFound, session.0, epoch.0),
        Refusal::SessionFenced { session, epoch } => numbered(Code::SessionFenced, session.0, epoch.0),
        Refusal::SessionLimit => of(Code::SessionLimit),
        Refusal::ClientUnknown { client } => v1::Refusal {
            client: client_bytes(client),
            ..of(Code::ClientUnknown)
        },
        Refusal::RequestForgotten { sequence, floor } => numbered(Code::RequestForgotten, sequence, floor),
        Refusal::ClientAnswersLimit => of(Code::ClientAnswersLimit),
        Refusal::ClientLimit => of(Code::ClientLimit),
        Refusal::WorkerNotFound { id } => numbered(Code::WorkerNotFound, id.0, 0),
        Refusal::CollectionNotLoaded { collection } => {
            scoped(Code::CollectionNotLoaded, collection, String::new())
        }
        Refusal::ReplicasTooFew {
            collection,
            resource_group,
            replicas,
        } => v1::Refusal {
            number: replicas,
            ..scoped(Code::ReplicasTooFew, collection, resource_group)
        },
        Refusal::ReplicaNotFound { collection, id } => v1::Refusal {
            number: id.0,
            ..scoped(Code::ReplicaNotFound, collection, String::new())
        },
        Refusal::ResourceGroupNotFound { name } => named(Code::ResourceGroupNotFound, name),
        Refusal::ResourceGroupExists { name } => named(Code::ResourceGroupExists, name),
        Refusal::ResourceGroupNotEmpty { name } => named(Code::ResourceGroupNotEmpty, name),
        Refusal::ResourceGroupIsDefault => of(Code::ResourceGroupIsDefault),
        Refusal::ResourceGroupLimit => of(Code::ResourceGroupLimit),
        Refusal::QueryNodeNotFound { name } => named(Code::QueryNodeNotFound, name),
        Refusal::TransferredNodeLimit => of(Code::TransferredNodeLimit),
        Refusal::SegmentNotFound { collection, segment } => {
            numbered(Code::SegmentNotFound, segment.0, collection.0)
        }
        Refusal::ChannelNotFound { collection, shard } => {
            numbered(Code::ChannelNotFound, collection.0, shard.into())
        }
        Refusal::ChannelNotHeld { collection, shard } => {
            numbered(Code::ChannelNotHeld, collection.0, shard.into())
        }
        Refusal::SegmentState { segment, is, wanted } => v1::Refusal {
            rule: is.number(),
            ..numbered(Code::SegmentState, segment.0, wanted.number().into())
        },
        Refusal::SegmentAssigned { segment, until } => numbered(Code::SegmentAssigned, segment.0, until.0),
        Refusal::SegmentBehind { segment, checkpoint } => {
            numbered(Code::SegmentBehind, segment.0, checkpoint)
        }
        Refusal::SegmentChanged { segment } => numbered(Code::SegmentChanged, segment.0, 0),
        Refusal::SegmentExists { segment } => numbered(Code::SegmentExists, segment.0, 0),
        Refusal::SegmentBinlogLimit { segment } => numbered(Code::SegmentBinlogLimit, segment.0, 0),
        Refusal::InvalidIndex { name, rule } => v1::Refusal {
            rule: rule.number(),
            ..named(Code::InvalidIndex, name)
        },
        Refusal::IndexNotFound { collection, name } => scoped(Code::IndexNotFound, collection, name),
        Refusal::IndexExists {
            collection,
            name,
            why,
        } => v1::Refusal {
            rule: why.number(),
            ..scoped(Code::IndexExists, collection, name)
        },
        Refusal::FeatureLevel { needs, has } => numbered(Code::FeatureLevel, needs.into(), has.into()),
        Refusal::KvCompacted { floor } => numbered(Code::KvCompacted, 0, floor),
        Refusal::KvFutureRevision { revision } => numbered(Code::KvFutureRevision, revision, 0),
        Refusal::KvKeyNotFound => of(Code::KvKeyNotFound),
        Refusal::KvLeaseNotFound { lease } => numbered(Code::KvLeaseNotFound, lease.cast_unsigned(), 0),
        Refusal::KvLeaseExists { lease } => numbered(Code::KvLeaseExists, lease.cast_unsigned(), 0),
        Refusal::KvLeaseLimit => of(Code::KvLeaseLimit),
        Refusal::KvAlarm { kind } => v1::Refusal {
            rule: kind.number(),
            ..of(Code::KvAlarm)
        },
        Refusal::KvAuth { rule } => v1::Refusal {
            rule: rule.number(),
            ..of(Code::KvAuth)
        },
    }
}

pub(super) fn refusal_from_wire(wire: v1::Refusal) -> Option<Refusal> {
    let code = wire.code();
    let v1::Refusal {
        name,
        scope,
        other,
        rule,
        number,
        bound,
        client,
        ..
    } = wire;
    Some(match code {
        Code::Unspecified => return None,
        Code::InvalidName => Refusal::InvalidName {
            kind: NameKind::from_number(rule / KIND_FACTOR)?,
            name,
            rule: NameRule::from_number(rule % KIND_FACTOR)?,
        },
        Code::InvalidSchema => Refusal::InvalidSchema {
            field: name,
            rule: SchemaRule::from_number(rule)?,
        },
        Code::InvalidParameter => Refusal::InvalidParameter {
            parameter: name,
            rule: match rule {
                RANGE => ParameterRule::Range {
                    min: number,
                    max: bound,
                },
                TOO_LONG => ParameterRule::TooLong { max: bound },
                TOO_MANY => ParameterRule::TooMany { max: bound },
                shape => ParameterRule::Shape(ShapeRule::from_number(shape.checked_sub(SHAPES)?)?),
            },
        },
        Code::DatabaseNotFound => Refusal::DatabaseNotFound { name },
        Code::DatabaseExists => Refusal::DatabaseExists { name },
        Code::DatabaseNotEmpty => Refusal::DatabaseNotEmpty { name },
        Code::DatabaseIsDefault => Refusal::DatabaseIsDefault,
        Code::DatabaseLimit => Refusal::DatabaseLimit,
        Code::CollectionNotFound => Refusal::CollectionNotFound {
            database: scope,
            name,
        },
        Code::CollectionIdNotFound => Refusal::CollectionIdNotFound {
            id: CollectionId(number),
        },
        Code::CollectionExists => Refusal::CollectionExists {
            database: scope,
            name,
        },
        Code::CollectionLimit => Refusal::CollectionLimit,
        Code::CollectionAliasConflict => Refusal::CollectionAliasConflict {
            database: scope,
            name,
            why: AliasConflict::from_number(rule)?,
        },
        Code::PartitionNotFound => Refusal::PartitionNotFound {
            collection: scope,
            name,
        },
        Code::PartitionLimit => Refusal::PartitionLimit { collection: scope },
        Code::PartitionFixed => Refusal::PartitionFixed {
            collection: scope,
            name,
            why: FixedPartition::from_number(rule)?,
        },
        Code::CapacityLimit => Refusal::CapacityLimit,
        Code::AliasNotFound => Refusal::AliasNotFound {
            database: scope,
            name,
        },
        Code::AliasExists => Refusal::AliasExists {
            database: scope,
            name,
            collection: other,
        },
        Code::AliasCollectionConflict => Refusal::AliasCollectionConflict {
            database: scope,
            name,
        },
        Code::AliasLimit => Refusal::AliasLimit { collection: scope },
        Code::SessionNotFound => Refusal::SessionNotFound {
            session: LeaseId(number),
            epoch: Epoch(bound),
        },
        Code::SessionFenced => Refusal::SessionFenced {
            session: LeaseId(number),
            epoch: Epoch(bound),
        },
        Code::SessionLimit => Refusal::SessionLimit,
        Code::ClientUnknown => Refusal::ClientUnknown {
            client: ClientId::from_bytes(&client)?,
        },
        Code::RequestForgotten => Refusal::RequestForgotten {
            sequence: number,
            floor: bound,
        },
        Code::ClientAnswersLimit => Refusal::ClientAnswersLimit,
        Code::ClientLimit => Refusal::ClientLimit,
        Code::WorkerNotFound => Refusal::WorkerNotFound { id: WorkerId(number) },
        Code::CollectionNotLoaded => Refusal::CollectionNotLoaded { collection: scope },
        Code::ReplicasTooFew => Refusal::ReplicasTooFew {
            collection: scope,
            resource_group: name,
            replicas: number,
        },
        Code::ReplicaNotFound => Refusal::ReplicaNotFound {
            collection: scope,
            id: QueryReplicaId(number),
        },
        Code::ResourceGroupNotFound => Refusal::ResourceGroupNotFound { name },
        Code::ResourceGroupExists => Refusal::ResourceGroupExists { name },
        Code::ResourceGroupNotEmpty => Refusal::ResourceGroupNotEmpty { name },
        Code::ResourceGroupIsDefault => Refusal::ResourceGroupIsDefault,
        Code::ResourceGroupLimit => Refusal::ResourceGroupLimit,
        Code::QueryNodeNotFound => Refusal::QueryNodeNotFound { name },
        Code::TransferredNodeLimit => Refusal::TransferredNodeLimit,
        Code::InvalidIndex => Refusal::InvalidIndex {
            name,
            rule: IndexRule::from_number(rule)?,
        },
        Code::IndexNotFound => Refusal::IndexNotFound {
            collection: scope,
            name,
        },
        Code::IndexExists => Refusal::IndexExists {
            collection: scope,
            name,
            why: IndexConflict::from_number(rule)?,
        },
        Code::FeatureLevel => Refusal::FeatureLevel {
            needs: u32::try_from(number).ok()?,
            has: u32::try_from(bound).ok()?,
        },
        Code::SegmentNotFound => Refusal::SegmentNotFound {
            collection: CollectionId(bound),
            segment: SegmentId(number),
        },
        Code::ChannelNotFound => Refusal::ChannelNotFound {
            collection: CollectionId(number),
            shard: u32::try_from(bound).ok()?,
        },
        Code::ChannelNotHeld => Refusal::ChannelNotHeld {
            collection: CollectionId(number),
            shard: u32::try_from(bound).ok()?,
        },
        Code::SegmentState => Refusal::SegmentState {
            segment: SegmentId(number),
            is: SegmentState::from_number(rule)?,
            wanted: SegmentState::from_number(u32::try_from(bound).ok()?)?,
        },
        Code::SegmentAssigned => Refusal::SegmentAssigned {
            segment: SegmentId(number),
            until: LogTime(bound),
        },
        Code::SegmentBehind => Refusal::SegmentBehind {
            segment: SegmentId(number),
            checkpoint: bound,
        },
        Code::SegmentChanged => Refusal::SegmentChanged {
            segment: SegmentId(number),
        },
        Code::SegmentExists => Refusal::SegmentExists {
            segment: SegmentId(number),
        },
        Code::SegmentBinlogLimit => Refusal::SegmentBinlogLimit {
            segment: SegmentId(number),
        },
        Code::KvCompacted => Refusal::KvCompacted { floor: bound },
        Code::KvFutureRevision => Refusal::KvFutureRevision { revision: number },
        Code::KvKeyNotFound => Refusal::KvKeyNotFound,
        Code::KvLeaseNotFound => Refusal::KvLeaseNotFound {
            lease: number.cast_signed(),
        },
        Code::KvLeaseExists => Refusal::KvLeaseExists {
            lease: number.cast_signed(),
        },
        Code::KvLeaseLimit => Refusal::KvLeaseLimit,
        Code::KvAlarm => Refusal::KvAlarm {
            kind: KvAlarmKind::from_number(rule)?,
        },
        Code::KvAuth => Refusal::KvAuth {
            rule: KvAuthRule::from_number(rule)?,
        },
    })
}

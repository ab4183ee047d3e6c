//! The stored form of rejections: a code, and a few names and numbers.

use quorate_format::v1::{self, RefusalCode as Code};

use crate::domain::data::SegmentState;
use crate::refusal::{NameKind, NameRule, ParameterRule, Refusal, ShapeRule};
use crate::stored::{Stored, stored_with};

/// The kind of a name and the rule that it breaks share one number, with the kind in the hundreds.
const KIND_FACTOR: u32 = 100;
/// The codes of the parameter rules that have bounds. Shape rules start at `SHAPES`.
const RANGE: u32 = 1;
const TOO_LONG: u32 = 2;
const TOO_MANY: u32 = 3;
const SHAPES: u32 = 100;

/// One line for each rejection, whose code has the same name: `Variant { field: stored_field }`.
macro_rules! refusals {
    ($($variant:ident { $($field:ident: $stored:ident),* })+) => {
        pub(super) fn refusal_to_wire(refusal: &Refusal) -> v1::Refusal {
            match refusal {
                Refusal::InvalidName { kind, name, rule } => v1::Refusal {
                    code: Code::InvalidName.into(),
                    name: name.clone(),
                    rule: kind.number() * KIND_FACTOR + rule.number(),
                    ..v1::Refusal::default()
                },
                Refusal::InvalidParameter { parameter, rule } => invalid_parameter_to_wire(parameter, rule),
                $(Refusal::$variant { $($field),* } => v1::Refusal {
                    code: Code::$variant.into(),
                    $($stored: Stored::to_stored($field),)*
                    ..v1::Refusal::default()
                },)+
            }
        }

        pub(super) fn refusal_from_wire(wire: v1::Refusal) -> Option<Refusal> {
            Some(match wire.code() {
                Code::Unspecified => return None,
                Code::InvalidName => Refusal::InvalidName {
                    kind: NameKind::from_number(wire.rule / KIND_FACTOR)?,
                    name: wire.name,
                    rule: NameRule::from_number(wire.rule % KIND_FACTOR)?,
                },
                Code::InvalidParameter => invalid_parameter_from_wire(wire)?,
                $(Code::$variant => Refusal::$variant { $($field: Stored::from_stored(wire.$stored).ok()?),* },)+
            })
        }
    };
}

refusals! {
    InvalidSchema { field: name, rule: rule }
    DatabaseNotFound { name: name }
    DatabaseExists { name: name }
    DatabaseNotEmpty { name: name }
    DatabaseIsDefault {}
    DatabaseLimit {}
    CollectionNotFound { database: scope, name: name }
    CollectionIdNotFound { id: number }
    CollectionExists { database: scope, name: name }
    CollectionLimit {}
    CollectionAliasConflict { database: scope, name: name, why: rule }
    PartitionNotFound { collection: scope, name: name }
    PartitionLimit { collection: scope }
    PartitionFixed { collection: scope, name: name, why: rule }
    CapacityLimit {}
    AliasNotFound { database: scope, name: name }
    AliasExists { database: scope, name: name, collection: other }
    AliasCollectionConflict { database: scope, name: name }
    AliasLimit { collection: scope }
    SessionNotFound { session: number, epoch: bound }
    SessionFenced { session: number, epoch: bound }
    SessionLimit {}
    ClientUnknown { client: client }
    RequestForgotten { sequence: number, floor: bound }
    ClientAnswersLimit {}
    ClientLimit {}
    WorkerNotFound { id: number }
    CollectionNotLoaded { collection: scope }
    ReplicasTooFew { collection: scope, resource_group: name, replicas: number }
    ReplicaNotFound { collection: scope, id: number }
    ResourceGroupNotFound { name: name }
    ResourceGroupExists { name: name }
    ResourceGroupNotEmpty { name: name }
    ResourceGroupIsDefault {}
    ResourceGroupLimit {}
    QueryNodeNotFound { name: name }
    TransferredNodeLimit {}
    InvalidIndex { name: name, rule: rule }
    IndexNotFound { collection: scope, name: name }
    IndexExists { collection: scope, name: name, why: rule }
    FeatureLevel { needs: number, has: bound }
    SegmentNotFound { collection: bound, segment: number }
    ChannelNotFound { collection: number, shard: bound }
    ChannelNotHeld { collection: number, shard: bound }
    SegmentState { segment: number, is: rule, wanted: bound }
    SegmentAssigned { segment: number, until: bound }
    SegmentBehind { segment: number, checkpoint: bound }
    SegmentChanged { segment: number }
    SegmentExists { segment: number }
    SegmentBinlogLimit { segment: number }
    KvCompacted { floor: bound }
    KvFutureRevision { revision: number }
    KvKeyNotFound {}
    KvLeaseNotFound { lease: number }
    KvLeaseExists { lease: number }
    KvLeaseLimit {}
    KvAlarm { kind: rule }
    KvAuth { rule: rule }
}

stored_with! {
    SegmentState => u64, "a segment state",
        |state| state.number().into(),
        |stored| SegmentState::from_number(u32::try_from(stored).ok()?);
}

fn invalid_parameter_to_wire(parameter: &str, rule: &ParameterRule) -> v1::Refusal {
    let (rule, number, bound) = match *rule {
        ParameterRule::Range { min, max } => (RANGE, min, max),
        ParameterRule::TooLong { max } => (TOO_LONG, 0, max),
        ParameterRule::TooMany { max } => (TOO_MANY, 0, max),
        ParameterRule::Shape(rule) => (SHAPES + rule.number(), 0, 0),
    };
    v1::Refusal {
        code: Code::InvalidParameter.into(),
        name: parameter.to_owned(),
        rule,
        number,
        bound,
        ..v1::Refusal::default()
    }
}

fn invalid_parameter_from_wire(wire: v1::Refusal) -> Option<Refusal> {
    let (min, max) = (wire.number, wire.bound);
    let rule = match wire.rule {
        RANGE => ParameterRule::Range { min, max },
        TOO_LONG => ParameterRule::TooLong { max },
        TOO_MANY => ParameterRule::TooMany { max },
        shape => ParameterRule::Shape(ShapeRule::from_number(shape.checked_sub(SHAPES)?)?),
    };
    let parameter = wire.name;
    Some(Refusal::InvalidParameter { parameter, rule })
}

//! Converts a `Rejection` to and from its stored protobuf form, `v1::Refusal`, which has a code and generic
//! fields that all codes share: the strings `name`, `scope`, `other`, and the integers `number`, `bound`,
//! `rule`.

use quorate_coordinator::{CoordinatorRejection, NameKind, NameViolation};
use quorate_format::v1::{self, RefusalCode as Code};
use quorate_kv::KvRejection;
use quorate_state::stored::Stored;
use quorate_state::{InvalidParameter, ParameterRule, ValueRule};

use crate::rejection::Rejection;

/// `InvalidName` stores `kind * 100 + rule` in `Refusal::rule`.
const KIND_FACTOR: u32 = 100;
/// `InvalidParameter` stores one of these three in `Refusal::rule`, or else `OTHER_BASE` plus a rule number.
const RANGE: u32 = 1;
const TOO_LONG: u32 = 2;
const TOO_MANY: u32 = 3;
const OTHER_BASE: u32 = 100;

/// Generates both conversions from lines of `Variant { field: stored_field }`, followed by `= Code` if the
/// stored code keeps an older name. A block `[Kv] KvRejection` lists the variants that `Rejection::Kv` wraps;
/// `[]` means `Rejection` itself.
macro_rules! rejections {
    ($($outer:tt $enum:ident { $($variant:ident { $($field:ident: $stored:ident),* } $(= $code:ident)?)+ })+) => {
        pub(super) fn to_stored(rejection: &Rejection) -> v1::Refusal {
            match rejection {
                Rejection::Coordinator(CoordinatorRejection::InvalidName { kind, name, rule }) => v1::Refusal {
                    code: Code::InvalidName.into(),
                    name: name.clone(),
                    rule: kind.number() * KIND_FACTOR + rule.number(),
                    ..v1::Refusal::default()
                },
                Rejection::InvalidParameter(invalid)
                | Rejection::Kv(KvRejection::InvalidParameter(invalid))
                | Rejection::Coordinator(CoordinatorRejection::InvalidParameter(invalid)) => {
                    invalid_parameter_to_stored(&invalid.parameter, &invalid.rule)
                }
                $($(rejections!(@in $outer $enum::$variant { $($field),* }) => v1::Refusal {
                    code: rejections!(@code $($code)? $variant).into(),
                    $($stored: Stored::to_stored($field),)*
                    ..v1::Refusal::default()
                },)+)+
            }
        }

        pub(super) fn from_stored(stored: v1::Refusal) -> Option<Rejection> {
            Some(match stored.code() {
                Code::Unspecified => return None,
                Code::InvalidName => Rejection::Coordinator(CoordinatorRejection::InvalidName {
                    kind: NameKind::from_number(stored.rule / KIND_FACTOR)?,
                    name: stored.name,
                    rule: NameViolation::from_number(stored.rule % KIND_FACTOR)?,
                }),
                Code::InvalidParameter => invalid_parameter_from_stored(stored)?,
                $($(rejections!(@code $($code)? $variant) => {
                    Rejection::from($enum::$variant { $($field: Stored::from_stored(stored.$stored).ok()?),* })
                })+)+
            })
        }
    };
    (@in [] $pattern:pat) => { $pattern };
    (@in [$outer:ident] $pattern:pat) => { Rejection::$outer($pattern) };
    (@code $code:ident $($variant:ident)?) => { Code::$code };
}

rejections! {
    [] Rejection {
        ClientUnknown { client: client }
        // The client has acknowledged all results below the sequence number `floor`.
        SequenceTooOld { sequence: number, floor: bound } = RequestForgotten
        ClientResultsLimit {} = ClientAnswersLimit
        ClientLimit {}
        FeatureLevel { needs: number, has: bound }
        NotOwner { pool: scope, key: name, token: number }
    }
    [Kv] KvRejection {
        Compacted { floor: bound } = KvCompacted // `floor` is the compact revision.
        FutureRevision { revision: number } = KvFutureRevision
        KeyNotFound {} = KvKeyNotFound
        LeaseNotFound { lease: number } = KvLeaseNotFound
        LeaseExists { lease: number } = KvLeaseExists
        LeaseLimit {} = KvLeaseLimit
        Alarm { kind: rule } = KvAlarm
        Auth { error: rule } = KvAuth
    }
    [Coordinator] CoordinatorRejection {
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
        PartitionProtected { collection: scope, name: name, why: rule } = PartitionFixed
        CapacityLimit {}
        AliasNotFound { database: scope, name: name }
        AliasExists { database: scope, name: name, collection: other }
        AliasCollectionConflict { database: scope, name: name }
        AliasLimit { collection: scope }
        SessionNotFound { session: number, epoch: bound }
        SessionFenced { session: number, epoch: bound }
        SessionLimit {}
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
        SegmentNotFound { collection: bound, segment: number }
        ChannelNotFound { collection: number, shard: bound }
        ChannelNotAssigned { collection: number, shard: bound } = ChannelNotHeld
        SegmentState { segment: number, current: rule, wanted: bound }
        SegmentHasAllocations { segment: number, valid_until: bound } = SegmentAssigned
        SegmentCheckpointStale { segment: number, checkpoint: bound } = SegmentBehind
        SegmentChanged { segment: number }
        SegmentExists { segment: number }
        SegmentBinlogLimit { segment: number }
    }
}

fn invalid_parameter_to_stored(parameter: &str, rule: &ParameterRule) -> v1::Refusal {
    let (rule, number, bound) = match *rule {
        ParameterRule::Range { min, max } => (RANGE, min, max),
        ParameterRule::TooLong { max } => (TOO_LONG, 0, max),
        ParameterRule::TooMany { max } => (TOO_MANY, 0, max),
        ParameterRule::Value(rule) => (OTHER_BASE + rule.number(), 0, 0),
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

fn invalid_parameter_from_stored(stored: v1::Refusal) -> Option<Rejection> {
    let (min, max) = (stored.number, stored.bound);
    let rule = match stored.rule {
        RANGE => ParameterRule::Range { min, max },
        TOO_LONG => ParameterRule::TooLong { max },
        TOO_MANY => ParameterRule::TooMany { max },
        code => ParameterRule::Value(ValueRule::from_number(code.checked_sub(OTHER_BASE)?)?),
    };
    let parameter = stored.name;
    Some(InvalidParameter { parameter, rule }.into())
}

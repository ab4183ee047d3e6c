//! Tests the mapping of errors to gRPC statuses. The protobuf API calls a rejection `Refused`.

use quorate_api::decode_detail;
use quorate_coordinator::{
    AliasConflict, CollectionId, IndexConflict, IndexViolation, LeaseId, NameKind, NameViolation,
    PartitionProtection, QueryReplicaId, SchemaViolation, SegmentId, SegmentState,
};
use quorate_replica::Leader;
use quorate_state::{InvalidParameter, ParameterRule};
use quorate_types::{ClientId, Epoch, LogTime, NodeId};
use tonic::body::Body;

use super::*;

fn leader() -> Leader {
    Leader {
        node: NodeId(2),
        client_address: "b:2379".to_owned(),
    }
}

fn led_by(leader: Option<Leader>, is_me: bool) -> Leadership {
    Leadership {
        term: Term(7),
        leader,
        is_me,
        serving: is_me,
    }
}

fn trailer<'a>(status: &'a Status, name: &str) -> Option<&'a str> {
    status.metadata().get(name)?.to_str().ok()
}

/// Lists each rejection with its reason, grouped by gRPC code.
macro_rules! cases {
    ($($code:path => { $($rejection:expr => $reason:ident,)+ })+) => {
        [$($(($rejection, v1::Reason::$reason, $code),)+)+]
    };
}

#[test]
fn every_rejection_maps_to_its_reason_grpc_code_and_milvus_code() {
    let n = || "n".to_owned(); // A placeholder name.
    let (session, epoch) = (LeaseId(1), Epoch(2));
    let segment = SegmentId(3);
    let cases = cases! {
        Code::NotFound => {
            Rejection::Coordinator(CoordinatorRejection::PartitionNotFound { collection: n(), name: n() }) => PartitionNotFound,
            Rejection::Coordinator(CoordinatorRejection::ReplicaNotFound { collection: n(), id: QueryReplicaId(1) }) => ReplicaNotFound,
            Rejection::Coordinator(CoordinatorRejection::ResourceGroupNotFound { name: n() }) => ResourceGroupNotFound,
            Rejection::Coordinator(CoordinatorRejection::QueryNodeNotFound { name: n() }) => QueryNodeNotFound,
            Rejection::Coordinator(CoordinatorRejection::DatabaseNotFound { name: n() }) => DatabaseNotFound,
            Rejection::Coordinator(CoordinatorRejection::CollectionNotFound { database: n(), name: n() }) => CollectionNotFound,
            Rejection::Coordinator(CoordinatorRejection::CollectionIdNotFound { id: CollectionId(1) }) => CollectionNotFound,
            Rejection::Coordinator(CoordinatorRejection::AliasNotFound { database: n(), name: n() }) => AliasNotFound,
            Rejection::Coordinator(CoordinatorRejection::SessionNotFound { session, epoch }) => SessionNotFound,
            Rejection::Coordinator(CoordinatorRejection::SegmentNotFound { collection: CollectionId(1), segment }) => SegmentNotFound,
            Rejection::Coordinator(CoordinatorRejection::ChannelNotFound { collection: CollectionId(1), shard: 2 }) => ChannelNotFound,
            Rejection::Coordinator(CoordinatorRejection::IndexNotFound { collection: n(), name: n() }) => IndexNotFound,
        }
        Code::FailedPrecondition => {
            Rejection::Coordinator(CoordinatorRejection::CollectionNotLoaded { collection: n() }) => CollectionNotLoaded,
            Rejection::Coordinator(CoordinatorRejection::ReplicasTooFew { collection: n(), resource_group: n(), replicas: 1 }) => ReplicasTooFew,
            Rejection::Coordinator(CoordinatorRejection::ResourceGroupNotEmpty { name: n() }) => ResourceGroupNotEmpty,
            Rejection::Coordinator(CoordinatorRejection::ResourceGroupIsDefault) => ResourceGroupIsDefault,
            Rejection::Coordinator(CoordinatorRejection::DatabaseNotEmpty { name: n() }) => DatabaseNotEmpty,
            Rejection::Coordinator(CoordinatorRejection::DatabaseIsDefault) => DatabaseIsDefault,
            Rejection::Coordinator(CoordinatorRejection::CollectionAliasConflict { database: n(), name: n(), why: AliasConflict::IsAlias }) =>
                CollectionAliasConflict,
            // The default partition cannot be dropped.
            Rejection::Coordinator(CoordinatorRejection::PartitionProtected { collection: n(), name: n(), why: PartitionProtection::Default }) =>
                PartitionFixed,
            Rejection::Coordinator(CoordinatorRejection::AliasCollectionConflict { database: n(), name: n() }) => AliasCollectionConflict,
            Rejection::Coordinator(CoordinatorRejection::SegmentState { segment, current: SegmentState::Growing, wanted: SegmentState::Flushed }) =>
                SegmentState,
            Rejection::Coordinator(CoordinatorRejection::SegmentHasAllocations { segment, valid_until: LogTime(2) }) => SegmentAssigned,
            // The rows to save are not newer than the segment's checkpoint.
            Rejection::Coordinator(CoordinatorRejection::SegmentCheckpointStale { segment, checkpoint: 2 }) => SegmentBehind,
            Rejection::FeatureLevel { needs: 2, has: 1 } => FeatureLevel,
        }
        Code::AlreadyExists => {
            Rejection::Coordinator(CoordinatorRejection::ResourceGroupExists { name: n() }) => ResourceGroupExists,
            Rejection::Coordinator(CoordinatorRejection::DatabaseExists { name: n() }) => DatabaseExists,
            Rejection::Coordinator(CoordinatorRejection::CollectionExists { database: n(), name: n() }) => CollectionExists,
            Rejection::Coordinator(CoordinatorRejection::AliasExists { database: n(), name: n(), collection: n() }) => AliasExists,
            Rejection::Coordinator(CoordinatorRejection::SegmentExists { segment }) => SegmentExists,
            Rejection::Coordinator(CoordinatorRejection::IndexExists { collection: n(), name: n(), why: IndexConflict::NameTaken }) => IndexExists,
        }
        Code::ResourceExhausted => {
            Rejection::Coordinator(CoordinatorRejection::ResourceGroupLimit) => ResourceGroupLimit,
            Rejection::Coordinator(CoordinatorRejection::TransferredNodeLimit) => TransferredNodeLimit,
            Rejection::Coordinator(CoordinatorRejection::DatabaseLimit) => DatabaseLimit,
            Rejection::Coordinator(CoordinatorRejection::CollectionLimit) => CollectionLimit,
            Rejection::Coordinator(CoordinatorRejection::PartitionLimit { collection: n() }) => PartitionLimit,
            Rejection::Coordinator(CoordinatorRejection::CapacityLimit) => PartitionLimit,
            Rejection::Coordinator(CoordinatorRejection::AliasLimit { collection: n() }) => AliasLimit,
            Rejection::Coordinator(CoordinatorRejection::SessionLimit) => SessionLimit,
            Rejection::ClientResultsLimit => ClientAnswersLimit, // Too many cached results.
            Rejection::ClientLimit => ClientLimit,
            Rejection::Coordinator(CoordinatorRejection::SegmentBinlogLimit { segment }) => SegmentBinlogLimit,
        }
        Code::InvalidArgument => {
            Rejection::Coordinator(CoordinatorRejection::InvalidName { kind: NameKind::Alias, name: n(), rule: NameViolation::Empty }) => InvalidName,
            Rejection::Coordinator(CoordinatorRejection::InvalidSchema { field: n(), rule: SchemaViolation::NoVector }) => InvalidSchema,
            Rejection::InvalidParameter(InvalidParameter { parameter: n(), rule: ParameterRule::TooMany { max: 1 } }) =>
                InvalidParameter,
            Rejection::Coordinator(CoordinatorRejection::InvalidIndex { name: n(), rule: IndexViolation::NoField }) => InvalidIndex,
        }
        Code::Aborted => {
            Rejection::Coordinator(CoordinatorRejection::SessionFenced { session, epoch }) => SessionFenced,
            Rejection::ClientUnknown { client: ClientId(1) } => ClientUnknown,
            // A retry of a request whose cached result was discarded; `floor` is the lowest sequence kept.
            Rejection::SequenceTooOld { sequence: 1, floor: 2 } => RequestForgotten,
            Rejection::Coordinator(CoordinatorRejection::ChannelNotAssigned { collection: CollectionId(1), shard: 2 }) => ChannelNotHeld,
            Rejection::Coordinator(CoordinatorRejection::SegmentChanged { segment }) => SegmentChanged,
        }
    };
    for (rejection, reason, code) in cases {
        let status = rejected(rejection.clone());
        assert_eq!(
            (status.code(), status.message()),
            (code, rejection.to_string().as_str())
        );
        let milvus_code = rejection.milvus_code();
        let want = Kind::Refused(v1::Refused {
            reason: reason.into(),
            milvus_code,
        });
        assert_eq!(decode_detail(&status).expect("readable"), Some(want));
        let short = reason.as_str_name().strip_prefix("REASON_");
        assert_eq!(trailer(&status, "quorate-reason"), short);
        assert_eq!(trailer(&status, "quorate-outcome"), Some("not-executed"));
    }
}

#[test]
fn unavailable_reports_the_outcome_and_the_leader() {
    let unknown_leader = Unavailable::NotLeader {
        term: Term(7),
        leader: None,
    };
    let other_leader = Unavailable::NotLeader {
        term: Term(7),
        leader: Some(leader()),
    };
    let cases = [
        (
            other_leader,
            Code::FailedPrecondition,
            "not-executed",
            Some("b:2379"),
        ),
        (unknown_leader, Code::Unavailable, "not-executed", None),
        (Unavailable::OutcomeUnknown, Code::Unavailable, "unknown", None),
        (
            Unavailable::Overloaded { what: "reads" },
            Code::ResourceExhausted,
            "not-executed",
            None,
        ),
        (
            Unavailable::TooLarge { bytes: 9 },
            Code::InvalidArgument,
            "not-executed",
            None,
        ),
        (Unavailable::TimedOut, Code::Unavailable, "not-executed", None),
        (Unavailable::Stopped, Code::Unavailable, "not-executed", None),
    ];
    for (case, code, outcome, address) in cases {
        let status = unavailable(case.clone());
        assert_eq!(status.code(), code, "{case:?}");
        assert_eq!(trailer(&status, "quorate-outcome"), Some(outcome), "{case:?}");
        assert_eq!(trailer(&status, "quorate-leader-address"), address, "{case:?}");
        assert!(decode_detail(&status).expect("readable").is_some(), "{case:?}");
    }
}

#[test]
fn redirect_only_when_another_replica_leads() {
    assert!(redirect(&led_by(None, false)).is_none());
    assert!(redirect(&led_by(Some(leader()), true)).is_none());
    let status = redirect(&led_by(Some(leader()), false)).expect("a redirect");
    assert_eq!(status.code(), Code::FailedPrecondition);
    let trailers = ["id", "address", "term"].map(|name| trailer(&status, &format!("quorate-leader-{name}")));
    assert_eq!(trailers, [Some("2"), Some("b:2379"), Some("7")]);
    assert_eq!(stopping(&led_by(None, false)).code(), Code::Unavailable);
}

#[test]
fn transfer_errors_map_to_codes_and_outcomes() {
    let no_leader = Leadership::default();
    let cases = [
        (TransferError::NotLeader, Code::Unavailable, "not-executed"),
        (
            TransferError::NotVoter(NodeId(9)),
            Code::InvalidArgument,
            "not-executed",
        ),
        (
            TransferError::NoOtherVoter,
            Code::FailedPrecondition,
            "not-executed",
        ),
        (TransferError::TimedOut, Code::Unavailable, "unknown"),
        (TransferError::Busy, Code::ResourceExhausted, "not-executed"),
        (TransferError::Stopped, Code::Unavailable, "not-executed"),
    ];
    for (error, code, outcome) in cases {
        let status = transfer_error(error, &no_leader);
        assert_eq!(
            (status.code(), trailer(&status, "quorate-outcome")),
            (code, Some(outcome)),
            "{error:?}"
        );
    }
}

#[test]
fn member_errors_map_to_codes_outcomes_and_reasons() {
    let no_leader = Leadership::default();
    let failed = |reason| (Code::FailedPrecondition, "not-executed", Some(reason));
    let name = || quorate_types::MemberName::new("c").expect("a good name");
    let cases = [
        (MemberError::NotLeader, (Code::Unavailable, "not-executed", None)),
        (MemberError::Stopped, (Code::Unavailable, "not-executed", None)),
        (MemberError::Busy, (Code::ResourceExhausted, "not-executed", None)),
        (MemberError::OutcomeUnknown, (Code::Unavailable, "unknown", None)),
        (
            MemberError::NotMember(NodeId(9)),
            (Code::NotFound, "not-executed", Some("MEMBER_NOT_FOUND")),
        ),
        (
            MemberError::Behind {
                node: NodeId(9),
                why: "it is not connected".to_owned(),
            },
            failed("MEMBER_BEHIND"),
        ),
        (MemberError::Even { voters: 4 }, failed("EVEN_VOTERS")), // An even number of voters.
        (
            MemberError::QuorumAtRisk {
                whose: "future", // The voter set after the change.
                voters: 3,
                reachable: 1,
                needed: 2,
            },
            failed("QUORUM_AT_RISK"),
        ),
        (MemberError::LastVoter, failed("QUORUM_AT_RISK")),
        (
            MemberError::RunsAlready {
                name: name(),
                node: NodeId(3),
            },
            failed("QUORUM_AT_RISK"),
        ),
        (
            MemberError::TooMany { voters: 9, max: 7 },
            (Code::ResourceExhausted, "not-executed", Some("MEMBER_LIMIT")),
        ),
    ];
    for (error, (code, outcome, reason)) in cases {
        let status = member_error(&error, &no_leader);
        assert_eq!(
            (
                status.code(),
                trailer(&status, "quorate-outcome"),
                trailer(&status, "quorate-reason")
            ),
            (code, Some(outcome), reason),
            "{error:?}"
        );
    }
    let redirected = member_error(&MemberError::NotLeader, &led_by(Some(leader()), false));
    assert_eq!(trailer(&redirected, "quorate-leader-address"), Some("b:2379"));
}

#[test]
fn an_error_detail_is_added_only_to_tonic_decoding_errors() {
    let cases = [
        (Status::out_of_range("too large"), Code::InvalidArgument, true),
        (Status::internal("failed to decode"), Code::InvalidArgument, true),
        (Status::unimplemented("no such call"), Code::Unimplemented, false),
        (
            rejected(Rejection::Coordinator(CoordinatorRejection::SessionLimit)),
            Code::ResourceExhausted,
            true,
        ),
        (Status::not_found("no such service"), Code::NotFound, false),
    ];
    for (status, code, has_detail) in cases {
        let response = add_error_detail::<Body>(status.clone().into_http());
        let got = Status::from_header_map(response.headers()).expect("a status");
        assert_eq!(got.code(), code, "{status:?}");
        assert_eq!(
            decode_detail(&got).expect("readable").is_some(),
            has_detail,
            "{status:?}"
        );
    }
    let success = add_error_detail(Response::new(Body::empty()));
    assert!(!success.headers().contains_key("grpc-status"));
}

#[test]
fn timestamp_errors_report_their_reason() {
    let clock_skew = TimestampError::Clock(quorate_replica::ClockSkew::Behind { days: 9_000 });
    let cases = [
        (clock_skew, "CLOCK_APART", "is 9000 days behind"),
        (
            TimestampError::Rejected(Rejection::FeatureLevel { needs: 5, has: 4 }),
            "FEATURE_LEVEL",
            "this request needs feature level 5",
        ),
    ];
    for (why, reason, message) in cases {
        let status = timestamp_error(why);
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(trailer(&status, "quorate-reason"), Some(reason));
        assert!(status.message().contains(message), "{status:?}");
    }
}

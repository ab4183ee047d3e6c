//! Table tests of the mapping to etcd's error codes and messages.

use quorate_replica::Leader;
use quorate_types::{NodeId, Term};

use super::*;

fn assert_statuses(cases: &[(Status, Code, &str)]) {
    for (status, code, text) in cases {
        assert_eq!((status.code(), status.message()), (*code, *text));
    }
}

#[test]
fn invalid_request_errors() {
    let cases = [
        (Invalid::KeyMissing, "etcdserver: key is not provided"),
        (Invalid::ValueProvided, "etcdserver: value is provided"),
        (Invalid::LeaseProvided, "etcdserver: lease is provided"),
        (Invalid::SortOption, "etcdserver: invalid sort option"),
        (
            Invalid::TooManyOps,
            "etcdserver: too many operations in txn request",
        ),
        (
            Invalid::DuplicateKey,
            "etcdserver: duplicate key given in txn request",
        ),
        (Invalid::OpMissing, "etcdserver: key not found"),
        (Invalid::TooLarge, "etcdserver: request is too large"),
        (Invalid::MemberUrls, "etcdserver: given member URLs are invalid"),
        (
            Invalid::DowngradeFormat,
            "etcdserver: wrong downgrade target version format",
        ),
        (
            Invalid::DowngradeTarget,
            "etcdserver: invalid downgrade target version",
        ),
    ];
    for (reason, text) in cases {
        assert_statuses(&[(invalid(reason), Code::InvalidArgument, text)]);
    }
    let text = "etcdserver: mvcc: required revision has been compacted";
    assert_statuses(&[(invalid(Invalid::Compacted), Code::OutOfRange, text)]);
    let text = "etcdserver: too large lease TTL";
    assert_statuses(&[(invalid(Invalid::TtlTooLarge), Code::OutOfRange, text)]);
}

#[test]
fn lock_and_election_errors() {
    let unknown = Code::Unknown;
    assert_statuses(&[
        (
            concurrency(ConcurrencyError::SessionExpired),
            unknown,
            "mutex: session is expired",
        ),
        (
            concurrency(ConcurrencyError::NotLeader),
            unknown,
            "election: not leader",
        ),
        (
            concurrency(ConcurrencyError::NoLeader),
            unknown,
            "election: no leader",
        ),
        (
            concurrency(ConcurrencyError::LeaderMissing),
            unknown,
            "\"leader\" field must be provided",
        ),
        (
            from_internal_call(rejected(&Refusal::KvLeaseNotFound { lease: 7 })),
            unknown,
            "etcdserver: requested lease not found",
        ),
        (
            from_internal_call(invalid(Invalid::KeyMissing)),
            unknown,
            "etcdserver: key is not provided",
        ),
        (
            from_internal_call(rule(KvAuthRule::PermissionDenied)),
            unknown,
            "etcdserver: permission denied",
        ),
        (
            from_internal_call(denied(Denied::Token)),
            unknown,
            "etcdserver: invalid auth token",
        ),
        (
            from_internal_call(no_leader()),
            Code::Unavailable,
            "etcdserver: no leader",
        ),
        (
            from_internal_call(too_many_requests()),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
    ]);
}

#[test]
fn declined_request_errors() {
    let precondition = Code::FailedPrecondition;
    let cases = [
        (
            Declined::MemberNotFound,
            Code::NotFound,
            "etcdserver: member not found",
        ),
        (
            Declined::MemberNotLearner,
            precondition,
            "etcdserver: can only promote a learner member",
        ),
        (
            Declined::PeerUrlTaken,
            precondition,
            "etcdserver: Peer URLs already exists",
        ),
        (Declined::NotLeader, precondition, "etcdserver: not leader"),
        (
            Declined::BadTransferee,
            precondition,
            "etcdserver: bad leader transferee",
        ),
        (
            Declined::NoDowngrade,
            precondition,
            "etcdserver: no inflight downgrade job",
        ),
        (
            Declined::TransferTooLong,
            Code::Unknown,
            "etcdserver: request timed out, leader transfer took too long",
        ),
        (
            Declined::UnknownMethod,
            Code::Unknown,
            "etcdserver: unknown method",
        ),
        (
            Declined::UnknownAlarm,
            Code::InvalidArgument,
            "etcdserver: unknown alarm type",
        ),
    ];
    for (reason, code, text) in cases {
        assert_statuses(&[(declined(reason), code, text)]);
    }
    // An error that etcd does not have is one line that says what to do.
    for (reason, code, hint) in [
        (Declined::NoSnapshot, precondition, "quorate recover"),
        (Declined::SeveralPeerUrls, Code::Unimplemented, "give only one"),
    ] {
        let status = declined(reason);
        assert_eq!(status.code(), code, "{reason:?}");
        let line = status.message();
        assert!(
            line.starts_with(ETCD) && line.contains(hint) && !line.contains("  "),
            "{line}"
        );
    }
}

#[test]
fn membership_and_transfer_errors() {
    let precondition = Code::FailedPrecondition;
    let node = NodeId(4);
    let behind = MemberError::Behind {
        node,
        why: "it lacks 9 entries".to_owned(),
    };
    let at_risk = MemberError::QuorumAtRisk {
        whose: "future",
        voters: 2,
        reachable: 1,
        needed: 2,
    };
    let not_enough = "etcdserver: re-configuration failed due to not enough started members";
    let too_long = "etcdserver: request timed out, leader transfer took too long";
    assert_statuses(&[
        (
            member(&MemberError::NotMember(node)),
            Code::NotFound,
            "etcdserver: member not found",
        ),
        (
            member(&MemberError::NotLeader),
            Code::Unavailable,
            "etcdserver: no leader",
        ),
        (
            member(&MemberError::Stopped),
            Code::Unavailable,
            "etcdserver: server stopped",
        ),
        (
            member(&MemberError::Busy),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (
            member(&MemberError::OutcomeUnknown),
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            member(&behind),
            precondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        (member(&at_risk), precondition, not_enough),
        (member(&MemberError::LastVoter), precondition, not_enough),
        (
            member(&MemberError::TooMany { voters: 8, max: 7 }),
            precondition,
            "etcdserver: the change would leave 8 voters; the limit is 7, because each write waits for a majority of them",
        ),
        (
            transfer(TransferError::NotLeader),
            precondition,
            "etcdserver: not leader",
        ),
        (
            transfer(TransferError::NotVoter(node)),
            precondition,
            "etcdserver: bad leader transferee",
        ),
        (transfer(TransferError::NobodyElse), Code::Unknown, too_long),
        (transfer(TransferError::TimedOut), Code::Unknown, too_long),
        (
            transfer(TransferError::Busy),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (
            transfer(TransferError::Stopped),
            Code::Unavailable,
            "etcdserver: server stopped",
        ),
    ]);
}

#[test]
fn state_machine_rejection_errors() {
    assert_statuses(&[
        (
            rejected(&Refusal::KvCompacted { floor: 3 }),
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
        ),
        (
            rejected(&Refusal::KvFutureRevision { revision: 9 }),
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        (
            rejected(&Refusal::KvKeyNotFound),
            Code::InvalidArgument,
            "etcdserver: key not found",
        ),
        (
            rejected(&Refusal::KvLeaseNotFound { lease: 7 }),
            Code::NotFound,
            "etcdserver: requested lease not found",
        ),
        (
            rejected(&Refusal::KvLeaseExists { lease: 7 }),
            Code::FailedPrecondition,
            "etcdserver: lease already exists",
        ),
        (
            rejected(&Refusal::KvLeaseLimit),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (
            rejected(&Refusal::RequestForgotten {
                sequence: 1,
                floor: 2,
            }),
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            rejected(&Refusal::ClientLimit),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
    ]);
    assert_eq!(rejected(&Refusal::DatabaseLimit).code(), Code::Unknown);
}

#[test]
fn availability_errors() {
    let term = Term(3);
    let leader = Some(Leader {
        node: NodeId(2),
        client_address: "b:2379".to_owned(),
    });
    assert_statuses(&[
        (
            unavailable(&Unavailable::NotLeader { term, leader: None }),
            Code::Unavailable,
            "etcdserver: no leader",
        ),
        (
            unavailable(&Unavailable::NotLeader { term, leader }),
            Code::Unavailable,
            "etcdserver: leader changed",
        ),
        (
            unavailable(&Unavailable::OutcomeUnknown),
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            unavailable(&Unavailable::TimedOut),
            Code::Unavailable,
            "etcdserver: request timed out",
        ),
        (
            unavailable(&Unavailable::Overloaded { what: "reads" }),
            Code::ResourceExhausted,
            "etcdserver: too many requests",
        ),
        (
            unavailable(&Unavailable::TooLarge { bytes: 2_000_000 }),
            Code::InvalidArgument,
            "etcdserver: request is too large",
        ),
        (
            unavailable(&Unavailable::Stopped),
            Code::Unavailable,
            "etcdserver: server stopped",
        ),
    ]);
}

#[test]
fn tonics_decode_errors_get_the_messages_of_grpc_for_go() {
    let cases = [
        (
            Status::out_of_range("found 3000000 bytes"),
            Some((
                Code::ResourceExhausted,
                "grpc: received message larger than max: found 3000000 bytes",
            )),
        ),
        (
            Status::internal("wrong wire type"),
            Some((
                Code::Internal,
                "grpc: failed to unmarshal the received message: wrong wire type",
            )),
        ),
        (rejected(&Refusal::KvCompacted { floor: 1 }), None),
        (Status::unimplemented(""), None),
    ];
    for (status, want) in cases {
        let converted = go_decode_error(&status);
        let converted = converted.as_ref().map(|status| (status.code(), status.message()));
        assert_eq!(converted, want, "{status:?}");
    }
    let response = with_go_decode_errors(Response::new(String::from("a response")));
    assert_eq!(response.body(), "a response");
}

//! Table tests of the mapping to etcd's error codes and messages. Each case is kept on one line.

use quorate_coordinator::CoordinatorRejection;
use quorate_replica::Leader;
use quorate_types::{NodeId, Term};
use tonic::Code::{
    FailedPrecondition, Internal, InvalidArgument, NotFound, OutOfRange, ResourceExhausted, Unimplemented,
    Unknown,
};

use super::*;

/// Asserts the code, and that the message is `text` after the prefix "etcdserver: ".
#[track_caller]
fn check(status: Status, code: Code, text: &str) {
    check_exact(status, code, &format!("etcdserver: {text}"));
}

#[track_caller]
fn check_exact(status: Status, code: Code, text: &str) {
    assert_eq!((status.code(), status.message()), (code, text));
}

#[test]
fn invalid_request_errors() {
    let cases = [
        (BadRequest::KeyMissing, "key is not provided"),
        (BadRequest::ValueProvided, "value is provided"),
        (BadRequest::LeaseProvided, "lease is provided"),
        (BadRequest::SortOption, "invalid sort option"),
        (BadRequest::TooManyOps, "too many operations in txn request"),
        (BadRequest::DuplicateKey, "duplicate key given in txn request"),
        (BadRequest::OpMissing, "key not found"),
        (BadRequest::TooLarge, "request is too large"),
        (BadRequest::MemberUrls, "given member URLs are invalid"),
        (
            BadRequest::DowngradeFormat,
            "wrong downgrade target version format",
        ),
        (BadRequest::DowngradeTarget, "invalid downgrade target version"),
    ];
    for (reason, text) in cases {
        check(invalid(reason), InvalidArgument, text);
    }
    let text = "mvcc: required revision has been compacted";
    check(invalid(BadRequest::Compacted), OutOfRange, text);
    let text = "too large lease TTL";
    check(invalid(BadRequest::TtlTooLarge), OutOfRange, text);
}

#[test]
#[rustfmt::skip]
fn lock_and_election_errors() {
    check_exact(concurrency(ConcurrencyError::SessionExpired), Unknown, "mutex: session is expired");
    check_exact(concurrency(ConcurrencyError::NotLeader), Unknown, "election: not leader");
    check_exact(concurrency(ConcurrencyError::NoLeader), Unknown, "election: no leader");
    check_exact(
        concurrency(ConcurrencyError::LeaderKeyMissing),
        Unknown,
        "\"leader\" field must be provided",
    );
    check(
        from_internal_call(rejected(Rejection::Kv(KvRejection::LeaseNotFound { lease: 7 }))),
        Unknown,
        "requested lease not found",
    );
    check(from_internal_call(invalid(BadRequest::KeyMissing)), Unknown, "key is not provided");
    check(from_internal_call(auth(KvAuthError::PermissionDenied)), Unknown, "permission denied");
    check(from_internal_call(denied(Denied::InvalidToken)), Unknown, "invalid auth token");
    check(from_internal_call(no_leader()), Code::Unavailable, "no leader");
    check(from_internal_call(too_many_requests()), ResourceExhausted, "too many requests");
}

#[test]
fn admin_request_errors() {
    let cases = [
        (AdminError::MemberNotFound, NotFound, "member not found"),
        (
            AdminError::MemberNotLearner,
            FailedPrecondition,
            "can only promote a learner member",
        ),
        (
            AdminError::PeerUrlTaken,
            FailedPrecondition,
            "Peer URLs already exists",
        ),
        (AdminError::NotLeader, FailedPrecondition, "not leader"),
        (
            AdminError::BadTransferee,
            FailedPrecondition,
            "bad leader transferee",
        ),
        (
            AdminError::NoDowngrade,
            FailedPrecondition,
            "no inflight downgrade job",
        ),
        (
            AdminError::TransferTooLong,
            Unknown,
            "request timed out, leader transfer took too long",
        ),
        (AdminError::UnknownMethod, Unknown, "unknown method"),
        (AdminError::UnknownAlarm, InvalidArgument, "unknown alarm type"),
    ];
    for (reason, code, text) in cases {
        check(admin(reason), code, text);
    }
    // An error without an etcd equivalent has a one-line message that tells the user what to do.
    for (reason, code, hint) in [
        (
            AdminError::SnapshotNeedsLeader,
            FailedPrecondition,
            "quorate recover",
        ),
        (AdminError::SeveralPeerUrls, Unimplemented, "give only one"),
    ] {
        let status = admin(reason);
        assert_eq!(status.code(), code, "{reason:?}");
        let line = status.message();
        assert!(
            line.starts_with(ETCD_PREFIX) && line.contains(hint) && !line.contains("  "),
            "{line}"
        );
    }
}

#[test]
#[rustfmt::skip]
fn membership_and_transfer_errors() {
    let node = NodeId(4);
    let behind = MemberError::Behind {
        node,
        why: "it lacks 9 entries".to_owned(),
    };
    let at_risk = MemberError::QuorumAtRisk {
        whose: "future", // The configuration after the change.
        voters: 2,
        reachable: 1,
        needed: 2,
    };
    let not_enough = "re-configuration failed due to not enough started members";
    let too_long = "request timed out, leader transfer took too long";
    check(membership(MemberError::NotMember(node)), NotFound, "member not found");
    check(membership(MemberError::NotLeader), Code::Unavailable, "no leader");
    check(membership(MemberError::Stopped), Code::Unavailable, "server stopped");
    check(membership(MemberError::Busy), ResourceExhausted, "too many requests");
    check(membership(MemberError::OutcomeUnknown), Code::Unavailable, "request timed out");
    check(
        membership(behind),
        FailedPrecondition,
        "can only promote a learner member which is in sync with leader",
    );
    check(membership(at_risk), FailedPrecondition, not_enough);
    check(membership(MemberError::LastVoter), FailedPrecondition, not_enough);
    check(
        membership(MemberError::TooMany { voters: 8, max: 7 }),
        FailedPrecondition,
        "the change would leave 8 voters; the limit is 7, because each write waits for a majority of them",
    );
    check(leader_transfer(TransferError::NotLeader), FailedPrecondition, "not leader");
    check(leader_transfer(TransferError::NotVoter(node)), FailedPrecondition, "bad leader transferee");
    check(leader_transfer(TransferError::NoOtherVoter), Unknown, too_long);
    check(leader_transfer(TransferError::TimedOut), Unknown, too_long);
    check(leader_transfer(TransferError::Busy), ResourceExhausted, "too many requests");
    check(leader_transfer(TransferError::Stopped), Code::Unavailable, "server stopped");
}

#[test]
#[rustfmt::skip]
fn state_machine_rejection_errors() {
    check(
        rejected(Rejection::Kv(KvRejection::Compacted { floor: 3 })), // `floor` is the compacted revision.
        OutOfRange,
        "mvcc: required revision has been compacted",
    );
    check(
        rejected(Rejection::Kv(KvRejection::FutureRevision { revision: 9 })),
        OutOfRange,
        "mvcc: required revision is a future revision",
    );
    check(rejected(Rejection::Kv(KvRejection::KeyNotFound)), InvalidArgument, "key not found");
    check(
        rejected(Rejection::Kv(KvRejection::LeaseNotFound { lease: 7 })),
        NotFound,
        "requested lease not found",
    );
    check(
        rejected(Rejection::Kv(KvRejection::LeaseExists { lease: 7 })),
        FailedPrecondition,
        "lease already exists",
    );
    check(rejected(Rejection::Kv(KvRejection::LeaseLimit)), ResourceExhausted, "too many requests");
    check(
        rejected(Rejection::SequenceTooOld {
            sequence: 1,
            floor: 2,
        }),
        Code::Unavailable,
        "request timed out",
    );
    check(rejected(Rejection::ClientLimit), ResourceExhausted, "too many requests");
    assert_eq!(
        rejected(Rejection::Coordinator(CoordinatorRejection::DatabaseLimit)).code(),
        Unknown
    );
}

#[test]
#[rustfmt::skip]
fn availability_errors() {
    let term = Term(3);
    let leader = Some(Leader {
        node: NodeId(2),
        client_address: "b:2379".to_owned(),
    });
    check(unavailable(Unavailable::NotLeader { term, leader: None }), Code::Unavailable, "no leader");
    check(unavailable(Unavailable::NotLeader { term, leader }), Code::Unavailable, "leader changed");
    check(unavailable(Unavailable::OutcomeUnknown), Code::Unavailable, "request timed out");
    check(unavailable(Unavailable::TimedOut), Code::Unavailable, "request timed out");
    check(unavailable(Unavailable::Overloaded { what: "reads" }), ResourceExhausted, "too many requests");
    check(unavailable(Unavailable::TooLarge { bytes: 2_000_000 }), InvalidArgument, "request is too large");
    check(unavailable(Unavailable::Stopped), Code::Unavailable, "server stopped");
}

#[test]
fn tonics_decode_errors_get_the_messages_of_grpc_for_go() {
    let cases = [
        (
            Status::out_of_range("found 3000000 bytes"),
            Some((
                ResourceExhausted,
                "grpc: received message larger than max: found 3000000 bytes",
            )),
        ),
        (
            Status::internal("wrong wire type"),
            Some((
                Internal,
                "grpc: failed to unmarshal the received message: wrong wire type",
            )),
        ),
        (rejected(Rejection::Kv(KvRejection::Compacted { floor: 1 })), None),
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

#[test]
fn a_limit_on_permissions_is_named_and_not_temporary() {
    let status = auth(KvAuthError::Limit);
    assert_eq!(status.code(), FailedPrecondition);
    assert!(status.message().contains("10000 permissions"), "{status:?}");
}

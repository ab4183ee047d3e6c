//! Maps every error of the coordinator API to a gRPC status.
//!
//! A status carries an `ErrorDetail`, and the code and trailers that `error.proto` defines, including whether
//! the request may have been executed. Nothing is logged here: a rejection is a normal result, the client
//! handles an unavailable replica, and a fault is logged where it is handled.

use http::Response;
use quorate_api::v1::error_detail::Kind;
use quorate_api::{overloaded, status_with_detail, v1};
use quorate_coordinator::CoordinatorRejection;
use quorate_machine::Rejection;
use quorate_replica::{Leadership, MemberError, TimestampError, TransferError, Unavailable};
use quorate_types::Term;
use quorate_types::limits::{REQUEST_BYTES_MAX, REQUEST_ENTRIES_MAX};
use tonic::{Code, Status};

use crate::auth::AuthError;
use crate::convert::{Malformed, WorkerLookupError};
use crate::permission::Permission;

pub(crate) fn malformed(malformed: Malformed) -> Status {
    invalid_argument(malformed.to_string(), &malformed.field)
}

pub(crate) fn sequence_reused() -> Status {
    malformed(Malformed::new(
        "request.sequence",
        "was already used for another kind of write; reuse a sequence number only to retry the same write",
    ))
}

/// The state machine rejected the request. The protobuf API calls a rejection `Refused`.
pub(crate) fn rejected(rejection: Rejection) -> Status {
    let reason = reason(&rejection);
    let detail = v1::Refused {
        reason: reason.into(),
        milvus_code: rejection.milvus_code(),
    };
    status_with_detail(code(reason), rejection.to_string(), Kind::Refused(detail))
}

/// The caller is not authorized. The detail has no `Reason`, because adding a variant for this case would
/// break clients that match `Reason` exhaustively. The gRPC code gives the cause.
pub fn unauthorized(error: AuthError) -> Status {
    let (code, message) = match error {
        AuthError::NoToken => (
            Code::Unauthenticated,
            "this request needs a login; set QUORATE_USER to the NAME:PASSWORD that `quorate secret login worker` prints, or \
             to an etcd user's while authentication is on; a program reads that variable with Client::from_env (Rust), \
             LeaderChannel.from_env (Python) or NewConnFromEnv (Go)",
        ),
        AuthError::InvalidToken => (
            Code::Unauthenticated,
            "the token is invalid or has expired; log in again",
        ),
        AuthError::NotPermitted => (
            Code::PermissionDenied,
            "this request needs the root role, or the login that `quorate secret login operator` prints",
        ),
        AuthError::Unavailable(why) => return unavailable(why),
    };
    status_with_detail(code, message, Kind::Refused(v1::Refused::default()))
}

/// Like [`unauthorized`], after a check of `permission`.
pub(crate) fn permission_denied(error: AuthError, permission: &Permission) -> Status {
    let code = match error {
        AuthError::NotPermitted => Code::PermissionDenied,
        // The user of a client certificate. A client that also has a password logs in only after this code.
        AuthError::NoToken => Code::Unauthenticated,
        AuthError::InvalidToken | AuthError::Unavailable(_) => return unauthorized(error),
    };
    let message = format!(
        "the user lacks a permission; to grant it, run: etcdctl role grant-permission ROLE {permission}"
    );
    status_with_detail(code, message, Kind::Refused(v1::Refused::default()))
}

/// Ends a stream whose caller has lost a right. Not `UNAUTHENTICATED`: clients log in only when the start of a call is
/// rejected. The stream's last requests may have been executed.
pub(crate) fn revoked() -> Status {
    outcome_unknown("authentication was enabled, or a right was revoked; open the stream again".to_owned())
}

pub(crate) fn lookup_error(error: WorkerLookupError) -> Status {
    with_reason(v1::Reason::WorkerNotFound, error.to_string())
}

/// The leader cannot allocate timestamps. `ClockApart` means that its clock is too far off.
pub(crate) fn timestamp_error(error: TimestampError) -> Status {
    match error {
        TimestampError::Rejected(rejection) => rejected(rejection),
        TimestampError::Clock(skew) => with_reason(v1::Reason::ClockApart, skew.to_string()),
    }
}

/// The replica got no result. The status says whether the request may have been executed.
pub fn unavailable(error: Unavailable) -> Status {
    let message = error.to_string();
    match error {
        Unavailable::NotLeader { term, leader } => {
            not_leader(message, leader.map(|leader| hint(term, &leader)))
        }
        Unavailable::OutcomeUnknown => outcome_unknown(message),
        Unavailable::Overloaded { .. } => overloaded(message),
        Unavailable::TooLarge { .. } => invalid_argument(message, "request"),
        // The request was not executed, and another replica may know the leader.
        Unavailable::TimedOut | Unavailable::Stopped => not_leader(message, None),
    }
}

/// A redirect to the leader. `None` if this replica leads or no leader is known.
pub fn redirect(leadership: &Leadership) -> Option<Status> {
    let hint = other_leader_hint(leadership)?;
    let message = format!(
        "this replica is not the leader; the leader is node {} at {}",
        hint.node_id, hint.address
    );
    Some(not_leader(message, Some(hint)))
}

/// The current leader, which may be this replica.
pub(crate) fn leader_hint(leadership: &Leadership) -> Option<v1::LeaderHint> {
    let leader = leadership.leader.as_ref()?;
    Some(hint(leadership.term, leader))
}

pub(crate) fn other_leader_hint(leadership: &Leadership) -> Option<v1::LeaderHint> {
    leader_hint(leadership).filter(|_| !leadership.is_me)
}

/// Ends a stream that must continue at another replica, with a redirect if another leader is known.
pub(crate) fn stopping(leadership: &Leadership) -> Status {
    redirect(leadership).unwrap_or_else(|| unavailable(Unavailable::Stopped))
}

pub(crate) fn transfer_error(error: TransferError, leadership: &Leadership) -> Status {
    let message = error.to_string();
    match error {
        TransferError::NotLeader => redirect(leadership).unwrap_or_else(|| not_leader(message, None)),
        TransferError::NotVoter(_) => invalid_argument(message, "to"),
        TransferError::NoOtherVoter => with_reason(v1::Reason::NoSuccessor, message),
        TransferError::TimedOut => outcome_unknown(message),
        TransferError::Busy => overloaded(message),
        TransferError::Stopped => not_leader(message, None),
    }
}

pub(crate) fn member_error(error: &MemberError, leadership: &Leadership) -> Status {
    use v1::Reason;
    let message = error.to_string();
    let reason = match error {
        MemberError::NotLeader => {
            return redirect(leadership).unwrap_or_else(|| not_leader(message, None));
        }
        MemberError::Stopped => return not_leader(message, None),
        MemberError::Busy => return overloaded(message),
        MemberError::OutcomeUnknown => return outcome_unknown(message),
        MemberError::Address(_) => return Status::invalid_argument(message),
        MemberError::NotMember(_) => Reason::MemberNotFound,
        MemberError::Behind { .. } => Reason::MemberBehind,
        MemberError::Even { .. } => Reason::EvenVoters, // The number of voters would be even.
        // `RunsAlready`: a joining replica has the name of a running member. Clients never get this error.
        MemberError::QuorumAtRisk { .. } | MemberError::LastVoter | MemberError::RunsAlready { .. } => {
            Reason::QuorumAtRisk
        }
        MemberError::TooMany { .. } => Reason::MemberLimit,
    };
    with_reason(reason, message)
}

pub(crate) fn too_many_entries() -> Status {
    let why = format!("has more than {REQUEST_ENTRIES_MAX} entries in its lists; send less at once");
    malformed(Malformed::new("request", why))
}

/// Maps an error from reading a request to a malformed-request status. Returns `None` if the stream broke.
pub(crate) fn decode_error(status: &Status) -> Option<Status> {
    let why = match status.code() {
        Code::OutOfRange => format!("is larger than {REQUEST_BYTES_MAX} bytes; send less at once"),
        Code::Internal => format!("cannot be decoded: {}", status.message()),
        // The request's body has failed with `too_many_entries`.
        Code::InvalidArgument => return Some(status.clone()),
        _ => return None,
    };
    Some(malformed(Malformed::new("request", why)))
}

/// Adds a detail to the errors that tonic returns before a handler runs, for an oversized or undecodable
/// request. Such a request was not executed.
pub(crate) fn add_error_detail<B: Default>(response: Response<B>) -> Response<B> {
    let headers = response.headers();
    if headers.contains_key("quorate-outcome") || !headers.contains_key("grpc-status") {
        return response;
    }
    match Status::from_header_map(headers).as_ref().and_then(decode_error) {
        Some(status) => status.into_http(),
        None => response,
    }
}

fn hint(term: Term, leader: &quorate_replica::Leader) -> v1::LeaderHint {
    v1::LeaderHint {
        node_id: leader.node.0,
        address: leader.client_address.clone(),
        term: term.0,
    }
}

fn invalid_argument(message: String, field: &str) -> Status {
    let field = field.to_owned();
    status_with_detail(
        Code::InvalidArgument,
        message,
        Kind::Malformed(v1::Malformed { field }),
    )
}

/// A rejection that does not come from the state machine, and so has no Milvus error code.
fn with_reason(reason: v1::Reason, message: String) -> Status {
    let detail = v1::Refused {
        reason: reason.into(),
        milvus_code: 0,
    };
    status_with_detail(code(reason), message, Kind::Refused(detail))
}

fn outcome_unknown(message: String) -> Status {
    status_with_detail(
        Code::Unavailable,
        message,
        Kind::OutcomeUnknown(v1::OutcomeUnknown {}),
    )
}

fn not_leader(message: String, leader: Option<v1::LeaderHint>) -> Status {
    let code = if leader.is_some() {
        Code::FailedPrecondition
    } else {
        Code::Unavailable
    };
    status_with_detail(code, message, Kind::NotLeader(v1::NotLeader { leader }))
}

fn reason(rejection: &Rejection) -> v1::Reason {
    use v1::Reason;
    match rejection {
        Rejection::Coordinator(rejection) => coordinator_reason(rejection),
        Rejection::InvalidParameter(_) => Reason::InvalidParameter,
        Rejection::ClientUnknown { .. } => Reason::ClientUnknown,
        // A retry of a request whose cached result has been discarded.
        Rejection::SequenceTooOld { .. } => Reason::RequestForgotten,
        Rejection::ClientResultsLimit => Reason::ClientAnswersLimit,
        Rejection::ClientLimit => Reason::ClientLimit,
        Rejection::FeatureLevel { .. } => Reason::FeatureLevel,
        // The coordinator API never produces these. The etcd API and the embedding API have errors for them.
        Rejection::Kv(_) | Rejection::NotOwner { .. } => Reason::Unspecified,
    }
}

fn coordinator_reason(rejection: &CoordinatorRejection) -> v1::Reason {
    use CoordinatorRejection as Cause;
    use v1::Reason;
    match rejection {
        Cause::InvalidParameter(_) => Reason::InvalidParameter,
        Cause::InvalidName { .. } => Reason::InvalidName,
        Cause::InvalidSchema { .. } => Reason::InvalidSchema,
        Cause::DatabaseNotFound { .. } => Reason::DatabaseNotFound,
        Cause::DatabaseExists { .. } => Reason::DatabaseExists,
        Cause::DatabaseNotEmpty { .. } => Reason::DatabaseNotEmpty,
        Cause::DatabaseIsDefault => Reason::DatabaseIsDefault,
        Cause::DatabaseLimit => Reason::DatabaseLimit,
        Cause::CollectionNotFound { .. } | Cause::CollectionIdNotFound { .. } => Reason::CollectionNotFound,
        Cause::CollectionExists { .. } => Reason::CollectionExists,
        Cause::CollectionLimit => Reason::CollectionLimit,
        Cause::CollectionAliasConflict { .. } => Reason::CollectionAliasConflict,
        // The capacity limit is on shards times partitions, so reducing either helps.
        Cause::PartitionLimit { .. } | Cause::CapacityLimit => Reason::PartitionLimit,
        // The partition cannot be created or dropped by a client.
        Cause::PartitionProtected { .. } => Reason::PartitionFixed,
        Cause::AliasNotFound { .. } => Reason::AliasNotFound,
        Cause::AliasExists { .. } => Reason::AliasExists,
        Cause::AliasCollectionConflict { .. } => Reason::AliasCollectionConflict,
        Cause::AliasLimit { .. } => Reason::AliasLimit,
        Cause::SessionNotFound { .. } => Reason::SessionNotFound,
        Cause::SessionFenced { .. } => Reason::SessionFenced,
        Cause::SessionLimit => Reason::SessionLimit,
        Cause::WorkerNotFound { .. } => Reason::WorkerNotFound,
        Cause::PartitionNotFound { .. } => Reason::PartitionNotFound,
        Cause::CollectionNotLoaded { .. } => Reason::CollectionNotLoaded,
        Cause::ReplicasTooFew { .. } => Reason::ReplicasTooFew,
        Cause::ReplicaNotFound { .. } => Reason::ReplicaNotFound,
        Cause::ResourceGroupNotFound { .. } => Reason::ResourceGroupNotFound,
        Cause::ResourceGroupExists { .. } => Reason::ResourceGroupExists,
        Cause::ResourceGroupNotEmpty { .. } => Reason::ResourceGroupNotEmpty,
        Cause::ResourceGroupIsDefault => Reason::ResourceGroupIsDefault,
        Cause::ResourceGroupLimit => Reason::ResourceGroupLimit,
        Cause::QueryNodeNotFound { .. } => Reason::QueryNodeNotFound,
        Cause::TransferredNodeLimit => Reason::TransferredNodeLimit,
        Cause::SegmentNotFound { .. } => Reason::SegmentNotFound,
        Cause::ChannelNotFound { .. } => Reason::ChannelNotFound,
        Cause::ChannelNotAssigned { .. } => Reason::ChannelNotHeld,
        Cause::SegmentState { .. } => Reason::SegmentState,
        Cause::SegmentHasAllocations { .. } => Reason::SegmentAssigned,
        Cause::SegmentCheckpointStale { .. } => Reason::SegmentBehind,
        Cause::SegmentChanged { .. } => Reason::SegmentChanged,
        Cause::SegmentExists { .. } => Reason::SegmentExists,
        Cause::SegmentBinlogLimit { .. } => Reason::SegmentBinlogLimit,
        Cause::InvalidIndex { .. } => Reason::InvalidIndex,
        Cause::IndexNotFound { .. } => Reason::IndexNotFound,
        Cause::IndexExists { .. } => Reason::IndexExists,
    }
}

fn code(reason: v1::Reason) -> Code {
    use v1::Reason;
    match reason {
        Reason::InvalidName | Reason::InvalidSchema | Reason::InvalidParameter | Reason::InvalidIndex => {
            Code::InvalidArgument
        }
        Reason::DatabaseNotFound
        | Reason::CollectionNotFound
        | Reason::PartitionNotFound
        | Reason::AliasNotFound
        | Reason::SessionNotFound
        | Reason::WorkerNotFound
        | Reason::ReplicaNotFound
        | Reason::ResourceGroupNotFound
        | Reason::QueryNodeNotFound
        | Reason::SegmentNotFound
        | Reason::ChannelNotFound
        | Reason::IndexNotFound
        | Reason::MemberNotFound => Code::NotFound,
        Reason::DatabaseExists
        | Reason::CollectionExists
        | Reason::PartitionExists
        | Reason::AliasExists
        | Reason::ResourceGroupExists
        | Reason::SegmentExists
        | Reason::IndexExists => Code::AlreadyExists,
        Reason::DatabaseLimit
        | Reason::CollectionLimit
        | Reason::PartitionLimit
        | Reason::AliasLimit
        | Reason::SessionLimit
        | Reason::ClientAnswersLimit
        | Reason::ClientLimit
        | Reason::ResourceGroupLimit
        | Reason::TransferredNodeLimit
        | Reason::SegmentBinlogLimit
        | Reason::MemberLimit => Code::ResourceExhausted,
        Reason::SessionFenced
        | Reason::ClientUnknown
        | Reason::RequestForgotten
        | Reason::ChannelNotHeld
        | Reason::SegmentChanged => Code::Aborted,
        Reason::Unspecified
        | Reason::DatabaseNotEmpty
        | Reason::DatabaseIsDefault
        | Reason::CollectionAliasConflict
        | Reason::PartitionFixed
        | Reason::AliasCollectionConflict
        | Reason::FeatureLevel
        | Reason::CollectionNotLoaded
        | Reason::ReplicasTooFew
        | Reason::ResourceGroupNotEmpty
        | Reason::ResourceGroupIsDefault
        | Reason::SegmentState
        | Reason::SegmentAssigned
        | Reason::SegmentBehind
        | Reason::ClockApart
        | Reason::NoSuccessor
        | Reason::MemberBehind
        | Reason::EvenVoters
        | Reason::QuorumAtRisk => Code::FailedPrecondition,
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;

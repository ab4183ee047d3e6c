//! Maps every error to etcd's gRPC code and message. etcd's clients distinguish errors by their messages.
//!
//! Every error that etcd also has uses etcd's code and message. As in etcd, "no leader" and "too many
//! requests" mean that nothing was executed, whereas after "request timed out" the outcome is unknown. The
//! error details and trailers of `quorate/v1` are not attached, because etcd's clients do not know them.

use http::Response;
use quorate_kv::{KvAlarmKind, KvAuthError, KvRejection};
use quorate_machine::Rejection;
use quorate_replica::{MemberError, TransferError, Unavailable};
use quorate_types::limits::{
    KV_AUTH_NAME_BYTES_MAX, KV_PERMISSION_BYTES_PER_ROLE_MAX, KV_PERMISSIONS_PER_ROLE_MAX, KV_ROLES_MAX,
    KV_ROLES_PER_USER_MAX, KV_USERS_MAX,
};
use tonic::{Code, Status};

use crate::rejection::{AdminError, BadRequest, ConcurrencyError, Denied, WatchRejection};

pub(crate) type RpcResult<T> = Result<tonic::Response<T>, Status>;

const ETCD_PREFIX: &str = "etcdserver: ";

pub(crate) fn invalid(invalid: BadRequest) -> Status {
    let text = match invalid {
        BadRequest::KeyMissing => "etcdserver: key is not provided",
        BadRequest::ValueProvided => "etcdserver: value is provided",
        BadRequest::LeaseProvided => "etcdserver: lease is provided",
        BadRequest::SortOption => "etcdserver: invalid sort option",
        BadRequest::TooManyOps => "etcdserver: too many operations in txn request",
        BadRequest::DuplicateKey => "etcdserver: duplicate key given in txn request",
        // etcd has no specific message for an empty operation.
        BadRequest::OpMissing => "etcdserver: key not found",
        BadRequest::TooLarge => "etcdserver: request is too large",
        BadRequest::Compacted => return compacted(),
        BadRequest::TtlTooLarge => return Status::out_of_range("etcdserver: too large lease TTL"),
        BadRequest::MemberUrls => "etcdserver: given member URLs are invalid",
        BadRequest::DowngradeFormat => "etcdserver: wrong downgrade target version format",
        BadRequest::DowngradeTarget => "etcdserver: invalid downgrade target version",
    };
    Status::invalid_argument(text)
}

/// The error for a request that conflicts with the cluster's state, or is not supported.
pub(crate) fn admin(rejection: AdminError) -> Status {
    let text = match rejection {
        AdminError::MemberNotFound => return Status::not_found("etcdserver: member not found"),
        AdminError::MemberNotLearner => "etcdserver: can only promote a learner member",
        AdminError::PeerUrlTaken => "etcdserver: Peer URLs already exists",
        AdminError::NotLeader => "etcdserver: not leader",
        AdminError::BadTransferee => "etcdserver: bad leader transferee",
        AdminError::NoDowngrade => "etcdserver: no inflight downgrade job",
        AdminError::LearnerNotReady => {
            "etcdserver: can only promote a learner member which is in sync with leader"
        }
        // Not "no leader", which etcd's clients would silently retry forever.
        AdminError::SnapshotNeedsLeader => {
            "etcdserver: the cluster has no current leader, so a snapshot might lack acknowledged writes; wait for a leader, or see quorate \
             recover when a majority is permanently lost"
        }
        AdminError::SeveralPeerUrls => {
            return Status::unimplemented("etcdserver: a member has one peer URL; give only one");
        }
        AdminError::UnknownAlarm => return Status::invalid_argument("etcdserver: unknown alarm type"),
        // etcd also returns these with the code `Unknown`.
        AdminError::TransferTooLong => {
            return Status::unknown("etcdserver: request timed out, leader transfer took too long");
        }
        AdminError::UnknownMethod => return Status::unknown("etcdserver: unknown method"),
    };
    Status::failed_precondition(text)
}

pub(crate) fn membership(error: MemberError) -> Status {
    let text = match error {
        MemberError::NotMember(_) => return admin(AdminError::MemberNotFound),
        MemberError::NotLeader => return no_leader(),
        MemberError::Stopped => return stopped(),
        MemberError::Busy => return too_many_requests(),
        MemberError::OutcomeUnknown => return timed_out(),
        MemberError::Behind { .. } => return admin(AdminError::LearnerNotReady),
        MemberError::QuorumAtRisk { .. } | MemberError::LastVoter => {
            "etcdserver: re-configuration failed due to not enough started members"
        }
        // etcd has no errors for too many members, an even voter count, a name in use or a bad address.
        MemberError::TooMany { .. }
        | MemberError::Even { .. }
        | MemberError::RunsAlready { .. }
        | MemberError::Address(_) => {
            return Status::failed_precondition(format!("{ETCD_PREFIX}{error}"));
        }
    };
    Status::failed_precondition(text)
}

pub(crate) fn leader_transfer(error: TransferError) -> Status {
    match error {
        TransferError::NotLeader => admin(AdminError::NotLeader),
        TransferError::NotVoter(_) => admin(AdminError::BadTransferee),
        TransferError::NoOtherVoter | TransferError::TimedOut => admin(AdminError::TransferTooLong),
        TransferError::Busy => too_many_requests(),
        TransferError::Stopped => stopped(),
    }
}

pub(crate) fn rejected(rejection: Rejection) -> Status {
    match rejection {
        Rejection::Kv(KvRejection::Compacted { .. }) => compacted(),
        Rejection::Kv(KvRejection::FutureRevision { .. }) => {
            Status::out_of_range("etcdserver: mvcc: required revision is a future revision")
        }
        Rejection::Kv(KvRejection::KeyNotFound) => Status::invalid_argument("etcdserver: key not found"),
        Rejection::Kv(KvRejection::LeaseNotFound { .. }) => {
            Status::not_found("etcdserver: requested lease not found")
        }
        Rejection::Kv(KvRejection::LeaseExists { .. }) => {
            Status::failed_precondition("etcdserver: lease already exists")
        }
        Rejection::Kv(KvRejection::Alarm {
            kind: KvAlarmKind::NoSpace,
        }) => no_space(),
        Rejection::Kv(KvRejection::Alarm {
            kind: KvAlarmKind::Corrupt,
        }) => Status::data_loss("etcdserver: corrupt cluster"),
        Rejection::Kv(KvRejection::Auth { error: violated }) => auth(violated),
        // Some member runs an older version that cannot apply the command.
        Rejection::FeatureLevel { .. } => Status::failed_precondition("etcdserver: not capable"),
        // The result that was kept to deduplicate a forwarded write was evicted, so the outcome is unknown.
        Rejection::ClientUnknown { .. } | Rejection::SequenceTooOld { .. } => timed_out(),
        Rejection::ClientResultsLimit | Rejection::ClientLimit | Rejection::Kv(KvRejection::LeaseLimit) => {
            too_many_requests()
        }
        // The others belong to the coordinator API, not to etcd's. etcd also passes unknown errors through.
        other => Status::unknown(other.to_string()),
    }
}

/// The error for a denied permission, or for a rejected change to users or roles.
pub(crate) fn auth(rule: KvAuthError) -> Status {
    let (code, text) = match rule {
        KvAuthError::RootUserNotFound => (Code::FailedPrecondition, "root user does not exist"),
        KvAuthError::RootRoleNotGranted => (Code::FailedPrecondition, "root user does not have root role"),
        KvAuthError::UserExists => (Code::FailedPrecondition, "user name already exists"),
        KvAuthError::UserEmpty => (Code::InvalidArgument, "user name is empty"),
        KvAuthError::UserNotFound => (Code::FailedPrecondition, "user name not found"),
        KvAuthError::RoleExists => (Code::FailedPrecondition, "role name already exists"),
        KvAuthError::RoleEmpty => (Code::InvalidArgument, "role name is empty"),
        KvAuthError::RoleNotFound => (Code::FailedPrecondition, "role name not found"),
        KvAuthError::PermissionNotGiven => (Code::InvalidArgument, "permission not given"),
        KvAuthError::PermissionDenied => (Code::PermissionDenied, "permission denied"),
        KvAuthError::RoleNotGranted => (Code::FailedPrecondition, "role is not granted to the user"),
        KvAuthError::PermissionNotGranted => {
            (Code::FailedPrecondition, "permission is not granted to the role")
        }
        KvAuthError::OldRevision => (Code::InvalidArgument, "revision of auth store is old"),
        KvAuthError::InvalidManagement => (Code::InvalidArgument, "invalid auth management"),
        KvAuthError::Limit => return auth_limit(),
    };
    Status::new(code, format!("{ETCD_PREFIX}{text}"))
}

/// etcd has no such limits. A retry does not help.
fn auth_limit() -> Status {
    Status::failed_precondition(format!(
        "{ETCD_PREFIX}the change exceeds a limit: {KV_USERS_MAX} users, {KV_ROLES_MAX} roles, \
         {KV_ROLES_PER_USER_MAX} roles of a user, {KV_PERMISSIONS_PER_ROLE_MAX} permissions or \
         {KV_PERMISSION_BYTES_PER_ROLE_MAX} bytes of their keys in a role, or {KV_AUTH_NAME_BYTES_MAX} bytes in a name"
    ))
}

pub(crate) fn denied(denied: Denied) -> Status {
    match denied {
        Denied::InvalidToken => Status::unauthenticated("etcdserver: invalid auth token"),
        Denied::NotPermitted(violated) => auth(violated),
        Denied::Unavailable(why) => unavailable(why),
    }
}

/// Like [`denied`], for the maintenance calls in which etcd returns auth errors with the code `Unknown`.
pub(crate) fn denied_as_unknown(why: Denied) -> Status {
    let text = match why {
        Denied::InvalidToken => "auth: invalid auth token",
        Denied::NotPermitted(KvAuthError::UserEmpty) => "auth: user name is empty",
        Denied::NotPermitted(KvAuthError::PermissionDenied) => "auth: permission denied",
        Denied::NotPermitted(_) | Denied::Unavailable(_) => return denied(why),
    };
    Status::unknown(text)
}

pub(crate) fn auth_failed() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

/// A login as a user that has no password. etcd returns this with the code `Unknown`.
pub(crate) fn no_password_user() -> Status {
    Status::unknown("auth: authentication failed, password was given for no password user")
}

/// The `hashedPassword` of a request is malformed, or its bcrypt cost is too high.
pub(crate) fn bad_hashed_password() -> Status {
    let max = quorate_types::limits::KV_BCRYPT_COST_MAX;
    Status::invalid_argument(format!(
        "etcdserver: hashedPassword must be a bcrypt hash in base64, with a cost of at most {max}"
    ))
}

pub(crate) fn built_in_name() -> Status {
    Status::invalid_argument("etcdserver: this user name is that of a built-in login; choose another")
}

pub(crate) fn other_secret() -> Status {
    Status::unavailable("etcdserver: this replica has another secret, and is cut off from the leader")
}

pub(crate) fn no_login_would_remain() -> Status {
    Status::failed_precondition(
        "etcdserver: no client could log in without authentication; first restart every replica with --secret-file, \
         or, on a trusted network, with --open-client-port",
    )
}

pub(crate) fn auth_not_enabled() -> Status {
    Status::failed_precondition("etcdserver: authentication is not enabled")
}

pub(crate) fn unavailable(unavailable: Unavailable) -> Status {
    match unavailable {
        Unavailable::NotLeader { leader: None, .. } => no_leader(),
        Unavailable::NotLeader { leader: Some(_), .. } => Status::unavailable("etcdserver: leader changed"),
        Unavailable::OutcomeUnknown | Unavailable::TimedOut => timed_out(),
        error if error.is_out_of_memory() || error.is_out_of_disk_space() => no_space(),
        Unavailable::Overloaded { .. } => too_many_requests(),
        Unavailable::TooLarge { .. } => invalid(BadRequest::TooLarge),
        Unavailable::Stopped => stopped(),
    }
}

/// Without a leader, a watch is accepted on auth settings that may be stale. If authentication was in fact
/// on, this error ends the stream. Clients then create the watches again, and their permissions are checked.
pub(crate) fn watches_unauthorized() -> Status {
    Status::unavailable(
        "etcdserver: authentication was enabled, or a permission was revoked; create the watch again",
    )
}

/// After this error, etcd's clients log in and open another stream.
pub(crate) fn watch_needs_login() -> Status {
    Status::unavailable("etcdserver: the watch stream has no valid login; log in, and open it again")
}

/// This replica is stopping, so the client should continue at another replica.
pub(crate) fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// etcd's Go client treats this exact message as proof that the request was never sent, and retries even a
/// write. Never use it for a request that may have been applied.
pub(crate) fn try_another_replica() -> Status {
    Status::unavailable("there is no connection available")
}

/// etcd implements locks and elections with an in-process client, whose errors have the code `Unknown`.
pub(crate) fn concurrency(error: ConcurrencyError) -> Status {
    Status::unknown(match error {
        ConcurrencyError::SessionExpired => "mutex: session is expired",
        ConcurrencyError::NotLeader => "election: not leader",
        ConcurrencyError::NoLeader => "election: no leader",
        ConcurrencyError::LeaderKeyMissing => "\"leader\" field must be provided",
    })
}

/// Converts the error of an internal call that a lock or an election made. As in etcd, an error in the
/// request or its credentials keeps its message and gets the code `Unknown`. An availability error keeps its
/// code too, so that clients retry elsewhere.
#[must_use]
pub fn from_internal_call(status: Status) -> Status {
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::OutOfRange
        | Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::DataLoss => Status::unknown(status.message()),
        Code::ResourceExhausted if status.message() == no_space().message() => {
            Status::unknown(status.message())
        }
        _ => status,
    }
}

pub(crate) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// The `cancel_reason` for a rejected watch. etcd has no watch limits, so those messages are Quorate's own.
/// Auth errors include the gRPC code.
pub(crate) fn cancel_reason(rejection: WatchRejection) -> &'static str {
    match rejection {
        WatchRejection::Compacted => "etcdserver: mvcc: required revision has been compacted",
        WatchRejection::EmptyRange => "mvcc: watcher range is empty",
        WatchRejection::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        WatchRejection::TooManyOnStream => "etcdserver: too many watches on the stream",
        WatchRejection::TooManyOnReplica => "etcdserver: too many watches at the member",
        WatchRejection::Denied(Denied::InvalidToken) => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        WatchRejection::Denied(Denied::NotPermitted(KvAuthError::OldRevision)) => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        WatchRejection::Denied(Denied::NotPermitted(KvAuthError::UserEmpty)) => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        WatchRejection::Denied(Denied::NotPermitted(_) | Denied::Unavailable(_)) => {
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
        }
    }
}

pub(crate) fn stream_read_error(status: Status) -> Status {
    go_decode_error(&status).unwrap_or(status)
}

/// The state machine's result does not match the command, as can happen between different versions.
pub(crate) fn unexpected_reply() -> Status {
    Status::unknown("etcdserver: the response type does not match the request")
}

/// tonic rejects an oversized or undecodable request before a handler runs. This rewrites those errors to the
/// messages of gRPC for Go, which etcd's clients expect.
pub(crate) fn with_go_decode_errors<B: Default>(response: Response<B>) -> Response<B> {
    let status = Status::from_header_map(response.headers());
    match status.as_ref().and_then(go_decode_error) {
        Some(status) => status.into_http(),
        None => response,
    }
}

fn go_decode_error(status: &Status) -> Option<Status> {
    let message = status.message();
    if message.starts_with(ETCD_PREFIX) {
        return None;
    }
    match status.code() {
        Code::OutOfRange => Some(Status::resource_exhausted(format!(
            "grpc: received message larger than max: {message}"
        ))),
        Code::Internal => Some(Status::internal(format!(
            "grpc: failed to unmarshal the received message: {message}"
        ))),
        _ => None,
    }
}

fn compacted() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision has been compacted")
}

fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(crate) fn no_space() -> Status {
    Status::resource_exhausted("etcdserver: mvcc: database space exceeded")
}

/// A limit of this replica was reached. Nothing was executed.
pub(crate) fn too_many_requests() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

#[cfg(test)]
#[path = "error_tests.rs"]
mod tests;

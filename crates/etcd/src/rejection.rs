//! Why a service rejects a request. [`crate::error`] gives each reason etcd's code and message.

use quorate_kv::KvAuthError;
use quorate_replica::Unavailable;

/// Why a request is malformed. Nothing was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadRequest {
    KeyMissing,
    ValueProvided,
    LeaseProvided,
    SortOption,
    /// A transaction has too many operations, or is nested too deeply.
    TooManyOps,
    DuplicateKey,
    /// An operation in a transaction is empty.
    OpMissing,
    TooLarge,
    /// The requested revision is negative or has been compacted.
    Compacted,
    TtlTooLarge,
    MemberUrls,
    DowngradeFormat,
    /// The downgrade version is well-formed, but downgrades are not supported.
    DowngradeTarget,
}

/// Why a request is not authorised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// The request's token is invalid or has expired.
    InvalidToken,
    /// The request has no token, or its user lacks the permission.
    NotPermitted(KvAuthError),
    /// There is no current state to check the request against.
    Unavailable(Unavailable),
}

/// Why a cluster or maintenance request conflicts with the cluster's state, or is not supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdminError {
    MemberNotFound,
    MemberNotLearner,
    PeerUrlTaken,
    LearnerNotReady,
    /// The request has several peer URLs, but a member has only one.
    SeveralPeerUrls,
    NotLeader,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The target of a leadership transfer did not become leader in time.
    TransferTooLong,
    /// Without a leader, a snapshot might miss acknowledged writes.
    SnapshotNeedsLeader,
    NoDowngrade,
    UnknownAlarm,
    /// The request's action is unknown.
    UnknownMethod,
}

/// Why a lock or election request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConcurrencyError {
    /// The waiter's key was deleted, most likely with its lease.
    SessionExpired,
    /// The caller is not the election's leader.
    NotLeader,
    NoLeader,
    LeaderKeyMissing,
}

/// Why a watch was not created. Its stream stays open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WatchRejection {
    /// The start revision is negative, which etcd reports as compacted.
    Compacted,
    EmptyRange,
    DuplicateId,
    TooManyOnStream,
    /// The replica has too many watches, or their keys are too large in total.
    TooManyOnReplica,
    Denied(Denied),
}

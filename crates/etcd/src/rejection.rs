//! Why a service rejects a request. [`crate::error`] gives each reason etcd's code and message.

use quorate_kv::KvAuthRule;
use quorate_replica::Unavailable;

/// Why a request is malformed. Nothing was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Invalid {
    /// A key is empty.
    KeyMissing,
    /// A put has both a value and `ignore_value`.
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    LeaseProvided,
    /// The sort order or sort target is unknown.
    SortOption,
    /// A transaction has too many operations, or is nested too deeply.
    TooManyOps,
    /// A transaction might write a key twice.
    DuplicateKey,
    /// An operation in a transaction is empty.
    OpMissing,
    /// A write exceeds the request size limit.
    TooLarge,
    /// The requested revision is negative or has been compacted.
    Compacted,
    /// A lease's TTL exceeds the maximum.
    TtlTooLarge,
    /// The peer URLs are missing or malformed.
    MemberUrls,
    /// The downgrade version is malformed.
    DowngradeFormat,
    /// The downgrade version is well-formed, but downgrades are not supported.
    DowngradeTarget,
}

/// Why a request is not authorised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// Its token is invalid or has expired.
    Token,
    /// It has no token, or its user lacks the permission.
    Rule(KvAuthRule),
    /// There is no current state to check it against.
    Unavailable(Unavailable),
}

/// Why a cluster or maintenance request conflicts with the cluster's state, or is not supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdminError {
    /// No member has this id.
    MemberNotFound,
    /// The member is already a voter.
    MemberNotLearner,
    /// A member has this peer URL.
    PeerUrlTaken,
    /// The learner has not caught up.
    LearnerNotReady,
    /// The request has several peer URLs, but a member has only one.
    SeveralPeerUrls,
    /// Only the leader serves this request.
    NotLeader,
    /// The target of a leadership transfer is not a voter.
    BadTransferee,
    /// The target of a leadership transfer did not become leader in time.
    TransferTooLong,
    /// There is no leader, so a snapshot might miss acknowledged writes.
    NoSnapshot,
    /// There is no downgrade to cancel.
    NoDowngrade,
    /// An alarm type that etcd does not define.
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
    /// The election has no leader.
    NoLeader,
    /// A `Proclaim` or `Resign` request has no leader key.
    LeaderMissing,
}

/// Why a watch was not created. Its stream stays open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WatchRejection {
    /// The start revision is negative.
    Compacted,
    /// The key range is empty.
    EmptyRange,
    /// Another watch on the stream has the requested id.
    DuplicateId,
    /// The stream has too many watches.
    TooManyOnStream,
    /// The replica has too many watches, or their keys are too large in total.
    TooManyOnReplica,
    /// The caller may not read these keys.
    Denied(Denied),
}

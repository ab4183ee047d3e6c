//! Converts between etcd's messages and the state machine's types. This module does no I/O.
//!
//! A malformed request is [`Invalid`]. The checks are etcd's, in etcd's order, so a request with two faults
//! gets the same error as in etcd. Out-of-range values, such as a negative limit or an unknown compare, mean
//! what they mean in etcd. Checks that depend on the state belong to the state machine.

pub(crate) mod alarm;
pub(crate) mod answer;
pub(crate) mod auth;
mod compare;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod member;
mod overlap;
pub(crate) mod request;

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

/// Why a cluster or maintenance request conflicts with the cluster's state, or is not supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Declined {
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

/// Converts to the `i64` that etcd's messages use even for numbers that are never negative. Saturates.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts a field in which etcd treats zero and all negative numbers as unset.
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

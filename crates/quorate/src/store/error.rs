//! Why a read or a write of the program's tables failed.

use std::fmt;
use std::time::Duration;

use quorate_kv::{KvAlarmKind, KvRejection};
use quorate_machine::Rejection;
use quorate_replica::Unavailable;
use quorate_state::truncated;
use quorate_types::limits::COMMAND_BYTES_MAX;
use tonic::Status;

use crate::queue::turns::NoTurn;

/// Why a read or a write failed. A write may have been applied only after [`Self::OutcomeUnknown`].
///
/// In the handler of a leader service, `?` converts it to the right gRPC status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Other writers kept changing what a closure read.
    #[error("other writers kept changing the rows that the transaction read")]
    Conflict,
    /// A row exists that must be absent.
    #[error("the row {key} already exists")]
    #[non_exhaustive]
    Exists {
        /// The whole key, as `etcdctl` shows it.
        key: String,
    },
    /// The term in which the write had to commit is over.
    #[error("this replica is no longer the leader")]
    NotLeader,
    /// The write got no result in time. It may have been applied, or may still be.
    #[error("the write may or may not have been applied")]
    OutcomeUnknown,
    /// There is no leader, or the replica is overloaded or has stopped.
    #[error("{0}")]
    Unavailable(String),
    /// The quota, the memory or the disk space is used up.
    #[error("{0}")]
    Full(String),
    /// The request exceeds a limit, or is wrong in another way.
    #[error("{0}")]
    Invalid(String),
    /// A stored row does not have its table's type.
    #[error("the row {key} cannot be decoded: {why}")]
    Undecodable {
        /// The whole key, as `etcdctl` shows it.
        key: String,
        /// The decoder's message.
        why: String,
    },
    /// A write would erase a field that the row's type lacks. See [`Table::removed_fields`](crate::Table::removed_fields).
    #[error("the write would erase the field {field} of the row {key}, which this build does not know")]
    #[non_exhaustive]
    UnknownField {
        /// The whole key, as `etcdctl` shows it.
        key: String,
        /// The field's path in the row, such as `.limits.bytes`.
        field: String,
    },
    /// The changes that a watch needs are no longer kept, or have an undecodable value that has been replaced since.
    #[error(
        "the changes were compacted, or had an undecodable value; read the table again, and watch from there"
    )]
    Compacted,
    /// A closure ran for longer than its [budget](crate::Builder::transaction_budget). Clients do not resend the call.
    #[error("a transaction of {method} exceeded its budget of {budget:?}, and wrote nothing")]
    #[non_exhaustive]
    OverBudget {
        /// The path of the gRPC method, or the name of the leader task.
        method: String,
        /// The limit for one run of the closure.
        budget: Duration,
    },
    /// The transactions before this one leave too little of its call's deadline. It is safe to try again.
    #[error(
        "the leader is too busy to finish the transaction before its deadline, and wrote nothing; try again later"
    )]
    Overloaded,
    /// The token that was given to [`Transaction::require_owner`](crate::Transaction::require_owner) is not the owner's.
    #[error("the token {token} is not that of the owner of the item {key:?} in the pool {pool:?}")]
    #[non_exhaustive]
    NotOwner {
        /// The pool's name.
        pool: String,
        /// The item's key.
        key: String,
        /// The token that was refused.
        token: u64,
    },
}

impl StoreError {
    pub(crate) fn no_turn(why: NoTurn) -> Self {
        match why {
            NoTurn::TooLate => Self::Overloaded,
            NoTurn::Blocked => Self::Unavailable("the transactions before this one took too long".to_owned()),
        }
    }

    pub(crate) fn unavailable(why: Unavailable) -> Self {
        match why {
            Unavailable::OutcomeUnknown => Self::OutcomeUnknown,
            Unavailable::TooLarge { bytes } => Self::too_large(bytes),
            why if why.is_out_of_memory() || why.is_out_of_disk_space() => Self::Full(why.to_string()),
            why => Self::Unavailable(why.to_string()),
        }
    }

    pub(crate) fn too_large(bytes: usize) -> Self {
        Self::Invalid(format!(
            "the write has {bytes} bytes; at most {COMMAND_BYTES_MAX} are allowed"
        ))
    }

    pub(crate) fn invalid_item(pool: &str, key: &str, why: impl fmt::Display) -> Self {
        let (pool, key) = (truncated(pool), truncated(key));
        Self::Invalid(format!("the item {key:?} of the pool {pool:?} is invalid: {why}"))
    }

    pub(crate) fn rejected(why: Rejection) -> Self {
        match why {
            Rejection::Kv(KvRejection::Alarm {
                kind: KvAlarmKind::NoSpace,
            }) => Self::Full(why.to_string()),
            Rejection::Kv(KvRejection::Alarm { .. }) | Rejection::FeatureLevel { .. } => {
                Self::Unavailable(why.to_string())
            }
            Rejection::NotOwner { pool, key, token } => Self::NotOwner { pool, key, token },
            _ => Self::Invalid(why.to_string()),
        }
    }
}

impl From<StoreError> for Status {
    fn from(error: StoreError) -> Self {
        let message = error.to_string();
        match error {
            // The handler may have done other things before this failure, so the call as a whole is undecided.
            StoreError::NotLeader | StoreError::OutcomeUnknown | StoreError::Unavailable(_) => {
                let unknown = quorate_coordinator_api::unavailable(Unavailable::OutcomeUnknown);
                let details = unknown.details().to_vec().into();
                Self::with_details_and_metadata(unknown.code(), message, details, unknown.metadata().clone())
            }
            StoreError::Conflict => Self::aborted(message),
            StoreError::Exists { .. } => Self::already_exists(message),
            StoreError::Full(_) | StoreError::Overloaded => Self::resource_exhausted(message),
            StoreError::OverBudget { .. } | StoreError::UnknownField { .. } | StoreError::NotOwner { .. } => {
                Self::failed_precondition(message)
            }
            StoreError::Invalid(_) => Self::invalid_argument(message),
            StoreError::Undecodable { .. } => Self::internal(message),
            StoreError::Compacted => Self::out_of_range(message),
        }
    }
}

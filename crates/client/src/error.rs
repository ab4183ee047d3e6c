//! The errors that client calls return.

use std::fmt;

use quorate_api::v1;

/// Why a call failed. The client retries transient errors until the deadline, so callers do not see those.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster rejected the request. Every replica reaches the same decision, and a retry is rejected too
    /// until the state changes.
    #[error("{message} ({})", reason.as_str_name())]
    Refused {
        /// The machine-readable reason.
        reason: v1::Reason,
        /// The human-readable reason.
        message: String,
        /// The equivalent Milvus error code (merr); 0 if there is none.
        milvus_code: u32,
    },
    /// The call got no response before the deadline.
    #[error("{why}; {outcome}")]
    Unavailable {
        /// Whether the request may have been executed.
        outcome: Outcome,
        /// What the call was waiting for, which addresses it tried, and the last error from each.
        why: String,
    },
    /// The request is malformed and was not executed.
    #[error("{field}: {message}")]
    Invalid {
        /// The path of the invalid field in the request.
        field: String,
        /// What is wrong with the field.
        message: String,
    },
    /// The request needs a login or the root role, or the password is wrong. It was not executed.
    #[error("{message}")]
    Denied {
        /// The human-readable reason.
        message: String,
    },
    /// The server does not speak the protocol that this client expects: it is another program or an
    /// incompatible version.
    #[error("{message}")]
    Protocol {
        /// A description of the unexpected response.
        message: String,
        /// The underlying error, if any.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// A pool worker has given up on handlers that still run although they were cancelled. Only the end of the
    /// process stops them; see [`exit_if_stuck`](crate::PoolWorkerBuilder::exit_if_stuck).
    #[error("handlers did not stop in time: {keys:?}")]
    #[non_exhaustive]
    StopTimeout {
        /// The keys of their items.
        keys: Vec<String>,
    },
    /// The item whose owner was requested is not in the pool.
    #[error("the pool has no item {key:?}")]
    #[non_exhaustive]
    NoSuchItem {
        /// The item's key.
        key: String,
    },
}

/// Whether a request that got no response may have been executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The request was not and will not be executed, so it is safe to retry. Reads always have this outcome.
    NotExecuted,
    /// The request may have been executed, or may still be. Check the state before you retry.
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotExecuted => "nothing was executed",
            Self::Unknown => "the request may or may not have been executed",
        })
    }
}

impl Error {
    pub(crate) fn invalid(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Invalid {
            field: field.into(),
            message: message.into(),
        }
    }

    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::Protocol {
            message: message.into(),
            source: None,
        }
    }

    pub(crate) fn closed(outcome: Outcome) -> Self {
        Self::Unavailable {
            outcome,
            why: "the client was closed".to_owned(),
        }
    }

    /// Copies the error, without its source, for another caller of a shared request.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Refused {
                reason,
                message,
                milvus_code,
            } => Self::Refused {
                reason: *reason,
                message: message.clone(),
                milvus_code: *milvus_code,
            },
            Self::Unavailable { outcome, why } => Self::Unavailable {
                outcome: *outcome,
                why: why.clone(),
            },
            Self::Invalid { field, message } => Self::invalid(field, message),
            Self::Denied { message } => Self::Denied {
                message: message.clone(),
            },
            Self::Protocol { message, .. } => Self::protocol(message),
            Self::NoSuchItem { key } => Self::NoSuchItem { key: key.clone() },
            Self::StopTimeout { keys } => Self::StopTimeout { keys: keys.clone() },
        }
    }

    /// Returns the reason if the cluster rejected the request.
    #[must_use]
    pub fn reason(&self) -> Option<v1::Reason> {
        match self {
            Self::Refused { reason, .. } => Some(*reason),
            _ => None,
        }
    }
}

//! Benchmark errors.

use std::io;
use std::time::Duration;

use tokio::task::JoinError;

/// Why a benchmark could not run to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BenchError {
    /// The options are invalid. Nothing was started.
    #[error("{0}")]
    Usage(String),
    /// The replicas could not be started or signalled, or did not become ready.
    #[error(transparent)]
    Local(#[from] quorate_local::LocalError),
    /// A call that prepares or checks a round failed.
    #[error("{what}")]
    Call {
        /// The operation that failed.
        what: &'static str,
        /// The client's error.
        #[source]
        cause: quorate_client::Error,
    },
    /// A system did not reach a stable state in time.
    #[error("{system} did not become stable within {waited_s} s: {why}")]
    NotReady {
        /// The name of the system.
        system: String,
        /// How long the benchmark waited, in seconds.
        waited_s: u64,
        /// The condition that was not met.
        why: String,
    },
    /// An etcd process, or a call to etcd's API, failed.
    #[error("etcd: {0}")]
    Etcd(String),
    /// An operation on a file, directory, process or thread failed.
    #[error("cannot {what}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// An internal error in the benchmark.
    #[error("internal error in the benchmark: {0}; please report it")]
    Internal(String),
}

impl BenchError {
    /// An I/O error. `what` completes the message "cannot ...".
    pub fn io(what: impl Into<String>, cause: io::Error) -> Self {
        Self::Io {
            what: what.into(),
            cause,
        }
    }

    /// The error for a system that did not become stable within `max_wait`.
    pub fn not_ready(system: &str, max_wait: Duration, why: impl Into<String>) -> Self {
        Self::NotReady {
            system: system.to_owned(),
            waited_s: max_wait.as_secs(),
            why: why.into(),
        }
    }

    /// Converts the error of a call to etcd's API. `what` names the call.
    pub fn etcd(what: &str) -> impl Fn(tonic::Status) -> Self + Copy {
        move |status| Self::Etcd(format!("{what}: {}", status.message()))
    }

    pub(crate) fn call(what: &'static str) -> impl FnOnce(quorate_client::Error) -> Self {
        move |cause| Self::Call { what, cause }
    }
}

impl From<JoinError> for BenchError {
    fn from(error: JoinError) -> Self {
        Self::Internal(error.to_string())
    }
}

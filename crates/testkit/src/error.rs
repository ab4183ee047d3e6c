//! The error type of the test kit.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a test could not be set up or continued. This is not a finding about the cluster's correctness.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KitError {
    /// An external command failed.
    #[error("`{command}` failed: {said}")]
    Command {
        /// The command and its arguments.
        command: String,
        /// The command's error output, or the reason why it did not start.
        said: String,
    },
    /// A file or directory of the test cannot be used.
    #[error("{}: {cause}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        cause: io::Error,
    },
    /// A process cannot be started or signalled.
    #[error("replica {name}: {why}")]
    Process {
        /// The replica's name.
        name: String,
        /// The reason.
        why: String,
    },
    /// The namespace cannot be entered.
    #[error("the network namespace {name} cannot be entered: {cause}")]
    Namespace {
        /// The namespace's name.
        name: String,
        /// The I/O error.
        #[source]
        cause: io::Error,
    },
    /// A request that the kit itself needs failed.
    #[error("a request of the test kit failed")]
    Client(#[from] quorate_client::Error),
    /// Waiting for a condition timed out.
    #[error("timed out after {patience:?} waiting until {what}: {last}")]
    Waited {
        /// The condition.
        what: String,
        /// The timeout that elapsed.
        patience: Duration,
        /// The last observed state.
        last: String,
    },
    /// The watch that collects the history failed, or a task of the load did.
    #[error("the watch that collects the history: {0}")]
    Watch(String),
}

impl KitError {
    pub(crate) fn file(path: impl Into<PathBuf>, cause: io::Error) -> Self {
        Self::File {
            path: path.into(),
            cause,
        }
    }

    pub(crate) fn timed_out(what: impl Into<String>, timeout: Duration, last: impl Into<String>) -> Self {
        Self::Waited {
            what: what.into(),
            patience: timeout,
            last: last.into(),
        }
    }
}

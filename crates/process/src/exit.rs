//! Errors of commands: one line on standard error, and an exit code.

use std::io;
use std::io::Write as _;

use quorate_client::{Error, Outcome};
use quorate_types::text::escape_control_chars;

/// Why a command failed. The message also tells the user what to do next.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The operation failed or the cluster rejected it.
    #[error("{0}")]
    Failed(String),
    /// The command line, the environment or a file is wrong; nothing was done.
    #[error("{0}")]
    Usage(String),
    /// The cluster did not respond before the deadline.
    #[error("{0}")]
    Unavailable(String),
    /// A fatal error, such as a disk failure, stopped the replica.
    #[error("{0}")]
    Fault(String),
    /// Standard output was closed, as by `quorate ... | head`. This is not an error.
    #[error("standard output was closed")]
    StdoutClosed,
}

impl Failure {
    /// The exit code; documented in `quorate --help`.
    pub fn code(&self) -> u8 {
        match self {
            Self::Failed(_) => 1,
            Self::Usage(_) => 2,
            Self::Unavailable(_) => 3,
            Self::Fault(_) => 4,
            Self::StdoutClosed => 0,
        }
    }

    /// Prints the error, with control characters escaped.
    pub fn print(&self) {
        if *self != Self::StdoutClosed {
            let _ = writeln!(
                std::io::stderr(),
                "quorate: {}",
                escape_control_chars(&self.to_string())
            );
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Unavailable { outcome, .. } => Self::Unavailable(match outcome {
                Outcome::NotExecuted => {
                    format!("{message}; check that --seeds lists a running replica, or raise --deadline-ms")
                }
                Outcome::Unknown => format!("{message}; check whether it took effect before you retry"),
            }),
            Error::Protocol { source, .. } => {
                let cause = source.map(|source| format!(": {source}")).unwrap_or_default();
                Self::Failed(format!(
                    "{message}{cause}; check that --seeds lists Quorate replicas of this version"
                ))
            }
            Error::Denied { .. } => Self::Failed(denial_with_flags(&message)),
            _ => Self::Failed(message),
        }
    }
}

/// A denial names the remedy for a program. This names that for a command.
fn denial_with_flags(message: &str) -> String {
    let (cause, remedy) = message.split_once("; ").unwrap_or((message, ""));
    if remedy.contains("operator_address") {
        // The client port of a replica with that setting denies every user.
        format!("{message} in --seeds or QUORATE_SEEDS")
    } else if cause.ends_with("needs a login") {
        format!(
            "{cause}; give the cluster's secret with --secret-file or QUORATE_SECRET_FILE, or a login with --user or \
             QUORATE_USER"
        )
    } else if remedy.contains("quorate secret password") {
        format!(
            "{cause}, because the secret is wrong or outdated; give the replicas' secret with --secret-file or \
             QUORATE_SECRET_FILE, or its `quorate secret login` with --user or QUORATE_USER, which take precedence. \
             For --password-file, use `quorate secret password worker` or `operator`. If the replicas have \
             certificates of their own, give their CA with --tls-ca"
        )
    } else {
        format!("{message}; check --user or QUORATE_USER, or --secret-file")
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::StdoutClosed
        } else {
            Self::Failed(format!("cannot write the output: {error}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::v1;

    use super::*;

    #[test]
    fn each_failure_maps_to_its_exit_code() {
        let line = || "why".to_owned();
        let cases = [
            (Failure::Failed(line()), 1),
            (Failure::Usage(line()), 2),
            (Failure::Unavailable(line()), 3),
            (Failure::Fault(line()), 4),
        ];
        for (failure, code) in cases {
            assert_eq!(failure.code(), code);
            assert_eq!(failure.to_string(), "why");
        }
    }

    #[test]
    fn client_errors_map_to_failures_with_advice() {
        let unavailable = |outcome| Error::Unavailable {
            outcome,
            why: "no replica responded".to_owned(),
        };
        let cases: [(&str, Error, fn(String) -> Failure, &str); 5] = [
            (
                "rejected",
                Error::Refused {
                    reason: v1::Reason::CollectionExists,
                    message: "collection \"a\" exists".to_owned(),
                    milvus_code: 65_535,
                },
                Failure::Failed,
                "collection \"a\" exists (REASON_COLLECTION_EXISTS)",
            ),
            (
                "malformed",
                Error::Invalid {
                    field: "name".to_owned(),
                    message: "is too long".to_owned(),
                },
                Failure::Failed,
                "name: is too long",
            ),
            (
                "not executed",
                unavailable(Outcome::NotExecuted),
                Failure::Unavailable,
                "no replica responded; nothing was executed; check that --seeds lists a running replica, or raise \
                 --deadline-ms",
            ),
            (
                "unknown outcome",
                unavailable(Outcome::Unknown),
                Failure::Unavailable,
                "no replica responded; the request may or may not have been executed; check whether it took effect before you retry",
            ),
            (
                "the server is not Quorate",
                Error::Protocol {
                    message: "Unimplemented".to_owned(),
                    source: Some("what?".into()),
                },
                Failure::Failed,
                "Unimplemented: what?; check that --seeds lists Quorate replicas of this version",
            ),
        ];
        for (name, error, variant, message) in cases {
            let message = message.to_owned();
            assert_eq!(Failure::from(error), variant(message), "{name}");
        }
    }

    #[test]
    fn closed_pipe_is_not_an_error() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::from(closed), Failure::StdoutClosed);
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert!(matches!(Failure::from(full), Failure::Failed(_)));
    }
}

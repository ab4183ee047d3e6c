//! Startup errors. Each message is one line that says what to do.

use std::fmt;
use std::io;

use quorate_etcd::LeasePolicyError;
use quorate_replica::ConfigError;
use quorate_store::OpenError;
use quorate_tls::TlsError;
use quorate_types::{MemberName, NameError};

/// Why a coordinator did not start. Everything that was already opened has been closed again.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No name was given.
    #[error("the replica has no name; give it one of the names in the list of replicas")]
    NoName,
    /// The name is not a valid replica name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The list of replicas is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An address in the list has port 0, which other replicas cannot connect to.
    #[error(
        "the address {address} of replica {name} has port 0; list the port that the other replicas connect \
         to"
    )]
    PortZero {
        /// The replica that the address belongs to.
        name: MemberName,
        /// The address.
        address: String,
    },
    /// A value of the lease policy is out of range.
    #[error(transparent)]
    Leases(#[from] LeasePolicyError),
    /// Neither a data directory nor a store was given.
    #[error(
        "no data directory is set; give a data directory with --data-dir or data_dir. If this replica has run without \
         one, its data is in quorate-data in the working directory of that time"
    )]
    NoStore,
    /// A TLS file cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A port cannot be bound, or the settings do not protect it. Then `cause` has the kind `InvalidInput`.
    #[error("{}", listen_message(.what, .address, .cause))]
    Listen {
        /// The purpose of the port.
        what: Port,
        /// `host:port`.
        address: String,
        /// The operating system's error.
        #[source]
        cause: io::Error,
    },
    /// The data directory cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
}

/// The cause of a [`StartError::Listen`] that the settings are to blame for. Programs match on `StartError` without a
/// wildcard, so it cannot gain a variant.
#[derive(Debug, thiserror::Error)]
#[error("the replica was not started")]
struct Refusal {
    why: String,
}

impl StartError {
    /// The settings do not allow opening this port. `why` is the whole message.
    pub(crate) fn refused(what: Port, address: &str, why: impl Into<String>) -> Self {
        Self::Listen {
            what,
            address: address.to_owned(),
            cause: io::Error::new(io::ErrorKind::InvalidInput, Refusal { why: why.into() }),
        }
    }

    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Listen { cause, .. } if refusal(cause).is_some())
    }
}

fn refusal(cause: &io::Error) -> Option<&Refusal> {
    cause.get_ref()?.downcast_ref()
}

/// The purpose of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Clients (gRPC).
    Clients,
    /// The other replicas (gRPC).
    Peers,
    /// The connections by which peers detect that this replica has crashed.
    Liveness,
    /// Probes, metrics and the console.
    Http,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Clients => "clients",
            Self::Peers => "peers",
            Self::Liveness => "liveness links",
            Self::Http => "HTTP",
        })
    }
}

fn listen_message(what: &Port, address: &str, cause: &io::Error) -> String {
    if let Some(refusal) = refusal(cause) {
        return refusal.why.clone();
    }
    match cause.kind() {
        io::ErrorKind::AddrInUse => format!(
            "the address {address} (for {what}) is in use; stop the program that uses it, or choose another \
             port"
        ),
        io::ErrorKind::AddrNotAvailable => format!(
            "the address {address} (for {what}) does not belong to this machine; bind to a local address, \
             or to 0.0.0.0"
        ),
        io::ErrorKind::PermissionDenied => format!(
            "no permission to listen on {address} (for {what}); choose a port above 1023, or run as another \
             user"
        ),
        _ => format!("cannot listen on {address} (for {what}); check the host and the port"),
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, Other, PermissionDenied};

    use super::*;

    #[test]
    fn every_error_is_one_line_that_says_what_to_do() {
        let listen = |kind: io::ErrorKind| StartError::Listen {
            what: Port::Peers,
            address: "0.0.0.0:2380".to_owned(),
            cause: kind.into(),
        };
        let cases = [
            (
                listen(AddrInUse),
                "the address 0.0.0.0:2380 (for peers) is in use; stop",
            ),
            (listen(AddrNotAvailable), "does not belong to this machine; bind"),
            (listen(PermissionDenied), "choose a port above 1023"),
            (listen(Other), "check the host and the port"),
            (StartError::NoName, "has no name; give it"),
            (StartError::NoStore, "give a data directory"),
            (StartError::Name(NameError::Empty), "name is empty"),
            (StartError::Config(ConfigError::GroupSize(2)), "list 1, 3 or 5"),
        ];
        for (error, want) in cases {
            let line = error.to_string();
            assert!(line.contains(want) && !line.contains('\n'), "{line}");
            let has_cause = matches!(error, StartError::Listen { .. });
            assert_eq!(error.source().is_some(), has_cause, "{line}");
        }
    }
}

//! Errors of a local cluster.

use std::io;
use std::path::PathBuf;

/// Why an operation on a local cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// A port of the balancer cannot be opened.
    #[error("cannot listen on port {port}")]
    Listen {
        /// The port.
        port: u16,
        /// The error of the operating system.
        #[source]
        cause: std::io::Error,
    },
    /// The program could not be started.
    #[error("{} cannot be started", .program.display())]
    Spawn {
        /// The program.
        program: PathBuf,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// A directory or file of the cluster could not be created.
    #[error("{} cannot be created", .path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// No free ports were found.
    #[error(
        "cannot find {wanted} free ports on 127.0.0.1 between 15000 and 31999; stop some programs that listen there"
    )]
    Ports {
        /// The number of ports needed.
        wanted: usize,
    },
    /// The replica is already running.
    #[error("replica {0} is already running")]
    Running(String),
    /// The replica is not running.
    #[error("replica {0} is not running")]
    NotRunning(String),
    /// A signal could not be sent.
    #[error("replica {name} cannot be signalled")]
    Signal {
        /// The replica's name.
        name: String,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// A replica exited before the cluster was ready.
    #[error("replica {name} exited ({how}); the end of its log {}:\n{tail}", .log.display())]
    Exited {
        /// The replica's name.
        name: String,
        /// Its exit status.
        how: String,
        /// The path of its log.
        log: PathBuf,
        /// The last lines of its log.
        tail: String,
    },
    /// The cluster was not ready in time.
    #[error("the cluster was not ready after {after_ms} ms: {why}")]
    NotReady {
        /// How long the caller waited, in milliseconds.
        after_ms: u128,
        /// The condition that was not met.
        why: String,
    },
    /// The client rejected its seed addresses.
    #[error(transparent)]
    Client(#[from] quorate_client::Error),
}

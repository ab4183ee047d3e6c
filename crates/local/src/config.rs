//! The configuration of a local cluster.

use std::path::{Path, PathBuf};

use quorate_client::Credentials;
use quorate_tls::{BuiltInLogin, Secrets};

/// Settings of a [`Cluster`](crate::Cluster).
#[derive(Debug, Clone)]
#[must_use = "nothing runs before `Cluster::start`"]
pub struct ClusterConfig {
    pub(crate) program: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) replicas: usize,
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<(String, String)>,
    /// The login of the cluster's own clients.
    pub(crate) login: Option<Credentials>,
}

impl ClusterConfig {
    /// Three replicas of `program` (a `quorate` binary), with their data and logs under `directory`.
    pub fn new(program: impl AsRef<Path>, directory: impl AsRef<Path>) -> Self {
        Self {
            program: program.as_ref().to_owned(),
            directory: directory.as_ref().to_owned(),
            replicas: 3,
            arguments: Vec::new(),
            variables: Vec::new(),
            login: None,
        }
    }

    /// How many replicas: one, three or five.
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = replicas;
        self
    }

    /// The timeout profile: `lan`, `zone` or `region`.
    pub fn profile(self, profile: &str) -> Self {
        self.argument("--profile").argument(profile)
    }

    /// The filter of the replicas' logs.
    pub fn log(self, filter: &str) -> Self {
        self.argument("--log").argument(filter)
    }

    /// Closes the cluster with `secret`. Its clients then log in as the operator, over TLS.
    ///
    /// # Panics
    /// If that is no valid secret.
    pub fn secret(mut self, secret: &str) -> Self {
        let secrets = Secrets::parse(secret, "the local cluster's secret").expect("a valid secret");
        let user = BuiltInLogin::Operator.name();
        self.login = Some(Credentials::new(user, secrets.first().password(user)));
        self.variable("QUORATE_SECRET", secret)
    }

    /// Sets an environment variable of every replica.
    pub fn variable(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.variables.push((name.into(), value.into()));
        self
    }

    /// Adds an argument to every replica's `serve` command.
    pub fn argument(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }
}

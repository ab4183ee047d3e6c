//! A cluster of real replicas, and commands run against it.

use std::process::{Command, Output, Stdio};
use std::time::Duration;

use quorate_local::{Cluster, Plan};
use serde_json::Value;
use tempfile::TempDir;

/// The timeout of every wait in these tests. It is far longer than any step takes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
const DEADLINE_MS: &str = "60000";

/// A test cluster and its directory.
pub(crate) struct House {
    pub(crate) cluster: Cluster,
    _directory: TempDir,
}

/// The exit code and the output of a command.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl House {
    /// Starts a cluster of this size, and waits for a leader.
    pub(crate) async fn of(replicas: usize) -> Self {
        Self::with_flags(replicas, &[]).await
    }

    /// Like [`Self::of`], with further flags for `serve`.
    pub(crate) async fn with_flags(replicas: usize, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let plan = Plan::new(env!("CARGO_BIN_EXE_quorate"), directory.path()).replicas(replicas);
        let plan = flags.iter().copied().fold(plan, Plan::argument);
        let cluster = Cluster::start(plan).await.unwrap();
        cluster.ready(PATIENCE).await.unwrap();
        Self {
            cluster,
            _directory: directory,
        }
    }

    /// Runs a command against the cluster, with a deadline that suits a slow machine.
    pub(crate) fn say(&self, arguments: &[&str]) -> Said {
        run(self.command(arguments))
    }

    /// Runs a command that must succeed with an empty standard error, and returns its standard output.
    pub(crate) fn works(&self, arguments: &[&str]) -> String {
        let output = self.say(arguments);
        assert_eq!(
            (output.code, output.err.as_str()),
            (Some(0), ""),
            "{arguments:?}: {output:?}"
        );
        output.out
    }

    /// Runs a command that must succeed, and parses its one line of JSON.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let mut arguments = arguments.to_vec();
        arguments.extend(["--output", "json"]);
        let out = self.works(&arguments);
        assert_eq!(out.lines().count(), 1, "one object on one line: {out}");
        serde_json::from_str(&out).unwrap()
    }

    /// Runs a command that must fail with exit code 1, and returns its error line.
    pub(crate) fn refused(&self, arguments: &[&str]) -> String {
        let output = self.say(arguments);
        output.assert_failed(1, arguments);
        output.err
    }

    /// Builds a command with the cluster's seeds.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quorate(arguments);
        let seeds = self.cluster.seeds().join(",");
        command.args(["--seeds", &seeds]);
        if !arguments.contains(&"--deadline-ms") {
            command.args(["--deadline-ms", DEADLINE_MS]);
        }
        command
    }
}

impl Said {
    /// Asserts this exit code, one line on standard error, and no control characters in either output.
    pub(crate) fn assert_failed(&self, code: i32, arguments: &[&str]) {
        assert_eq!(self.code, Some(code), "{arguments:?}: {self:?}");
        assert_eq!(self.err.lines().count(), 1, "{arguments:?}: {self:?}");
        assert!(self.err.starts_with("quorate: "), "{arguments:?}: {self:?}");
        let controls = |text: &str| text.chars().any(|c| c.is_control() && c != '\n');
        assert!(
            !controls(&self.out) && !controls(&self.err),
            "{arguments:?}: {self:?}"
        );
    }
}

/// Builds a command that inherits no connection settings from the environment.
pub(crate) fn quorate(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command
        .args(arguments)
        .env_remove("QUORATE_SEEDS")
        .env_remove("QUORATE_TLS_CA")
        .env_remove("QUORATE_TLS_CERT")
        .env_remove("QUORATE_TLS_KEY")
        .env_remove("QUORATE_USER")
        .env_remove("QUORATE_PASSWORD_FILE")
        .stdin(Stdio::null());
    command
}

/// Runs a command to its end.
pub(crate) fn run(mut command: Command) -> Said {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();
    Said {
        code: status.code(),
        out: String::from_utf8(stdout).unwrap(),
        err: String::from_utf8(stderr).unwrap(),
    }
}

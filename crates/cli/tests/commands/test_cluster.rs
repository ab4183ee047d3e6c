//! Test helpers that start a cluster of real replicas, and run `quorate` commands against it.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use quorate_local::{Cluster, ClusterConfig};
use quorate_wait::Wait;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

/// The timeout of every wait in these tests. It is far longer than any step takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const WAIT: Wait = Wait::new(TIMEOUT, Duration::from_millis(50));
const DEADLINE_MS: &str = "60000"; // Long enough for a slow machine.

pub(crate) struct TestCluster {
    pub(crate) local: Cluster,
    _directory: TempDir,
}

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl TestCluster {
    /// Starts a cluster of this size, and waits for a leader.
    pub(crate) async fn start(replicas: usize) -> Self {
        Self::with_flags(replicas, &[]).await
    }

    pub(crate) async fn with_flags(replicas: usize, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = ClusterConfig::new(env!("CARGO_BIN_EXE_quorate"), directory.path()).replicas(replicas);
        let config = flags.iter().copied().fold(config, ClusterConfig::argument);
        let local = Cluster::start(config).await.unwrap();
        local.ready(TIMEOUT).await.unwrap();
        Self {
            local,
            _directory: directory,
        }
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        run(self.command(arguments))
    }

    /// Runs a command that must succeed with an empty standard error, and returns its standard output.
    pub(crate) fn succeeds(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(
            (output.code, output.err.as_str()),
            (Some(0), ""),
            "{arguments:?}: {output:?}"
        );
        output.out
    }

    /// Runs a command that must succeed, and parses each line of its JSON output.
    pub(crate) fn json_rows(&self, arguments: &[&str]) -> Vec<Value> {
        let out = self.succeeds(&[arguments, &["--output", "json"]].concat());
        out.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    /// Like [`Self::json_rows`], for a command that must print exactly one line.
    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let mut rows = self.json_rows(arguments);
        assert_eq!(rows.len(), 1, "{arguments:?}: {rows:?}");
        rows.remove(0)
    }

    /// Creates a collection with a primary key and a vector, and returns its id.
    pub(crate) fn create_collection(&self, name: &str, flags: &[&str]) -> u64 {
        let fields = words("--field id:int64,primary --field vec:float_vector,dim=8");
        let created = self.json(&[&["catalog", "collection", "create", name], &fields[..], flags].concat());
        created["collection_id"].as_u64().unwrap()
    }

    /// Runs a command that must fail with exit code 1, and returns its error line.
    pub(crate) fn fails(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        output.assert_failed(1, arguments);
        output.err
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quorate(arguments);
        let seeds = self.local.seeds().join(",");
        command.args(["--seeds", &seeds]);
        if !arguments.contains(&"--deadline-ms") {
            command.args(["--deadline-ms", DEADLINE_MS]);
        }
        command
    }
}

impl CommandOutput {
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
        .env_remove("QUORATE_SECRET")
        .env_remove("QUORATE_SECRET_FILE")
        .stdin(Stdio::null());
    command
}

/// Sets what the command inherits. A test that sends SIGHUP needs this, because the tests may run under `nohup`.
#[allow(unsafe_code, reason = "the standard library cannot set a signal's action")]
pub(crate) fn set_signal_action(command: &mut Command, signal: Signal, action: libc::sighandler_t) {
    // Safety: the closure only makes a system call.
    unsafe {
        command.pre_exec(move || {
            libc::signal(signal.as_raw(), action);
            Ok(())
        });
    }
}

/// Runs a command whose standard output is a pipe without a reader.
pub(crate) fn run_with_closed_output(mut command: Command) -> CommandOutput {
    let (_, closed) = std::io::pipe().unwrap();
    command.stdout(closed);
    run(command)
}

pub(crate) fn run(mut command: Command) -> CommandOutput {
    let Output {
        status,
        stdout,
        stderr,
    } = command.output().unwrap();
    CommandOutput {
        code: status.code(),
        out: String::from_utf8(stdout).unwrap(),
        err: String::from_utf8(stderr).unwrap(),
    }
}

/// Runs a command that needs no cluster, or that names its own seeds.
pub(crate) fn run_quorate(arguments: &[&str]) -> CommandOutput {
    run(quorate(arguments))
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// The sorted names of a directory's entries.
pub(crate) fn file_names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

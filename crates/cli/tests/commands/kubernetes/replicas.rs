//! Test helpers that run real replicas named like pods, and run `quorate` commands in the background.

use std::process::{Command, Stdio};

use quorate_local::free_ports;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr};
use tokio::time::timeout;

use crate::test_cluster::{TIMEOUT, quorate, run};

/// Replica processes named `q-0`, `q-1`, ... The first three form the cluster, and the others join it.
pub(super) struct Replicas {
    pub(super) directory: TempDir,
    ports: Vec<u16>,
    processes: Vec<Child>,
    flags: Vec<String>,
}

impl Replicas {
    pub(super) fn start(count: usize) -> Self {
        Self::with_flags(count, &[])
    }

    pub(super) fn with_flags(count: usize, flags: &[&str]) -> Self {
        let mut replicas = Self {
            directory: tempfile::tempdir().unwrap(),
            ports: free_ports(15).unwrap(),
            processes: Vec::new(),
            flags: flags.iter().map(ToString::to_string).collect(),
        };
        replicas.grow(count);
        replicas
    }

    pub(super) fn grow(&mut self, count: usize) {
        for ordinal in self.processes.len()..count {
            let entry = |n: usize| {
                let ports = &self.ports[3 * n..];
                format!("q-{n}=127.0.0.1:{}/{}/{}", ports[0], ports[1], ports[2])
            };
            let list: Vec<_> = (0..3)
                .chain((ordinal >= 3).then_some(ordinal))
                .map(entry)
                .collect();
            let name = format!("q-{ordinal}");
            let mut command = quorate(&["serve", "--name", &name, "--replicas", &list.join(",")]);
            command.args(["--http", "off", "--log", "off"]);
            command.args((ordinal >= 3).then_some("--join")).args(&self.flags);
            command.arg("--data-dir").arg(self.directory.path().join(name));
            self.processes.push(spawn(command));
        }
    }

    pub(super) async fn wipe_and_restart(&mut self) {
        for mut process in self.processes.drain(..) {
            process.kill().await.unwrap();
        }
        self.directory = tempfile::tempdir().unwrap();
        self.grow(3);
    }

    pub(super) fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    pub(super) fn add_seeds(&self, mut command: Command) -> Command {
        command.args(["--seeds", &self.client_address(), "--deadline-ms", "60000"]);
        command
    }

    pub(super) fn voters(&self) -> Vec<String> {
        let listed = run(self.add_seeds(quorate(&["member", "list", "--output", "json"])));
        let members = listed
            .out
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        let voters = members.filter(|member| member["voter"] == true);
        let mut names: Vec<_> = voters
            .map(|member| member["name"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        names
    }
}

fn spawn(command: Command) -> Child {
    let mut command = tokio::process::Command::from(command);
    command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

/// Runs a command until it exits, checks its exit code, and returns its log.
pub(super) async fn expect_exit(command: Command, code: i32) -> String {
    let output = timeout(TIMEOUT, spawn(command).wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(code), "{log}");
    log
}

pub(super) struct BackgroundCommand {
    pub(super) process: Child,
    log: Lines<BufReader<ChildStderr>>,
}

impl BackgroundCommand {
    pub(super) fn start(command: Command) -> Self {
        let mut process = spawn(command);
        let log = BufReader::new(process.stderr.take().unwrap()).lines();
        Self { process, log }
    }

    pub(super) async fn wait_for_log(&mut self, text: &str) {
        let found = async { while !self.log.next_line().await.unwrap().expect(text).contains(text) {} };
        timeout(TIMEOUT, found).await.expect(text);
    }
}

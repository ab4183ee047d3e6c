//! Runs simulated workers in child processes.
//!
//! Each process is an ordinary `quorate worker`. Its output shows when a worker's session is confirmed or
//! ends, and confirmations are timed by this process's clock.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::clock::now_ns;
use crate::error::BenchError;

const WORKER_DEADLINE_MS: u32 = 600_000;
/// The number of workers that one process's thread can serve without falling behind.
const WORKERS_PER_PROCESS: usize = 25_000;
/// Moves all threads of a process to the idle scheduling class; the process id is appended. Otherwise, at
/// every step of an election, the kernel first lets the workers finish a time slice of several milliseconds.
/// On a machine that stays busy, workers in this class starve and lose their sessions.
const IDLE_PRIORITY_COMMAND: [&str; 5] = ["chrt", "--all-tasks", "--idle", "--pid", "0"];
/// File descriptors that a process needs besides its workers' connections.
const OTHER_FILES: usize = 300;

/// A set of worker processes. Dropping it kills them all.
pub(crate) struct WorkerPool {
    program: PathBuf,
    seeds: String,
    /// Each process, with the task that reads its output.
    processes: Vec<(Child, AbortHandle)>,
    shared: Arc<SharedStatus>,
    readers: JoinSet<()>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct WorkerSpec<'a> {
    /// The value of `quorate worker --kind`.
    pub(crate) kind: &'a str,
    /// The prefix of the workers' names.
    pub(crate) name: &'a str,
    pub(crate) count: usize,
    /// Connections to each replica, shared by the workers.
    pub(crate) connections: usize,
    pub(crate) ttl: Duration,
    pub(crate) arguments: &'a [&'a str],
}

/// What the workers have reported since the last reset.
#[derive(Debug, Clone, Default)]
pub(crate) struct PoolStatus {
    /// For each worker whose session is confirmed now, the time of the latest confirmation.
    pub(crate) ready_ns: BTreeMap<String, u64>,
    /// The number of workers whose session was closed, or fenced (ended by the cluster).
    pub(crate) closed: usize,
    /// The number of processes that exited without being killed by the pool.
    exited: usize,
}

#[derive(Default)]
struct SharedStatus {
    status: Mutex<PoolStatus>,
    changes: watch::Sender<u64>,
}

impl SharedStatus {
    fn lock(&self) -> MutexGuard<'_, PoolStatus> {
        self.status.lock()
    }

    fn update(&self, update: impl FnOnce(&mut PoolStatus)) {
        update(&mut self.lock());
        self.changes.send_modify(|changes| *changes += 1);
    }
}

impl WorkerPool {
    pub(crate) fn new(program: PathBuf, seeds: &[String]) -> Self {
        Self {
            program,
            seeds: seeds.join(","),
            processes: Vec::new(),
            shared: Arc::default(),
            readers: JoinSet::new(),
        }
    }

    pub(crate) fn spawn(&mut self, spec: &WorkerSpec<'_>, replicas: usize) -> Result<(), BenchError> {
        let processes = processes_needed(spec, replicas, open_files_max());
        for index in 0..processes {
            let share = |all: usize| all * (index + 1) / processes - all * index / processes;
            let first = 1 + spec.count * index / processes;
            self.start(spec, first, share(spec.count), share(spec.connections).max(1))?;
        }
        Ok(())
    }

    fn start(
        &mut self,
        spec: &WorkerSpec<'_>,
        first: usize,
        count: usize,
        connections: usize,
    ) -> Result<(), BenchError> {
        let mut command = Command::new(&self.program);
        command
            .args(["worker", "--output", "json", "--quiet", "--seeds", &self.seeds])
            .args(["--kind", spec.kind, "--name", spec.name])
            .args(["--first", &first.to_string(), "--count", &count.to_string()])
            .args(["--connections", &connections.to_string()])
            .args(["--ttl-ms", &spec.ttl.as_millis().to_string()])
            .args(["--deadline-ms", &WORKER_DEADLINE_MS.to_string()])
            .args(spec.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command
            .spawn()
            .map_err(|cause| BenchError::io(format!("start {}", self.program.display()), cause))?;
        let lines = child.stdout.take();
        let lines = lines
            .ok_or_else(|| BenchError::Internal("a worker process has no standard output".to_owned()))?;
        let reader = self.readers.spawn(read_events(lines, Arc::clone(&self.shared)));
        self.processes.push((child, reader));
        Ok(())
    }

    /// Lets the workers use only processor time that would otherwise be idle.
    pub(crate) async fn lower_priority(&self) -> Result<(), BenchError> {
        let [program, arguments @ ..] = IDLE_PRIORITY_COMMAND;
        for pid in self.pids() {
            let mut command = Command::new(program);
            let result = command.args(arguments).arg(pid.to_string()).status().await;
            let what = || format!("lower the priority of worker process {pid} with {program}");
            let status = result.map_err(|cause| BenchError::io(what(), cause))?;
            if !status.success() {
                return Err(BenchError::Internal(format!("cannot {}: {status}", what())));
            }
        }
        Ok(())
    }

    pub(crate) fn reset_status(&self) {
        self.shared.update(|status| *status = PoolStatus::default());
    }

    /// Waits until `count` sessions are confirmed or closed. Fails if a worker process exits.
    pub(crate) async fn wait_for_sessions(
        &self,
        count: usize,
        max_wait: Duration,
    ) -> Result<PoolStatus, BenchError> {
        let mut changes = self.shared.changes.subscribe();
        let all_reported = async {
            loop {
                {
                    let status = self.shared.lock();
                    if status.ready_ns.len() + status.closed >= count || status.exited > 0 {
                        return status.clone();
                    }
                }
                // Cannot fail, because `self` owns the sender.
                let _ = changes.changed().await;
            }
        };
        let why = match timeout(max_wait, all_reported).await {
            Ok(status) if status.exited == 0 => return Ok(status),
            Ok(_) => "a worker process exited; see its error output".to_owned(),
            Err(_) => {
                let status = self.shared.lock();
                let (ready, closed) = (status.ready_ns.len(), status.closed);
                format!("of {count} sessions, {ready} are confirmed and {closed} have ended")
            }
        };
        Err(BenchError::not_ready("the workers", max_wait, why))
    }

    /// Sends SIGKILL to the process that was started last.
    pub(crate) async fn kill_last(&mut self) -> Result<(), BenchError> {
        let last = self.processes.pop();
        let (mut last, reader) =
            last.ok_or_else(|| BenchError::Internal("there is no worker process to kill".to_owned()))?;
        reader.abort();
        let killed = last.kill().await;
        killed.map_err(|cause| BenchError::io("kill a worker", cause))
    }

    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> + use<'_> {
        self.processes.iter().filter_map(|(process, _)| process.id())
    }
}

async fn read_events(lines: ChildStdout, shared: Arc<SharedStatus>) {
    let mut lines = BufReader::new(lines).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let at_ns = now_ns();
        let line: Value = serde_json::from_str(&line).unwrap_or_default();
        let worker = line["worker"].as_str().unwrap_or_default();
        shared.update(|status| match line["event"].as_str() {
            Some("ready") => drop(status.ready_ns.insert(worker.to_owned(), at_ns)),
            // The session is disconnected, but not known to have expired.
            Some("in jeopardy") => drop(status.ready_ns.remove(worker)),
            Some("fenced" | "closed") => status.closed += 1,
            _ => {}
        });
    }
    shared.update(|status| status.exited += 1);
}

/// The number of processes needed to stay within the limits on workers and open files per process.
fn processes_needed(spec: &WorkerSpec<'_>, replicas: usize, open_files_max: usize) -> usize {
    let connections = open_files_max.saturating_sub(OTHER_FILES) / replicas.max(1);
    let for_connections = spec.connections.div_ceil(connections.max(1));
    for_connections
        .max(spec.count.div_ceil(WORKERS_PER_PROCESS))
        .max(1)
}

/// The hard limit on open files per process.
pub(crate) fn open_files_max() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    maximum.map_or(usize::MAX, |maximum| {
        usize::try_from(maximum).unwrap_or(usize::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_count_respects_worker_and_file_limits() {
        let cases = [
            ("a few workers", 10, 1, 1_024, 1),
            ("many workers on few connections", 100_000, 1_000, 20_000, 4),
            ("many connections", 10_000, 10_000, 20_000, 2),
            ("a low limit on open files", 1_000, 1_000, 1_024, 5),
            ("a limit of zero open files", 2, 2, 0, 2),
        ];
        for (name, count, connections, open_files, want) in cases {
            let spec = WorkerSpec {
                count,
                connections,
                ..WorkerSpec::default()
            };
            assert_eq!(processes_needed(&spec, 3, open_files), want, "{name}");
        }
    }
}

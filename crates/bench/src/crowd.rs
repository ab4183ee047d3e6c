//! Simulated workers, in processes of their own.
//!
//! Promises: each process is a `quorate worker`, so they are workers that anybody can start; when one of them was confirmed, or
//! is over, is known from the lines that it prints, by this process's clock; they can be made to take only the time that nobody else wants. Dropping the crowd kills all of them. Left out on purpose:
//! what they do with their work.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::clock::now_ns;
use crate::error::BenchError;

/// How long one of them may wait for the cluster.
const PATIENCE_MS: u32 = 600_000;
/// Workers in one process: what one thread serves without being late.
const WORKERS_PER_PROCESS: usize = 25_000;
/// The time that nobody else wants, for all threads of a process, whose id follows. Otherwise the kernel lets workers finish their turn of some
/// milliseconds first, at every step of an election. On a machine that is busy for long they would get nothing, and lose their sessions.
const WHEN_IDLE: [&str; 5] = ["chrt", "--all-tasks", "--idle", "--pid", "0"];
/// Open files of a process that are no connections of its workers.
const OTHER_FILES: usize = 300;

/// See the module.
pub(crate) struct Crowd {
    program: PathBuf,
    seeds: String,
    /// Each with the task that listens to it.
    processes: Vec<(Child, AbortHandle)>,
    heard: Arc<Heard>,
    listeners: JoinSet<()>,
}

/// Workers that are alike.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hired<'a> {
    /// As `quorate worker` names it.
    pub(crate) kind: &'a str,
    /// The beginning of their names.
    pub(crate) name: &'a str,
    pub(crate) count: usize,
    /// To each replica; they share them.
    pub(crate) connections: usize,
    pub(crate) ttl: Duration,
    /// More arguments.
    pub(crate) arguments: &'a [&'a str],
}

/// What they have said since it was forgotten last.
#[derive(Debug, Clone, Default)]
pub(crate) struct Said {
    /// When their sessions were confirmed, at first or again: of those that are now, by the workers' names.
    pub(crate) ready_ns: BTreeMap<String, u64>,
    /// Workers whose session is over.
    pub(crate) over: usize,
    /// Processes that have ended by themselves.
    ended: usize,
}

#[derive(Default)]
struct Heard {
    said: Mutex<Said>,
    changes: watch::Sender<u64>,
}

impl Heard {
    fn lock(&self) -> MutexGuard<'_, Said> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self, hear: impl FnOnce(&mut Said)) {
        hear(&mut self.lock());
        self.changes.send_modify(|changes| *changes += 1);
    }
}

impl Crowd {
    /// Nobody yet; they will look for the cluster at `seeds`.
    pub(crate) fn new(program: PathBuf, seeds: &[String]) -> Self {
        Self {
            program,
            seeds: seeds.join(","),
            processes: Vec::new(),
            heard: Arc::default(),
            listeners: JoinSet::new(),
        }
    }

    /// Starts workers, in as many processes as they need.
    pub(crate) fn hire(&mut self, hired: &Hired<'_>, replicas: usize) -> Result<(), BenchError> {
        let parts = parts(hired, replicas, open_files_max());
        for part in 0..parts {
            let share = |all: usize| all * (part + 1) / parts - all * part / parts;
            let first = 1 + hired.count * part / parts;
            self.start(hired, first, share(hired.count), share(hired.connections).max(1))?;
        }
        Ok(())
    }

    fn start(
        &mut self,
        hired: &Hired<'_>,
        first: usize,
        count: usize,
        connections: usize,
    ) -> Result<(), BenchError> {
        let mut command = Command::new(&self.program);
        command
            .args(["worker", "--output", "json", "--quiet", "--seeds", &self.seeds])
            .args(["--kind", hired.kind, "--name", hired.name])
            .args(["--first", &first.to_string(), "--count", &count.to_string()])
            .args(["--connections", &connections.to_string()])
            .args(["--ttl-ms", &hired.ttl.as_millis().to_string()])
            .args(["--deadline-ms", &PATIENCE_MS.to_string()])
            .args(hired.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command
            .spawn()
            .map_err(|cause| BenchError::io(format!("start {}", self.program.display()), cause))?;
        let lines = child.stdout.take();
        let lines =
            lines.ok_or_else(|| BenchError::Broken("a worker process has no standard output".to_owned()))?;
        let listener = self.listeners.spawn(listen(lines, Arc::clone(&self.heard)));
        self.processes.push((child, listener));
        Ok(())
    }

    /// From now on they get only the time that nobody else wants.
    pub(crate) async fn give_way(&self) -> Result<(), BenchError> {
        let [program, arguments @ ..] = WHEN_IDLE;
        for pid in self.pids() {
            let mut command = Command::new(program);
            let done = command.args(arguments).arg(pid.to_string()).status().await;
            let what = || format!("lower the priority of worker process {pid} with {program}");
            let status = done.map_err(|cause| BenchError::io(what(), cause))?;
            if !status.success() {
                return Err(BenchError::Broken(format!("cannot {}: {status}", what())));
            }
        }
        Ok(())
    }

    /// Forgets what was said.
    pub(crate) fn forget(&self) {
        self.heard.hear(|said| *said = Said::default());
    }

    /// Waits until so many sessions are confirmed, or over; gives what was said.
    pub(crate) async fn settled(&self, count: usize, patience: Duration) -> Result<Said, BenchError> {
        let mut changes = self.heard.changes.subscribe();
        let all = async {
            loop {
                {
                    let said = self.heard.lock();
                    if said.ready_ns.len() + said.over >= count || said.ended > 0 {
                        return said.clone();
                    }
                }
                // The sender is ours.
                let _ = changes.changed().await;
            }
        };
        let why = match timeout(patience, all).await {
            Ok(said) if said.ended == 0 => return Ok(said),
            Ok(_) => "a worker process exited; see its error output".to_owned(),
            Err(_) => {
                let said = self.heard.lock();
                let (ready, over) = (said.ready_ns.len(), said.over);
                format!("of {count} sessions, {ready} are confirmed and {over} have ended")
            }
        };
        Err(BenchError::Unsettled {
            system: "the workers".to_owned(),
            after_s: patience.as_secs(),
            why,
        })
    }

    /// Kills the process that was started last, as `kill -9` does.
    pub(crate) async fn kill_last(&mut self) -> Result<(), BenchError> {
        let last = self.processes.pop();
        let (mut last, listener) =
            last.ok_or_else(|| BenchError::Broken("there is no worker process to kill".to_owned()))?;
        listener.abort();
        let killed = last.kill().await;
        killed.map_err(|cause| BenchError::io("kill a worker", cause))
    }

    /// The process ids.
    pub(crate) fn pids(&self) -> impl Iterator<Item = u32> + use<'_> {
        self.processes.iter().filter_map(|(process, _)| process.id())
    }
}

async fn listen(lines: ChildStdout, heard: Arc<Heard>) {
    let mut lines = BufReader::new(lines).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let at_ns = now_ns();
        let line: Value = serde_json::from_str(&line).unwrap_or_default();
        let worker = line["worker"].as_str().unwrap_or_default();
        heard.hear(|said| match line["event"].as_str() {
            Some("ready") => drop(said.ready_ns.insert(worker.to_owned(), at_ns)),
            Some("in jeopardy") => drop(said.ready_ns.remove(worker)),
            Some("fenced" | "closed") => said.over += 1,
            _ => {}
        });
    }
    heard.hear(|said| said.ended += 1);
}

/// How many processes it takes.
fn parts(hired: &Hired<'_>, replicas: usize, open_files_max: usize) -> usize {
    let connections = open_files_max.saturating_sub(OTHER_FILES) / replicas.max(1);
    let for_connections = hired.connections.div_ceil(connections.max(1));
    for_connections
        .max(hired.count.div_ceil(WORKERS_PER_PROCESS))
        .max(1)
}

/// Files that a process of this user may open, if it asks for as many.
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
    fn as_many_processes_as_it_takes() {
        let cases = [
            ("a few", 10, 1, 1_024, 1),
            ("many on few connections", 100_000, 1_000, 20_000, 4),
            ("many connections", 10_000, 10_000, 20_000, 2),
            ("few open files", 1_000, 1_000, 1_024, 5),
            ("no open files", 2, 2, 0, 2),
        ];
        for (name, count, connections, open_files, want) in cases {
            let hired = Hired {
                count,
                connections,
                ..Hired::default()
            };
            assert_eq!(parts(&hired, 3, open_files), want, "{name}");
        }
    }
}

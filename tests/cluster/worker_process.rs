//! Runs a simulated worker, `quorate worker`, as a separate process and reads its events.
//!
//! No event is lost when the worker is killed. The reader panics if the worker takes an assignment twice.
//! [`super::worker_logs`] checks several workers together.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_host::{Clock, SystemClock};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::support::{LONG_TIMEOUT, QUORATE_BIN, TestCluster};

/// Reads the monotonic clock that all processes share. Workers stamp their events with it.
pub(crate) fn now_ns() -> u64 {
    SystemClock.monotonic_ns()
}

/// Returns the time from `from_ns` to `to_ns`, or zero if `to_ns` is earlier.
pub(crate) fn time_between(from_ns: u64, to_ns: u64) -> Duration {
    Duration::from_nanos(to_ns.saturating_sub(from_ns))
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct WorkerEvent {
    pub(crate) monotonic_ns: u64,
    pub(crate) event: String,
    /// The session's epoch, in events about the session.
    pub(crate) epoch: Option<u64>,
    pub(crate) work: Option<WorkItem>,
    pub(crate) generation: Option<u32>,
    /// A binlog that the worker has written and the cluster has accepted.
    pub(crate) binlog: Option<Binlog>,
}

/// Identifies an assignment: a channel, a segment to serve, or an index to build.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct WorkItem {
    pub(crate) kind: String,
    pub(crate) collection_id: u64,
    pub(crate) replica_id: u64,
    pub(crate) shard: u32,
    pub(crate) segment_id: u64,
    pub(crate) index_id: u64,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct Binlog {
    pub(crate) id: u64,
    pub(crate) rows: u64,
}

#[derive(Debug)]
pub(crate) struct WorkerLog {
    pub(crate) events: Vec<WorkerEvent>,
    pub(crate) killed_ns: u64,
}

/// A worker process. Dropping it kills the process.
pub(crate) struct Worker {
    process: Child,
    lines: mpsc::UnboundedReceiver<WorkerEvent>,
    pub(crate) received: Vec<WorkerEvent>,
    /// The assignments that the worker holds according to the received events, each with its generation,
    /// which increases when the same work is assigned again.
    pub(crate) held: BTreeMap<WorkItem, u32>,
}

impl Worker {
    pub(crate) fn start(cluster: &TestCluster, arguments: &[&str]) -> Self {
        let mut process = Command::new(QUORATE_BIN)
            .args(["worker", "--output", "json"])
            .args(["--seeds", &cluster.seeds().join(",")])
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = mpsc::unbounded_channel::<WorkerEvent>();
        std::thread::spawn(move || {
            for line in output.lines() {
                let event = serde_json::from_str(&line.unwrap()).unwrap();
                if sender.send(event).is_err() {
                    break;
                }
            }
        });
        Self {
            process,
            lines,
            received: Vec::new(),
            held: BTreeMap::new(),
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Returns the next event, or `None` if the process has exited.
    pub(crate) async fn next(&mut self) -> Option<&WorkerEvent> {
        let entry = timeout(LONG_TIMEOUT, self.lines.recv())
            .await
            .expect("the worker prints an event in time")?;
        if let Some(work) = &entry.work {
            match entry.event.as_str() {
                "took" => {
                    let before = self.held.insert(work.clone(), entry.generation.unwrap());
                    assert!(before < entry.generation, "taken twice: {entry:?}");
                }
                "built" | "left" | "failed" => {
                    self.held.remove(work);
                }
                _ => {}
            }
        }
        self.received.push(entry);
        self.received.last()
    }

    /// Waits for an event of this kind, and returns its time.
    pub(crate) async fn wait_for(&mut self, event: &str) -> u64 {
        loop {
            let entry = self.next().await;
            let entry = entry.unwrap_or_else(|| panic!("the worker exited before the event {event}"));
            if entry.event == event {
                return entry.monotonic_ns;
            }
        }
    }

    /// Waits until the worker holds exactly `count` assignments, and returns the time at which it did.
    pub(crate) async fn wait_until_holding(&mut self, count: usize) -> u64 {
        let mut at_ns = now_ns();
        while self.held.len() != count {
            at_ns = self.next().await.expect("the worker is running").monotonic_ns;
        }
        at_ns
    }

    pub(crate) async fn exit_code(&mut self) -> Option<i32> {
        while self.next().await.is_some() {}
        self.process.wait().unwrap().code()
    }

    pub(crate) async fn kill(mut self) -> WorkerLog {
        let killed_ns = now_ns();
        self.signal(Signal::KILL);
        self.exit_code().await;
        let events = std::mem::take(&mut self.received);
        WorkerLog { events, killed_ns }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

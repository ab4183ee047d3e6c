//! An end-to-end scenario: rows are inserted, flushed, indexed and served in two replicas, while the Quorate
//! leader and query, data and index nodes are killed in turn.
//!
//! After each crash, everything must be served again within a bounded time. At the end, the workers' logs
//! must show that no two held an exclusive assignment at once, and that each reported row was counted once.

mod seen;

use std::collections::BTreeMap;

use quorate_local::Process;

use crate::support::{Running, ended, until};
use crate::worker_process::{Worker, WorkerLog, now_ns};
use crate::worker_words::held_twice;
use seen::Scenario;

/// A worker speed at which loading a segment takes a millisecond.
const FAST: &str = "20";
/// A worker speed at which loading a segment takes more than a second.
const SLOW: &str = "0.02";

/// The running workers by name, and the logs of the killed ones.
struct Workers<'a> {
    cluster: &'a Running,
    living: BTreeMap<&'static str, Worker>,
    dead: Vec<WorkerLog>,
}

impl<'a> Workers<'a> {
    fn new(cluster: &'a Running) -> Self {
        Self {
            cluster,
            living: BTreeMap::new(),
            dead: Vec::new(),
        }
    }

    /// Starts a worker, for example `query-1`, and waits for its session.
    async fn start(&mut self, name: &'static str, speed: &str) {
        let (kind, number) = name.split_once('-').unwrap();
        let arguments = ["--kind", kind, "--first", number, "--speed", speed];
        let mut worker = Worker::start(self.cluster, &arguments);
        worker.wait_for("ready").await;
        self.living.insert(name, worker);
    }

    /// Kills a worker with SIGKILL, and returns the time of the kill.
    async fn kill(&mut self, name: &str) -> u64 {
        let worker_log = self.living.remove(name).unwrap().killed().await;
        let killed_ns = worker_log.killed_ns;
        self.dead.push(worker_log);
        killed_ns
    }

    /// Kills all workers, and returns every worker's log, including those killed earlier.
    async fn end(self) -> Vec<WorkerLog> {
        let mut worker_logs = self.dead;
        for worker in self.living.into_values() {
            worker_logs.push(worker.killed().await);
        }
        worker_logs
    }
}

/// Kills and restarts a replica, and returns the time of the kill.
async fn kill(replica: &Process) -> u64 {
    replica.kill().unwrap();
    let killed_ns = now_ns();
    ended(replica).await;
    replica.start().unwrap();
    killed_ns
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn collection_is_served_again_after_each_kind_of_process_is_killed() {
    let cluster = Running::start(3).await;
    let mut workers = Workers::new(&cluster);
    for name in [
        "proxy-1", "proxy-2", "query-1", "query-2", "query-3", "data-1", "data-2", "index-1", "index-2",
    ] {
        workers.start(name, FAST).await;
    }
    let mut scenario = Scenario::begin(&cluster).await;
    scenario.wait_until_served("at first", now_ns()).await;

    scenario.insert().await;
    let killed_ns = kill(cluster.leader().await).await;
    scenario
        .wait_until_served("the leader was killed", killed_ns)
        .await;

    let killed_ns = workers.kill("query-1").await;
    scenario.wait_until_removed("query-1").await;
    scenario
        .wait_until_served("a query node was killed", killed_ns)
        .await;
    workers.start("query-4", FAST).await;

    scenario.insert().await;
    let killed_ns = workers.kill("data-1").await;
    scenario.wait_until_removed("data-1").await;
    scenario
        .wait_until_served("a data node was killed", killed_ns)
        .await;
    workers.start("data-3", FAST).await;

    scenario.insert().await;
    let killed_ns = workers.kill("index-1").await;
    scenario.wait_until_removed("index-1").await;
    scenario
        .wait_until_served("an index node was killed", killed_ns)
        .await;

    // A new node makes the balancer move segments, and it loads them slowly.
    let leader = cluster.leader().await;
    workers.start("query-5", SLOW).await;
    scenario.moves_to("query-5").await;
    let killed_ns = kill(leader).await;
    // The moves in flight complete under the next leader, which continues until the nodes are balanced.
    while workers.living.get_mut("query-5").unwrap().wait_for("took").await < killed_ns {}
    until(async || scenario.is_balanced().await).await;
    scenario
        .wait_until_served("the leader was killed during a balance", killed_ns)
        .await;

    scenario.drain_without_a_gap("query-2").await;
    scenario
        .wait_until_served("a query node was emptied", now_ns())
        .await;

    let worker_logs = workers.end().await;
    assert_eq!(held_twice(&worker_logs), Vec::<String>::new());
    scenario.rows_count_once(&worker_logs).await;
    scenario.client.close().await;
}

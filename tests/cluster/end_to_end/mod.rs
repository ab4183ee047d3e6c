//! An end-to-end scenario: rows are inserted, flushed, indexed and served in two replicas, while the Quorate
//! leader and query, data and index nodes are killed in turn.
//!
//! After each crash, everything must be served again within a bounded time. At the end, the workers' logs
//! must show that no two nodes held an exclusive assignment at once, and that each row was counted once.

mod collection;

use std::collections::BTreeMap;

use quorate_local::Process;

use crate::support::{TestCluster, WAIT, wait_for_exit};
use crate::worker_logs::overlapping_holders;
use crate::worker_process::{Worker, WorkerLog, now_ns};
use collection::ObservedCollection;

/// A worker speed at which loading a segment takes a millisecond.
const FAST_SPEED: &str = "20";
/// A worker speed at which loading a segment takes more than a second.
const SLOW_SPEED: &str = "0.02";

struct Workers<'a> {
    cluster: &'a TestCluster,
    running: BTreeMap<&'static str, Worker>,
    killed_logs: Vec<WorkerLog>,
}

impl<'a> Workers<'a> {
    fn new(cluster: &'a TestCluster) -> Self {
        Self {
            cluster,
            running: BTreeMap::new(),
            killed_logs: Vec::new(),
        }
    }

    /// Starts a worker, for example `query-1`, and waits for its session.
    async fn start(&mut self, name: &'static str, speed: &str) {
        let (kind, number) = name.split_once('-').unwrap();
        let arguments = ["--kind", kind, "--first", number, "--speed", speed];
        let mut worker = Worker::start(self.cluster, &arguments);
        worker.wait_for("ready").await;
        self.running.insert(name, worker);
    }

    /// Kills a worker with SIGKILL, and returns the time of the kill.
    async fn kill(&mut self, name: &str) -> u64 {
        let worker_log = self.running.remove(name).unwrap().kill().await;
        let killed_ns = worker_log.killed_ns;
        self.killed_logs.push(worker_log);
        killed_ns
    }

    /// Kills all workers, and returns every worker's log, including those killed earlier.
    async fn kill_all(self) -> Vec<WorkerLog> {
        let mut worker_logs = self.killed_logs;
        for worker in self.running.into_values() {
            worker_logs.push(worker.kill().await);
        }
        worker_logs
    }
}

/// Kills and restarts a replica, and returns the time of the kill.
async fn crash_and_restart(replica: &Process) -> u64 {
    replica.kill().unwrap();
    let killed_ns = now_ns();
    wait_for_exit(replica).await;
    replica.start().unwrap();
    killed_ns
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; `tests/full cluster` runs it"]
async fn collection_is_served_again_after_each_kind_of_process_is_killed() {
    let cluster = TestCluster::start(3).await;
    let mut workers = Workers::new(&cluster);
    for name in [
        "proxy-1", "proxy-2", "query-1", "query-2", "query-3", "data-1", "data-2", "index-1", "index-2",
    ] {
        workers.start(name, FAST_SPEED).await;
    }
    let mut collection = ObservedCollection::create(&cluster).await;
    collection.wait_until_served("the first load", now_ns()).await;

    collection.insert().await;
    let killed_ns = crash_and_restart(cluster.leader().await).await;
    collection
        .wait_until_served("the leader was killed", killed_ns)
        .await;

    let killed_ns = workers.kill("query-1").await;
    collection.wait_until_removed("query-1").await;
    collection
        .wait_until_served("a query node was killed", killed_ns)
        .await;
    workers.start("query-4", FAST_SPEED).await;

    collection.insert().await;
    let killed_ns = workers.kill("data-1").await;
    collection.wait_until_removed("data-1").await;
    collection
        .wait_until_served("a data node was killed", killed_ns)
        .await;
    workers.start("data-3", FAST_SPEED).await;

    collection.insert().await;
    let killed_ns = workers.kill("index-1").await;
    collection.wait_until_removed("index-1").await;
    collection
        .wait_until_served("an index node was killed", killed_ns)
        .await;

    // A new node makes the balancer move segments, and it loads them slowly.
    let leader = cluster.leader().await;
    workers.start("query-5", SLOW_SPEED).await;
    collection.wait_for_move_to("query-5").await;
    let killed_ns = crash_and_restart(leader).await;
    // Wait until the new node logs that it loaded ("took") an assignment after the leader was killed.
    while workers.running.get_mut("query-5").unwrap().wait_for("took").await < killed_ns {}
    WAIT.until("a balance", async || collection.is_balanced().await)
        .await;
    collection
        .wait_until_served("the leader was killed during rebalancing", killed_ns)
        .await;

    collection.drain_while_serving("query-2").await;
    collection
        .wait_until_served("a query node was drained", now_ns())
        .await;

    let worker_logs = workers.kill_all().await;
    assert_eq!(overlapping_holders(&worker_logs), Vec::<String>::new());
    collection.assert_rows_counted_once(&worker_logs).await;
    collection.client.close().await;
}

//! The failovers of real processes that `cargo test --workspace` runs. The gate adds those of `tests/cluster`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[allow(dead_code, reason = "`tests/cluster` uses the rest")]
#[path = "../cluster/support.rs"]
mod support;

use support::{LONG_TIMEOUT, TestCluster, kill, wait_for_exit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_9_of_the_leader_loses_nothing_and_fails_no_call() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("killed").await;
    load.progress(200, LONG_TIMEOUT).await.unwrap();
    for _ in 0..3 {
        let leader = cluster.leader().await;
        kill(leader).await;
        load.progress(150, LONG_TIMEOUT).await.unwrap();
        assert_ne!(cluster.leader().await.node(), leader.node());
        cluster.restart(leader).await;
        load.progress(50, LONG_TIMEOUT).await.unwrap();
    }
    cluster.check_workload_without_failures(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_replicas_crash_at_once_and_recover() {
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("all").await;
    for _ in 0..2 {
        load.progress(150, LONG_TIMEOUT).await.unwrap();
        for process in cluster.processes() {
            process.kill().unwrap();
        }
        for process in cluster.processes() {
            wait_for_exit(process).await;
            process.start().unwrap();
        }
        cluster.ready(LONG_TIMEOUT).await.unwrap();
    }
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload_without_failures(load).await;
}

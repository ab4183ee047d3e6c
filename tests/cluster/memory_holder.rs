//! The second process that shares a replica's memory (`crates/process/src/memory_holder.rs`).

use std::fs;

use quorate_local::Process;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{TestCluster, WAIT};

async fn with_holder() -> TestCluster {
    TestCluster::start_with(1, |config| config.argument("--memory-holder")).await
}

fn holder_of(replica: &Process) -> Option<i32> {
    let pid = replica.pid().unwrap();
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    children
        .split_whitespace()
        .next()
        .map(|child| child.parse().unwrap())
}

fn status(pid: i32) -> String {
    fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default()
}

/// False also for a zombie, which stays where no process adopts orphans.
fn has_memory(pid: i32) -> bool {
    status(pid).contains("VmRSS")
}

fn send(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_holder_keeps_no_file_and_ends_after_each_kill_even_if_it_was_stopped() {
    let cluster = with_holder().await;
    for signal in [Signal::TERM, Signal::HUP, Signal::STOP] {
        let replica = cluster.leader().await;
        let holder = holder_of(replica).unwrap();
        // The one descriptor is that on which it waits for its parent.
        assert_eq!(fs::read_dir(format!("/proc/{holder}/fd")).unwrap().count(), 1);
        send(holder, signal);
        cluster.leader().await;
        assert!(has_memory(holder) && status(holder).contains("memory-holder"));
        replica.kill().unwrap();
        replica.exited().await;
        replica.start().unwrap();
        WAIT.until("the holder's exit", async || !has_memory(holder))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orderly_stop_leaves_no_process_and_a_killed_holder_costs_nothing() {
    for signal in [Signal::TERM, Signal::STOP, Signal::KILL] {
        let cluster = with_holder().await;
        let holder = holder_of(cluster.leader().await).unwrap();
        send(holder, signal);
        let replica = cluster.leader().await;
        replica.terminate().unwrap();
        replica.exited().await;
        assert_eq!(status(holder), "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_one_process_by_default() {
    let cluster = TestCluster::start(1).await;
    assert_eq!(holder_of(cluster.leader().await), None);
}

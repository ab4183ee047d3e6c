//! Proxies and replicas of different releases. `tests/full upgrade` runs these tests.

use std::os::unix::fs::symlink;

use quorate_local::ClusterConfig;
use rustix::process::Signal;

use super::candidate::{Candidate, FENCED, Options};
use super::pause_current_replica;
use super::process::{Proxy, free_address};
use super::traffic::Traffic;
use crate::support::{LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, terminate, test_dir};

fn released_binary() -> String {
    std::env::var("QUORATE_RELEASED_BINARY").expect("the released binary")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn an_old_proxy_hides_failures_of_old_and_new_replicas() {
    upgrade_behind(&released_binary(), &released_binary()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn a_new_proxy_hides_failures_of_old_and_new_replicas() {
    upgrade_behind(QUORATE_BIN, &released_binary()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn a_standby_takes_over_early_in_any_mix_of_releases() {
    let released = released_binary();
    let (old, new) = (released.as_str(), QUORATE_BIN);
    for (replica, active, standby, waits_by) in [
        (new, new, old, "watch"),
        (new, new, old, "txn"),
        (new, new, old, "lock"),
        (new, old, new, "watch"),
        (old, new, old, "watch"),
    ] {
        let directory = test_dir();
        let config = ClusterConfig::new(replica, directory.path());
        let cluster = TestCluster::start_in_dir(directory, 1, |_| config).await;
        let options = |binary| Options {
            binary,
            waits_by,
            ..FENCED
        };
        let active = Candidate::start(&cluster.seeds(), options(active)).await;
        let standby = Candidate::start(&cluster.seeds(), options(standby)).await;
        active.proxy.signal(Signal::STOP);
        WAIT.until("the takeover", async || standby.is_active().await)
            .await;
        assert!(!active.can_run());
    }
}

/// Freezes the replica in use before a rolling upgrade, and after each of its steps.
async fn upgrade_behind(proxy_binary: &str, released: &str) {
    let directory = test_dir();
    let program = directory.path().join("quorate");
    symlink(released, &program).unwrap();
    let config = ClusterConfig::new(&program, directory.path());
    let cluster = TestCluster::start_in_dir(directory, 3, |_| config).await;
    let proxy = Proxy::spawn_binary(proxy_binary, free_address(), &cluster.seeds(), &[])
        .ready()
        .await;
    let traffic = Traffic::start(&proxy).await;
    let freeze = async || {
        let paused = pause_current_replica(&cluster, &proxy).await;
        traffic.progress().await;
        paused.resume().unwrap();
        cluster.ready(LONG_TIMEOUT).await.unwrap();
    };
    freeze().await;
    std::fs::remove_file(&program).unwrap();
    symlink(QUORATE_BIN, &program).unwrap();
    for process in cluster.processes() {
        terminate(process).await;
        cluster.restart(process).await;
        traffic.progress().await;
        freeze().await;
    }
    traffic.check(&proxy).await;
}

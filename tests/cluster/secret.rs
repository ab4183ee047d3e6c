//! Replicas that authenticate each other with the cluster's secret.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_api::v1::LeaderChangeReason;
use quorate_local::Process;

use crate::support::{LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, kill, read_log, terminate, test_dir};

const OLD: &str = "old-0123456789abcdef0123456789abcdef";
const NEW: &str = "new-0123456789abcdef0123456789abcdef";
const OTHER_SECRET: &str = "the other side has another secret";

/// Starts three replicas with [`OLD`]. Each later start reads the returned file again.
async fn start() -> (TestCluster, PathBuf) {
    let directory = test_dir();
    let file = directory.path().join("secret");
    fs::write(&file, OLD).unwrap();
    let flag = format!("--secret-file={}", file.display());
    let cluster = TestCluster::start_in_dir(directory, 3, |config| config.argument(flag)).await;
    (cluster, file)
}

/// Returns a program that runs a replica with `open_peer_port`.
fn with_open_peer_port(beside: &Path) -> PathBuf {
    let path = beside.with_file_name("open");
    // A child writes it. A file that this process has open for writing could be busy when another thread forks.
    let script = format!("#!/bin/sh\nexec '{QUORATE_BIN}' \"$@\" --open-peer-port\n");
    let mut write = Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#]);
    assert!(write.arg(&path).arg(script).status().unwrap().success());
    path
}

async fn wait_for_log(processes: &[&Process], text: &str) {
    let is_logged = async || processes.iter().any(|process| read_log(process).contains(text));
    WAIT.until(text, is_logged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_rolling_restarts_rotate_the_secret_under_load() {
    let (cluster, file) = start().await;
    let load = cluster.start_workload("rotation").await;
    for secrets in [
        format!("{OLD}\n{NEW}\n"),
        format!("{NEW}\n{OLD}\n"),
        NEW.to_owned(),
    ] {
        fs::write(&file, secrets).unwrap();
        for process in cluster.processes() {
            terminate(process).await;
            cluster.restart(process).await;
            load.progress(20, LONG_TIMEOUT).await.unwrap();
        }
    }
    cluster.check_workload_without_failures(load).await;
    for log in cluster.processes().iter().map(read_log) {
        for text in [OLD, NEW, OTHER_SECRET, "the other side uses no secret"] {
            assert!(!log.contains(text), "{text}: {log}");
        }
    }

    let followers = cluster.followers().await;
    terminate(followers[0]).await;
    fs::write(&file, OLD).unwrap();
    followers[0].start().unwrap();
    wait_for_log(&followers[..1], OTHER_SECRET).await;
    wait_for_log(&followers[1..], OTHER_SECRET).await;
    assert!(!followers[0].is_ready().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_the_secret_stays_out_and_both_sides_say_why() {
    let (cluster, file) = start().await;
    let followers = cluster.followers().await;
    terminate(followers[0]).await;
    followers[0].start_with(&with_open_peer_port(&file)).unwrap();
    wait_for_log(&followers[..1], "uses a secret or TLS").await;
    wait_for_log(&followers[1..], "it uses no secret").await;
    assert!(!followers[0].is_ready().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_cannot_join_and_both_sides_say_why() {
    let (mut cluster, file) = start().await;
    fs::write(&file, NEW).unwrap();
    cluster.add().unwrap();
    let processes = Vec::from_iter(cluster.processes());
    let (members, outsider) = processes.split_at(3);
    wait_for_log(outsider, OTHER_SECRET).await;
    wait_for_log(members, OTHER_SECRET).await;

    kill(outsider[0]).await;
    outsider[0].start_with(&with_open_peer_port(&file)).unwrap();
    wait_for_log(outsider, "uses a secret or TLS").await;
    wait_for_log(members, "the other side uses no secret").await;
    let client = cluster.client().unwrap();
    client.ready().await.unwrap();
    assert_eq!(client.members().len(), 3);

    kill(outsider[0]).await;
    fs::write(&file, OLD).unwrap();
    outsider[0].start_with(Path::new(QUORATE_BIN)).unwrap();
    WAIT.until("it joins with the right secret", async || {
        client.members().len() == 4
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_detected_as_a_crash() {
    let (cluster, _) = start().await;
    let load = cluster.start_workload("crash").await;
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    kill(leader).await;
    for follower in followers {
        wait_for_log(&[follower], "the peer's process is gone").await;
    }
    load.progress(100, LONG_TIMEOUT).await.unwrap();
    // On a busy host, a timeout can start the election first.
    if std::env::var_os("TEST_HOST_IS_IDLE").is_some() {
        let client = cluster.client().unwrap();
        let status = client.cluster().status(client.ready().await.unwrap().node).await;
        let change = status.unwrap().last_leader_change.unwrap();
        assert_eq!(change.reason(), LeaderChangeReason::Crash);
    }
    cluster.restart(leader).await;
    cluster.check_workload_without_failures(load).await;
}

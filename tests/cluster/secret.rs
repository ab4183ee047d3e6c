//! Replicas that authenticate each other with the cluster's secret.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_api::v1::LeaderChangeReason;
use quorate_local::Process;

use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, kill, read_log, terminate, test_dir, wait_for_exit,
};

const OLD: &str = "old-0123456789abcdef0123456789abcdef";
const NEW: &str = "new-0123456789abcdef0123456789abcdef";
const OTHER_SECRET: &str = "the other side has another secret";

/// Starts three replicas with [`OLD`] in the returned file. Their client ports are open.
async fn start() -> (TestCluster, PathBuf) {
    let directory = test_dir();
    let file = directory.path().join("secret");
    fs::write(&file, OLD).unwrap();
    let flag = format!("--secret-file={}", file.display());
    let cluster = TestCluster::start_in_dir(directory, 3, |config| {
        config.argument(flag).argument("--open-client-port")
    })
    .await;
    (cluster, file)
}

fn replace(file: &Path, secrets: &str) {
    let next = file.with_extension("next");
    fs::write(&next, secrets).unwrap();
    fs::rename(next, file).unwrap();
}

/// Returns a program that runs a replica with `open_peer_port`.
fn with_open_peer_port(beside: &Path) -> PathBuf {
    program(beside, &format!("exec '{QUORATE_BIN}' \"$@\" --open-peer-port"))
}

/// Returns a program that runs a replica with a secret file of its own, because the others follow `file`.
fn with_other_secret(file: &Path, secret: &str) -> PathBuf {
    let other = file.with_extension("other");
    fs::write(&other, secret).unwrap();
    let [old, new] = [file, &other].map(|file| format!("'--secret-file={}'", file.display()));
    let swap = format!(r#"for word; do shift; [ "$word" = {old} ] && word={new}; set -- "$@" "$word"; done"#);
    program(file, &format!("{swap}\nexec '{QUORATE_BIN}' \"$@\""))
}

fn program(beside: &Path, script: &str) -> PathBuf {
    let path = beside.with_file_name("program");
    // A child writes it. A file that this process has open for writing could be busy when another thread forks.
    let script = format!("#!/bin/sh\n{script}\n");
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
async fn the_secret_is_rotated_under_load_without_a_restart() {
    let (cluster, file) = start().await;
    let load = cluster.start_workload("rotation").await;
    for (step, secrets) in (1..).zip([[OLD, NEW].join("\n"), [NEW, OLD].join("\n"), NEW.to_owned()]) {
        replace(&file, &secrets);
        for process in cluster.processes() {
            let has_loaded = async || read_log(process).matches("loaded the changed secrets").count() == step;
            WAIT.until("the replica has the secrets", has_loaded).await;
        }
        load.progress(100, LONG_TIMEOUT).await.unwrap();
    }
    cluster.check_workload_without_failures(load).await;
    for log in cluster.processes().iter().map(read_log) {
        for text in [OLD, NEW, OTHER_SECRET, "the other side uses no secret"] {
            assert!(!log.contains(text), "{text}: {log}");
        }
    }

    let followers = cluster.followers().await;
    terminate(followers[0]).await;
    let stale = with_other_secret(&file, OLD);
    followers[0].start_with(&stale).unwrap();
    wait_for_log(&followers[..1], OTHER_SECRET).await;
    wait_for_log(&followers[1..], OTHER_SECRET).await;
    assert!(!followers[0].is_ready().await);

    let mut status = tokio::process::Command::new(QUORATE_BIN);
    status.args(["status", "--seeds", &cluster.seeds().join(",")]);
    let page = String::from_utf8(status.output().await.unwrap().stdout).unwrap();
    let page = Vec::from_iter(page.split_whitespace()).join(" ");
    assert!(page.contains("do not take a step of a rotation now"), "{page}");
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
    // Without its file, the new replica exits, and the members keep their secret.
    fs::remove_file(&file).unwrap();
    wait_for_exit(cluster.add().unwrap()).await;
    replace(&file, OLD);
    cluster.processes()[3]
        .start_with(&with_other_secret(&file, NEW))
        .unwrap();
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

//! After an operator's mistake in a restore, the replicas serve the cluster that was meant, or nothing.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_local::Process;
use tempfile::TempDir;

use crate::disaster::{
    assert_no_leader, create_database, expect_failure, has_database, kill_all, path_text, replica_entry,
    replica_list, restore, restore_with, run_for_json,
};
use crate::support::{
    LONG_TIMEOUT, TestCluster, WAIT, assert_exit_code, kill, read_log, test_dir, wait_for_exit,
};

const RESTORED_AGAIN: &str = "has already run on another one";

/// A stopped cluster, and its backup with the database `saved`.
async fn stopped_cluster_with_backup(directory: &TempDir) -> (TestCluster, PathBuf) {
    let (cluster, backup) = (TestCluster::start(3).await, directory.path().join("backup"));
    write(&cluster, "saved").await;
    run_for_json(&[
        "snapshot",
        "save",
        path_text(&backup),
        "--seeds",
        &cluster.seeds().join(","),
    ]);
    kill_all(&cluster).await;
    (cluster, backup)
}

fn restore_all(backup: &Path, cluster: &TestCluster) {
    for process in cluster.processes() {
        restore(backup, process, &replica_list(cluster.processes()));
    }
}

async fn write(cluster: &TestCluster, database: &str) {
    let client = cluster.client().unwrap();
    create_database(&client, database).await;
    client.close().await;
}

async fn has(cluster: &TestCluster, database: &str) -> bool {
    let client = cluster.client().unwrap();
    let found = has_database(&client, database).await;
    client.close().await;
    found
}

async fn wait_for_log(process: &Process, text: &str) {
    WAIT.until(text, async || read_log(process).contains(text)).await;
}

/// Starts restored replicas, and waits until their incarnations are committed.
async fn start_restored(cluster: &TestCluster, processes: &[Process]) {
    let recorded = || -> usize {
        let logs = processes.iter().map(read_log);
        logs.map(|log| log.matches("addresses and data directory").count())
            .sum()
    };
    let want = recorded() + processes.len();
    cluster.start_only(processes).await;
    WAIT.until("the incarnations", async || recorded() >= want).await;
}

async fn assert_refuses_to_start(process: &Process, code: i32, want: &str) {
    process.start().unwrap();
    wait_for_exit(process).await;
    assert_exit_code(process, code);
    assert!(process.log_tail().contains(want), "{}", process.log_tail());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_start_neither_after_a_failed_restore_nor_as_clusters_of_their_own() {
    let directory = test_dir();
    let (cluster, backup) = stopped_cluster_with_backup(&directory).await;
    let list = replica_list(cluster.processes());
    for process in cluster.processes() {
        restore(&backup, process, &replica_entry(process));
        assert_refuses_to_start(process, 4, "restore again on each host with the whole list").await;

        let data_dir = process.data_dir();
        fs::remove_dir_all(&data_dir).unwrap();
        let flags = [
            "--name",
            process.name(),
            "--replicas",
            &list,
            "--data-dir",
            path_text(&data_dir),
        ];
        expect_failure(1, &[&["snapshot", "restore", "missing"], &flags[..]].concat());
        assert_refuses_to_start(process, 1, "run `quorate snapshot restore` again").await;
        run_for_json(&[&["snapshot", "restore", path_text(&backup)], &flags[..]].concat());
        assert!(!data_dir.join("UNFINISHED_RESTORE").exists());
    }
    cluster.start_only(cluster.processes()).await;
    assert!(has(&cluster, "saved").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_restored_again_does_not_vote_and_rejoins() {
    let directory = test_dir();
    let (cluster, backup) = stopped_cluster_with_backup(&directory).await;
    let [intact, again, behind] = cluster.processes() else {
        unreachable!("the cluster has three replicas")
    };
    restore_all(&backup, &cluster);
    start_restored(&cluster, cluster.processes()).await;
    cluster.assert_converged().await;
    kill(behind).await;
    write(&cluster, "acknowledged").await;
    kill(intact).await;
    kill(again).await;

    // Without a peer to ask, the replica passes the check at startup.
    restore(&backup, again, &replica_list(cluster.processes()));
    again.start().unwrap();
    assert_no_leader(&again.client_address());
    behind.start().unwrap();
    wait_for_exit(again).await;
    assert_exit_code(again, 4);
    assert!(again.log_tail().contains(RESTORED_AGAIN), "{}", again.log_tail());

    again.start().unwrap();
    wait_for_log(again, "waits and has changed nothing").await;
    assert_no_leader(&behind.client_address());
    intact.start().unwrap();
    wait_for_log(again, "sets its files aside and rejoins").await;
    WAIT.until("the new voter", async || again.is_ready().await).await;
    assert!(has(&cluster, "acknowledged").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_first_starts_late_completes_a_majority() {
    let directory = test_dir();
    let (cluster, backup) = stopped_cluster_with_backup(&directory).await;
    let processes = cluster.processes();
    restore_all(&backup, &cluster);
    cluster.start_only(&processes[..2]).await;
    write(&cluster, "acknowledged").await;
    kill(&processes[0]).await;
    cluster.start_only(&processes[2..]).await;
    assert!(has(&cluster, "acknowledged").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stray_replica_does_not_stop_a_restored_majority() {
    let directory = test_dir();
    let (cluster, backup) = stopped_cluster_with_backup(&directory).await;
    let (majority, list) = (&cluster.processes()[..2], replica_list(cluster.processes()));
    let stray = &cluster.processes()[2];
    restore_all(&backup, &cluster);
    start_restored(&cluster, cluster.processes()).await;
    cluster.assert_converged().await;
    kill_all(&cluster).await;

    // With a token, the stray replica has another cluster id. Without, it knows other directories of these members.
    for (flags, database, finding) in [
        (&["--token", "new"][..], "other_id", "belongs to another cluster"),
        (&[], "same_id", "committed log differs"),
    ] {
        for process in majority {
            restore_with(&backup, process, &list, flags);
        }
        start_restored(&cluster, majority).await;
        write(&cluster, database).await;
        stray.start().unwrap();
        wait_for_log(stray, finding).await;
        if !flags.is_empty() {
            wait_for_exit(stray).await;
        }
        cluster.ready(LONG_TIMEOUT).await.unwrap();
        assert!(has(&cluster, database).await);
        for process in majority {
            assert!(!read_log(process).contains(RESTORED_AGAIN));
            kill(process).await;
        }
    }
}

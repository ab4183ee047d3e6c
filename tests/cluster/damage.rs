//! Damaged files of real processes: each repair, and the advice of each message.

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use quorate_client::v1;
use quorate_local::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::disaster::{create_database, expect_failure, has_database, kill_all, path_text, run_for_json};
use crate::support::{TestCluster, WAIT, assert_exit_code, kill, read_log, terminate, wait_for_exit};

fn files(directory: &Path, part: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
    named.map(|entry| entry.path()).collect()
}

fn last_chunk(process: &Process) -> PathBuf {
    files(&process.data_dir().join("log"), ".wal")
        .into_iter()
        .max()
        .unwrap()
}

/// Flips a bit where the file has `text`, and returns the damaged contents.
fn flip_in(path: &Path, text: &str) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.windows(text.len()).position(|part| part == text.as_bytes());
    bytes[at.unwrap()] ^= 1;
    fs::write(path, &bytes).unwrap();
    bytes
}

/// Appends a write whose first sectors did not reach the disk.
fn tear(process: &Process) {
    let path = last_chunk(process);
    let mut bytes = fs::read(&path).unwrap();
    bytes.resize(bytes.len().next_multiple_of(512) + 512, 0);
    bytes.extend([7; 700]);
    fs::write(path, bytes).unwrap();
}

pub(crate) async fn wait_for_http(process: &Process, path: &str, want: &str) {
    let get = async || {
        let (mut stream, mut response) = (TcpStream::connect(process.http_address()).await?, String::new());
        stream
            .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
            .await?;
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    WAIT.until("the response", async || {
        get().await.is_ok_and(|response| response.contains(want))
    })
    .await;
}

/// Creates the databases `first_db`, `second_db` and `third_db` on every replica.
async fn fill(cluster: &TestCluster) {
    let client = cluster.client().unwrap();
    for name in ["first_db", "second_db", "third_db"] {
        create_database(&client, name).await;
    }
    cluster.assert_converged().await;
}

async fn assert_full_strength(cluster: &TestCluster) {
    for process in cluster.processes() {
        wait_for_http(process, "/readyz", " 200 OK").await;
    }
    assert!(has_database(&cluster.client().unwrap(), "third_db").await);
    cluster.assert_no_crash();
}

/// Runs the command that the replica's log recommends, and returns what it shows before it is confirmed.
fn follow_advice(process: &Process) -> String {
    let (log, directory) = (read_log(process), process.data_dir());
    let command = log.rsplit_once("`quorate ").unwrap().1.split_once('`').unwrap().0;
    let mut arguments: Vec<&str> = command.split(' ').collect();
    arguments.extend(["--name", process.name(), "--data-dir", path_text(&directory)]);
    let shown = expect_failure(2, &arguments);
    arguments.push("--yes");
    run_for_json(&arguments);
    shown
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_is_torn_on_every_replica_needs_no_operator() {
    for size in [1, 3] {
        let cluster = TestCluster::start(size).await;
        fill(&cluster).await;
        // After a kill the log would end with padding, where a lost sector needs no repair.
        join_all(cluster.processes().iter().map(terminate)).await;
        for process in cluster.processes() {
            tear(process);
            process.start().unwrap();
        }
        assert_full_strength(&cluster).await;
        let kept = cluster
            .processes()
            .iter()
            .flat_map(|process| files(&process.data_dir(), "torn-write-"));
        assert_eq!(kept.count(), size / 2 + 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_keeps_its_files_and_rejoins_a_limited_number_of_times() {
    let cluster = TestCluster::start(3).await;
    fill(&cluster).await;
    let victim = cluster.leader().await;
    kill(victim).await;
    let chunk = last_chunk(victim);
    let damaged = flip_in(&chunk, "first_db");
    flip_in(&victim.data_dir().join("IDENTITY"), "cluster");
    for earlier in 0..3 {
        fs::create_dir(victim.data_dir().join(format!("before-repair-earlier{earlier}"))).unwrap();
    }
    victim.start().unwrap();
    wait_for_http(victim, "/readyz", "move the before-repair-* directories out").await;
    wait_for_http(victim, "/metrics", "\nquorate_storage_damaged 1").await;
    for earlier in files(&victim.data_dir(), "earlier") {
        fs::rename(
            &earlier,
            victim.data_dir().with_file_name(earlier.file_name().unwrap()),
        )
        .unwrap();
    }
    assert_full_strength(&cluster).await;
    wait_for_http(victim, "/metrics", "\nquorate_storage_set_aside 1").await;
    let kept = files(&victim.data_dir(), "before-repair-").remove(0);
    assert_eq!(
        fs::read(kept.join("log").join(chunk.file_name().unwrap())).unwrap(),
        damaged
    );
    let status = run_for_json(&["status", "--seeds", &victim.client_address()]).to_string();
    assert!(status.contains("has rejoined by itself"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_replica_rejoins() {
    let cluster = TestCluster::start(3).await;
    let victim = cluster.followers().await[0];
    let older = fs::read(last_chunk(victim)).unwrap();
    fill(&cluster).await;
    terminate(victim).await;
    fs::write(last_chunk(victim), older).unwrap();
    // On a slow machine the replica may find out only after Raft has started, and exits.
    WAIT.until("the repair", async || {
        if victim.pid().is_none() {
            victim.start().unwrap();
        }
        files(&victim.data_dir(), "before-repair-").len() == 1
    })
    .await;
    assert_full_strength(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_healthy_majority_nothing_changes_and_the_advice_salvages_the_log() {
    for size in [1, 3] {
        let cluster = TestCluster::start(size).await;
        fill(&cluster).await;
        kill_all(&cluster).await;
        for process in cluster.processes() {
            flip_in(&last_chunk(process), "second_db");
        }
        let survivor = &cluster.processes()[0];
        let damaged = fs::read(last_chunk(survivor)).unwrap();
        cluster
            .processes()
            .iter()
            .for_each(|process| process.start().unwrap());
        if size == 1 {
            wait_for_exit(survivor).await;
            assert_exit_code(survivor, 4);
        } else {
            WAIT.until("the log line", async || {
                read_log(survivor).contains("waits and has changed nothing")
            })
            .await;
            kill_all(&cluster).await;
        }
        assert_eq!(fs::read(last_chunk(survivor)).unwrap(), damaged);
        let shown = follow_advice(survivor);
        assert!(
            shown.contains("lost by damage: the entries from index"),
            "{shown}"
        );
        let kept = files(&survivor.data_dir(), "before-").remove(0);
        assert_eq!(fs::read(&files(&kept.join("log"), ".wal")[0]).unwrap(), damaged);
        cluster.restart(survivor).await;
        let client = cluster.client().unwrap();
        assert!(has_database(&client, "first_db").await && !has_database(&client, "third_db").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_replaces_a_snapshot_that_it_cannot_send() {
    let cluster = TestCluster::start_with(3, |config| {
        config
            .argument("--snapshot-every=280")
            .argument("--snapshot-keep=0")
    })
    .await;
    fill(&cluster).await;
    let client = cluster.client().unwrap();
    let snapshots = |process: &Process| files(&process.data_dir().join("snapshots"), ".snap");
    while cluster
        .processes()
        .iter()
        .any(|process| snapshots(process).is_empty())
    {
        create_database(&client, "filler").await;
        let request = v1::DropDatabaseRequest {
            name: "filler".to_owned(),
            ..Default::default()
        };
        client.root().drop_database(request).await.unwrap();
    }
    let lost = cluster.followers().await[0];
    for process in cluster.processes() {
        flip_in(&snapshots(process)[0], "first_db");
    }
    kill(lost).await;
    fs::remove_dir_all(lost.data_dir()).unwrap();
    lost.start().unwrap();
    assert_full_strength(&cluster).await;
    let has_repaired = |process: &Process| read_log(process).contains("repaired the damage");
    WAIT.until("a repair", async || cluster.processes().iter().any(has_repaired))
        .await;
}

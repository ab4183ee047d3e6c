//! Disaster recovery: restoring a backup into a new cluster, and recovering from a permanent loss of quorum.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_client::{Client, v1};
use quorate_local::Process;
use serde_json::Value;

use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, content_digest, kill, terminate, wait_for_exit,
};

const EXIT_FAILED: i32 = 1;
const EXIT_USAGE: i32 = 2;
const EXIT_UNAVAILABLE: i32 = 3;

pub(crate) fn run_quorate(arguments: &[&str]) -> Output {
    let mut command = Command::new(QUORATE_BIN);
    command
        .args(arguments)
        .env_remove("QUORATE_SEEDS")
        .stdin(Stdio::null());
    command.output().unwrap()
}

pub(crate) fn run_for_json(arguments: &[&str]) -> Value {
    let output = run_quorate(&[arguments, &["--output", "json"]].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs a command that must exit with `code`, and returns its error output.
pub(crate) fn expect_failure(code: i32, arguments: &[&str]) -> String {
    let output = run_quorate(arguments);
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {stderr}");
    assert_eq!(output.stdout, b"", "{arguments:?}");
    stderr
}

pub(crate) fn assert_no_leader(address: &str) {
    let show = ["leader", "show", "--seeds", address, "--deadline-ms", "2000"];
    let stderr = expect_failure(EXIT_UNAVAILABLE, &show);
    assert!(stderr.contains("no leader"), "{stderr}");
}

pub(crate) fn path_text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Formats a replica as an entry of `--replicas`.
pub(crate) fn replica_entry(process: &Process) -> String {
    let port = |address: String| address.rsplit_once(':').unwrap().1.to_owned();
    format!(
        "{}=127.0.0.1:{}/{}/{}",
        process.name(),
        port(process.client_address()),
        port(process.peer_address()),
        port(process.liveness_address())
    )
}

pub(crate) fn replica_list(processes: &[Process]) -> String {
    processes.iter().map(replica_entry).collect::<Vec<_>>().join(",")
}

/// Replaces a stopped replica's data with a backup, and returns the command's output.
pub(crate) fn restore(backup: &Path, process: &Process, replicas: &str) -> Value {
    restore_with(backup, process, replicas, &[])
}

pub(crate) fn restore_with(backup: &Path, process: &Process, replicas: &str, flags: &[&str]) -> Value {
    let data_dir = process.data_dir();
    if data_dir.exists() {
        fs::remove_dir_all(&data_dir).unwrap();
    }
    let command = ["snapshot", "restore", path_text(backup)];
    let identity = ["--name", process.name(), "--replicas", replicas];
    run_for_json(
        &[
            &command[..],
            &["--data-dir", path_text(&data_dir)],
            &identity,
            flags,
        ]
        .concat(),
    )
}

pub(crate) async fn create_database(client: &Client, name: &str) {
    let request = v1::CreateDatabaseRequest {
        name: name.to_owned(),
        ..Default::default()
    };
    client.root().create_database(request).await.unwrap();
}

pub(crate) async fn has_database(client: &Client, name: &str) -> bool {
    let request = v1::DescribeDatabaseRequest {
        name: name.to_owned(),
    };
    client.root().describe_database(request).await.is_ok()
}

pub(crate) async fn kill_all(cluster: &TestCluster) {
    for process in cluster.processes() {
        process.kill().unwrap();
    }
    for process in cluster.processes() {
        wait_for_exit(process).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_taken_under_load_restores_into_a_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup.snap");
    let cluster = TestCluster::start(3).await;
    let load = cluster.start_workload("backup").await;
    load.progress(150, LONG_TIMEOUT).await.unwrap();
    let client = cluster.client().unwrap();
    create_database(&client, "acknowledged_before").await;
    // Any replica can serve a backup.
    let follower = cluster.followers().await[0].client_address();
    let saved = run_for_json(&["snapshot", "save", path_text(&file), "--seeds", &follower]);
    create_database(&client, "acknowledged_after").await;
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    client.close().await;
    cluster.check_workload(load).await;
    drop(cluster);

    let found = run_for_json(&["snapshot", "inspect", path_text(&file)]);
    assert_eq!(found, saved);
    assert!(found["index"].as_u64().unwrap() > 150, "{found}");
    assert_eq!(found["members"].as_array().unwrap().len(), 3);

    // Reuse another cluster's addresses, with empty data directories.
    let other = TestCluster::start(3).await;
    kill_all(&other).await;
    let list = replica_list(other.processes());
    let mut new_ids = Vec::new();
    for process in other.processes() {
        let restored = restore_with(&file, process, &list, &["--keep-history"]);
        assert_eq!(restored["content_digest"], found["content_digest"]);
        new_ids.push(restored["cluster_id"].clone());
    }
    assert!(new_ids.iter().all(|id| *id == new_ids[0]), "{new_ids:?}");
    assert_ne!(new_ids[0], found["cluster_id"]);
    for process in other.processes() {
        process.start().unwrap();
    }
    other.ready(LONG_TIMEOUT).await.unwrap();
    other.assert_converged().await;
    let client = other.client().unwrap();
    for process in other.processes() {
        assert_eq!(
            content_digest(&client, process).await,
            found["content_digest"],
            "{}",
            process.name()
        );
    }
    let seeds = other.seeds().join(",");
    let status = run_for_json(&["status", "--seeds", &seeds]);
    assert_eq!(status["cluster_id"], new_ids[0]);
    assert!(has_database(&client, "acknowledged_before").await);
    assert!(!has_database(&client, "acknowledged_after").await);
    client.close().await;
    // The restored cluster is fully functional: it serves load, and survives a leader crash and restart.
    let load = other.start_workload("restored").await;
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    let leader = other.leader().await;
    kill(leader).await;
    load.progress(50, LONG_TIMEOUT).await.unwrap();
    other.restart(leader).await;
    other.check_workload(load).await;
}

/// A replica that runs as a single-member cluster. Dropping it kills it.
struct SingleReplica(Child);

impl SingleReplica {
    fn start(process: &Process, log: &Path) -> Self {
        let parent = std::process::id().to_string();
        let child = Command::new(QUORATE_BIN)
            .args([
                "serve",
                "--name",
                process.name(),
                "--replicas",
                &replica_entry(process),
            ])
            .args(["--data-dir", path_text(&process.data_dir())])
            .args(["--bind", "127.0.0.1", "--http", "off"])
            .args(["--stop-with-parent", &parent])
            .stdin(Stdio::null())
            .stderr(fs::File::create(log).unwrap())
            .spawn()
            .unwrap();
        Self(child)
    }
}

impl Drop for SingleReplica {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The arguments of `quorate recover`, without `--yes`.
pub(crate) fn recover_arguments<'a>(data_dir: &'a Path, name: &'a str) -> [&'a str; 6] {
    let data = path_text(data_dir);
    [
        "recover",
        "--force-new-cluster",
        "--data-dir",
        data,
        "--name",
        name,
    ]
}

/// Runs `quorate recover` on copies of `data` and kills it at different points. Each copy must end up either
/// unchanged or fully recovered.
fn assert_recovery_is_atomic(data: &Path, name: &str, directory: &Path) {
    const KILLS: u32 = 25;
    let mut log_ends = BTreeSet::new();
    let mut duration = Duration::ZERO;
    // The first run is not killed, and measures how long a recovery takes.
    for number in 0..KILLS {
        let copy = directory.join(format!("copy-{number}"));
        let copied = Command::new("cp").arg("-a").args([data, &copy]).status().unwrap();
        assert!(copied.success());
        let recover = recover_arguments(&copy, name);
        let began = Instant::now();
        let mut child = Command::new(QUORATE_BIN)
            .args(recover)
            .arg("--yes")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        if number > 0 {
            std::thread::sleep(duration * (number - 1) / KILLS);
            let _ = child.kill();
        }
        child.wait().unwrap();
        duration = duration.max(began.elapsed());
        // Without `--yes`, the command only prints its plan, which includes the end of the log.
        let stderr = expect_failure(EXIT_USAGE, &recover);
        let end = stderr.split_once("ends at index ").unwrap().1;
        let end: u64 = end.split_once(' ').unwrap().0.parse().unwrap();
        log_ends.insert(end);
        // The plan leaves an unfinished attempt as it is, and the next attempt discards it.
        if copy.join("next.tmp").exists() {
            let repeated = Command::new(QUORATE_BIN)
                .args(recover)
                .arg("--yes")
                .output()
                .unwrap();
            assert!(repeated.status.success(), "{repeated:?}");
        }
        assert!(
            !copy.join("next").exists() && !copy.join("next.tmp").exists(),
            "{stderr}"
        );
        fs::remove_dir_all(&copy).unwrap();
    }
    // The log ends either where it did before, or two entries later if the recovery completed.
    let (first, last) = (log_ends.first().unwrap(), log_ends.last().unwrap());
    assert!(log_ends.len() == 2 && last - first == 2, "{log_ends:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_of_a_lost_quorum_recovers_as_a_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    // Take snapshots, so that the survivor has both a snapshot and a log.
    let cluster = TestCluster::start_with(3, |config| {
        config
            .argument("--snapshot-every=100")
            .argument("--snapshot-keep=10")
    })
    .await;
    let load = cluster.start_workload("recover").await;
    load.progress(150, LONG_TIMEOUT).await.unwrap();
    cluster.check_workload(load).await;
    let followers = cluster.followers().await;
    let (survivor, old_member) = (followers[0], followers[1]);
    let client = cluster.client().unwrap();
    let before = content_digest(&client, survivor).await;
    client.close().await;
    let data = survivor.data_dir();
    let recover = recover_arguments(&data, survivor.name());
    let stderr = expect_failure(EXIT_FAILED, &recover);
    assert!(stderr.contains("is in use by process"), "{stderr}");

    kill_all(&cluster).await;
    let old = directory.path().join("old");
    fs::rename(old_member.data_dir(), &old).unwrap();
    for process in cluster
        .processes()
        .iter()
        .filter(|other| other.node() != survivor.node())
    {
        // One of the directories was renamed above.
        let _ = fs::remove_dir_all(process.data_dir());
    }
    survivor.start().unwrap();
    let address = survivor.client_address();
    assert_no_leader(&address);
    terminate(survivor).await;

    let identity = fs::read(data.join("IDENTITY")).unwrap();
    let stderr = expect_failure(EXIT_USAGE, &recover);
    for fragment in [
        "can never take part",
        "kept: everything",
        "lost: what",
        "add --yes",
    ] {
        assert!(stderr.contains(fragment), "{stderr}");
    }
    assert_eq!(
        fs::read(data.join("IDENTITY")).unwrap(),
        identity,
        "nothing was changed"
    );
    assert_recovery_is_atomic(&data, survivor.name(), directory.path());
    let recovered = run_for_json(&[&recover[..], &["--yes", "--keep-history"]].concat());
    assert_eq!(recovered["client_address"], Value::from(address.clone()));
    let kept = recovered["kept"].as_str().unwrap();
    assert_eq!(fs::read(Path::new(kept).join("IDENTITY")).unwrap(), identity);

    let log = directory.path().join("log");
    let _single = SingleReplica::start(survivor, &log);
    let client = Client::builder([address.clone()])
        .deadline(LONG_TIMEOUT)
        .connect()
        .unwrap();
    // This read returns only after all earlier entries are applied.
    assert!(!has_database(&client, "written_afterwards").await);
    assert_eq!(
        content_digest(&client, survivor).await,
        before,
        "every acknowledged write is kept"
    );
    create_database(&client, "written_afterwards").await;

    // A member of the old cluster returns, and the survivor rejects it as belonging to another cluster.
    fs::rename(&old, old_member.data_dir()).unwrap();
    old_member.start().unwrap();
    WAIT.until("the log line", async || {
        fs::read_to_string(&log).unwrap().contains("another cluster")
    })
    .await;
    assert_no_leader(&old_member.client_address());
    let status = run_for_json(&["status", "--seeds", &address]);
    assert_eq!(status["cluster_id"], recovered["cluster_id"]);
    assert_eq!(status["replicas"].as_array().unwrap().len(), 1, "{status}");
    create_database(&client, "not_disturbed").await;
    client.close().await;
}

//! A rolling upgrade from a release, under load. The `upgrade` stage of tests/full builds each release and
//! runs these tests on it.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use quorate_client::{Client, v1};
use quorate_local::{ClusterConfig, Process, ProcessState};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_testkit::etcd_load::{EtcdLoad, EtcdLoadOptions};
use quorate_testkit::load::Load;
use quorate_testkit::record::keys::CallOutcome;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::pool_traffic::PoolTraffic;
use crate::support::{
    LONG_TIMEOUT, QUORATE_BIN, TestCluster, WAIT, assert_exit_code, kill, terminate, test_dir,
};

/// Each release, with its feature level (which gates new features, like etcd's cluster version).
const RELEASES: [(&str, u32); 7] = [
    ("0.1.0", 7),
    ("0.2.0", 10),
    ("0.3.0", 10),
    ("0.4.0", 12),
    ("0.5.0", 13),
    ("0.6.0", 14),
    ("0.7.0", 14),
];
/// Longer than any delay before a leader raises the feature level.
const LEVEL_RAISE_WAIT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn an_old_leader_leads_new_followers() {
    rolling_upgrade(LeaderVersion::Old).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn a_new_leader_leads_old_followers() {
    rolling_upgrade(LeaderVersion::New).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released binary; run tests/full upgrade"]
async fn leadership_moves_between_the_versions_by_transfers_and_kills() {
    rolling_upgrade(LeaderVersion::Alternating).await;
}

/// Which version leads while the cluster runs both.
#[derive(Clone, Copy, PartialEq)]
enum LeaderVersion {
    Old,
    New,
    /// Each in turn, through transfers and kills.
    Alternating,
}

async fn rolling_upgrade(leader_version: LeaderVersion) {
    let directory = test_dir();
    let program = directory.path().join("quorate");
    let released_binary = path_from_env("QUORATE_RELEASED_BINARY");
    install(&released_binary, &program);
    let config = ClusterConfig::new(&program, directory.path());
    let cluster = TestCluster::start_in_dir(directory, 3, |_| config).await;
    let client = cluster.client().unwrap();
    let version = status(&client, &cluster.processes()[0]).await.version;
    // The feature levels can be equal, so only the version shows which binary a replica runs.
    assert_ne!(version, env!("CARGO_PKG_VERSION"), "start the next version first");
    let release = RELEASES.into_iter().find(|(released, _)| *released == version);
    let (_, level) = release.unwrap_or_else(|| panic!("{version} is not a release"));
    wait_for_level(&client, &cluster, level).await;
    let traffic = Traffic::start(&cluster, level).await;
    traffic.progress().await;

    let mut upgrade_order = cluster.followers().await;
    upgrade_order.push(cluster.leader().await);
    if leader_version == LeaderVersion::New {
        upgrade_order.reverse();
    }
    install(Path::new(QUORATE_BIN), &program);
    for (index, process) in upgrade_order.iter().enumerate() {
        assert_eq!(status(&client, process).await.version, version);
        terminate(process).await;
        assert_exit_code(process, 0);
        // The feature level must not rise while a member is stopped: it may return with the old binary.
        traffic.progress().await;
        assert_level_stays(&client, &cluster, level).await;

        cluster.restart(process).await;
        assert_eq!(status(&client, process).await.version, env!("CARGO_PKG_VERSION"));
        traffic.progress().await;
        if index < upgrade_order.len() - 1 {
            let (old, new) = (upgrade_order[upgrade_order.len() - 1], *process);
            match leader_version {
                LeaderVersion::Old => transfer(&client, &traffic, old).await,
                LeaderVersion::New => transfer(&client, &traffic, new).await,
                LeaderVersion::Alternating => {
                    // In each mix, one kill leaves only the other version, and one leaves a replica of each,
                    // which need each other's vote. The new binary comes last, so it stays installed.
                    let rounds = [
                        (new, old, released_binary.as_path()),
                        (old, new, Path::new(QUORATE_BIN)),
                    ];
                    for (from, to, binary) in rounds {
                        transfer(&client, &traffic, from).await;
                        transfer(&client, &traffic, to).await;
                        let before = status(&client, to).await.version;
                        kill(to).await;
                        traffic.progress().await;
                        install(binary, &program);
                        cluster.restart(to).await;
                        traffic.progress().await;
                        assert_eq!(status(&client, to).await.version, before);
                    }
                }
            }
            assert_level_stays(&client, &cluster, level).await;
        }
    }
    wait_for_level(&client, &cluster, FEATURE_LEVEL_MAX).await;
    traffic.progress().await;
    client.close().await;
    let had_kills = leader_version == LeaderVersion::Alternating;
    traffic.check(&cluster, had_kills).await;
}

async fn transfer(client: &Client, traffic: &Traffic, to: &Process) {
    let elected = client
        .cluster()
        .transfer_leadership(Some(to.node()))
        .await
        .unwrap();
    assert_eq!(elected.node, to.node());
    traffic.progress().await;
}

fn path_from_env(variable: &str) -> PathBuf {
    let path = env::var_os(variable).unwrap_or_else(|| panic!("set {variable}"));
    fs::canonicalize(path).unwrap()
}

/// Replaces the binary that replicas start from, as a package manager does. Running ones are not affected.
fn install(binary: &Path, program: &Path) {
    let staged = program.with_extension("new");
    std::os::unix::fs::symlink(binary, &staged).unwrap();
    fs::rename(staged, program).unwrap();
}

async fn status(client: &Client, process: &Process) -> v1::StatusResponse {
    client.cluster().status(process.node()).await.unwrap()
}

async fn wait_for_level(client: &Client, cluster: &TestCluster, level: u32) {
    for process in cluster.processes() {
        WAIT.until("the feature level", async || {
            status(client, process).await.feature_level == level
        })
        .await;
    }
}

async fn assert_level_stays(client: &Client, cluster: &TestCluster, released_level: u32) {
    sleep(LEVEL_RAISE_WAIT).await;
    for process in cluster.processes() {
        if process.state() == ProcessState::Running {
            let level = status(client, process).await.feature_level;
            assert_eq!(level, released_level, "replica {}", process.name());
        }
    }
}

struct Traffic {
    coordinator: Load,
    pool: Option<PoolTraffic>,
    /// This workload checks consistency. Each of its clients has one plain gRPC connection without retries,
    /// so a restart fails the call that finds the connection closed.
    etcd: EtcdLoad,
    /// etcd's own client, which knows every endpoint, must see no failure unless a replica is killed.
    etcdctl: JoinHandle<Vec<String>>,
    stop: watch::Sender<bool>,
}

impl Traffic {
    async fn start(cluster: &TestCluster, level: u32) -> Self {
        let options = EtcdLoadOptions {
            prefix: "upgrade".to_owned(),
            clients: 3,
            watchers: 3,
            leases: 3,
            pause: Duration::from_millis(10),
            seed: 1,
        };
        let (stop, stopped) = watch::channel(false);
        Self {
            coordinator: cluster.start_workload("upgrade").await,
            pool: PoolTraffic::start(cluster, level).await,
            etcd: EtcdLoad::start(&cluster.seeds(), options, LONG_TIMEOUT)
                .await
                .unwrap(),
            etcdctl: tokio::spawn(put_with_etcdctl(cluster.seeds().join(","), stopped)),
            stop,
        }
    }

    async fn progress(&self) {
        self.coordinator.progress(100, LONG_TIMEOUT).await.unwrap();
        self.etcd.progress(50, LONG_TIMEOUT).await.unwrap();
        if let Some(pool) = &self.pool {
            pool.progress().await;
        }
    }

    /// A kill may fail the etcd calls in flight, which have no request ids. All other checks still apply.
    async fn check(self, cluster: &TestCluster, had_kills: bool) {
        if let Some(pool) = self.pool {
            pool.check().await;
        }
        self.stop.send_replace(true);
        let outputs = self.etcdctl.await.unwrap();
        let etcd = self.etcd.finish(LONG_TIMEOUT).await.unwrap();
        cluster.check_workload_without_failures(self.coordinator).await;

        println!(
            "{} puts by etcdctl, {} other etcd calls",
            outputs.len(),
            etcd.record.calls.len()
        );
        // `told` is the outcome that the client saw.
        for call in &etcd.record.calls {
            if let CallOutcome::NotExecuted(error) | CallOutcome::Unknown(error) = &call.told {
                println!("on a connection without retries: {error}");
                assert!(
                    had_kills || !error.contains("etcdserver:"),
                    "a replica failed a call"
                );
            }
        }
        let failed: Vec<_> = outputs.iter().filter(|output| *output != "OK\n").collect();
        assert!(had_kills || failed.is_empty(), "{failed:#?}");
        assert!(outputs.len() - failed.len() >= 10, "etcdctl hardly ran");
        let violations: Vec<_> = etcd.violations().iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{violations:#?}");
        assert!(
            etcd.leases.held > 0 && etcd.leases.lost.is_empty(),
            "{:?}",
            etcd.leases
        );
    }
}

/// Returns the standard output of each successful put, and the error of each failed one.
async fn put_with_etcdctl(endpoints: String, stopped: watch::Receiver<bool>) -> Vec<String> {
    let mut etcdctl = Command::new(path_from_env("QUORATE_ETCD_BIN").join("etcdctl"));
    etcdctl.env_clear().kill_on_drop(true);
    etcdctl.args(["--endpoints", &endpoints, "--command-timeout", "90s"]);
    etcdctl.args(["put", "etcdctl", "value"]);
    let mut outputs = Vec::new();
    while !*stopped.borrow() {
        let output = etcdctl.output().await.unwrap();
        let text = if output.status.success() {
            output.stdout
        } else {
            output.stderr
        };
        outputs.push(String::from_utf8_lossy(&text).into_owned());
    }
    outputs
}

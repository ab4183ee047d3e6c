//! A rolling upgrade from the previous release, under load. The `upgrade` stage of tests/full builds that
//! release and runs these tests on it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_client::Client;
use quorate_local::{ClusterConfig, ProcessState};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use tokio::time::sleep;

use crate::support::{
    QUORATE_BIN, TestCluster, assert_exit_code, kill, path_from_env, status, terminate, test_dir,
    wait_for_level,
};
use crate::traffic::{Traffic, transfer};

/// The previous release, and its feature level (which gates new features, like etcd's cluster version).
const RELEASE: (&str, u32) = ("0.10.0", 15);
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
    let (version, level) = RELEASE;
    assert_eq!(status(&client, &cluster.processes()[0]).await.version, version);
    wait_for_level(&client, &cluster, level).await;
    let traffic = Traffic::start(&cluster).await;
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

/// Replaces the binary that replicas start from, as a package manager does. Running ones are not affected.
fn install(binary: &Path, program: &Path) {
    let staged = program.with_extension("new");
    std::os::unix::fs::symlink(binary, &staged).unwrap();
    fs::rename(staged, program).unwrap();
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

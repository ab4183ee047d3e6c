//! Simulates the pods of a StatefulSet, with the environment from deploy/ and with name resolution. Pods
//! start in any order, lose their volumes, move to other addresses and are all killed at once. They must
//! always form the same cluster without losing data or needing an operator.

use std::net::Ipv4Addr;
use std::time::Duration;

use quorate_client::v1;
use quorate_testkit::convergence::wait_until_converged;
use quorate_testkit::load::{Load, LoadOptions};
use quorate_testkit::netns::{CLIENT_PORT, NetnsCluster};
use quorate_types::NodeId;
use tokio::time::{sleep, timeout};

use crate::Test;
use crate::support::{LONG_TIMEOUT, lan_config, with_stopped_cluster};

pub(crate) const TESTS: &[Test] = &[
    ("cluster_forms_only_with_the_third_pod", third_pod_comes_late),
    (
        "the_cluster_survives_wiped_moved_and_killed_pods",
        wiped_moved_and_killed,
    ),
];

const DOMAIN: &str = "quorate-peers.default.svc";

fn moved_address(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, 100 + u8::try_from(host).unwrap())
}

/// Waits until all three pods are voters of one cluster with one leader. Returns the cluster id and the
/// leader's host.
async fn wait_for_cluster(cluster: &NetnsCluster) -> (Vec<u8>, usize) {
    let formed = cluster.wait_until_formed(LONG_TIMEOUT).await.unwrap();
    (formed.cluster_id, formed.leader)
}

async fn load(cluster: &NetnsCluster) -> Load {
    let moved = (0..3).map(|host| format!("{}:{CLIENT_PORT}", moved_address(host)));
    let seeds: Vec<String> = cluster.seeds().into_iter().chain(moved).collect();
    let options = LoadOptions {
        deadline: LONG_TIMEOUT,
        ..LoadOptions::default()
    };
    Load::start(&seeds, options).await.unwrap()
}

/// Checks that nothing was lost, duplicated or stale, that no call failed, and that all replicas agree.
async fn check_workload(cluster: &NetnsCluster, load: Load) {
    let recorded = load.finish(LONG_TIMEOUT).await.unwrap();
    let violations = recorded.violations();
    assert!(
        violations.is_empty(),
        "{:#?}",
        &violations[..violations.len().min(5)]
    );
    assert_eq!(recorded.record.failed(), Vec::<String>::new());
    assert!(
        recorded.record.acknowledged() > 100,
        "too few calls to test anything"
    );
    println!(
        "{} writes acknowledged, no call failed",
        recorded.record.acknowledged()
    );
    let client = quorate_client::Client::connect(cluster.seeds()).unwrap();
    client.ready().await.unwrap();
    let nodes: Vec<NodeId> = client
        .members()
        .iter()
        .map(|member| NodeId(member.node_id))
        .collect();
    wait_until_converged(&client, &nodes, LONG_TIMEOUT).await.unwrap();
    client.close().await;
}

fn third_pod_comes_late() {
    with_stopped_cluster(lan_config().stateful_set(DOMAIN), async |cluster| {
        let [first, second, third] = cluster.processes() else {
            unreachable!("three pods")
        };
        first.start().unwrap();
        second.start().unwrap();
        // The two pods know of each other, but must not form a cluster of two.
        timeout(LONG_TIMEOUT, async {
            while !(first.log().contains("waiting for quorate-2")
                && second.log().contains("waiting for quorate-2"))
            {
                sleep(Duration::from_millis(20)).await;
            }
        })
        .await
        .expect("both pods log that they wait for the third");
        for host in 0..2 {
            let status = cluster.try_status(host).await.expect("the pod responds");
            assert_eq!(status.role(), v1::Role::Forming);
        }
        third.start().unwrap();
        let (original_id, _) = wait_for_cluster(cluster).await;
        let load = load(cluster).await;
        load.progress(300, LONG_TIMEOUT).await.unwrap();
        assert_eq!(wait_for_cluster(cluster).await.0, original_id);
        check_workload(cluster, load).await;
    });
}

fn wiped_moved_and_killed() {
    with_stopped_cluster(lan_config().stateful_set(DOMAIN), async |cluster| {
        cluster.start().unwrap();
        let (original_id, leader) = wait_for_cluster(cluster).await;
        let load = load(cluster).await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let same_cluster = async || {
            let (cluster_id, leader) = wait_for_cluster(cluster).await;
            assert_eq!(cluster_id, original_id, "another cluster was formed");
            load.progress(50, LONG_TIMEOUT).await.unwrap();
            leader
        };

        // A follower loses its volume.
        let wiped = (leader + 1) % 3;
        cluster.processes()[wiped].kill().unwrap();
        let data = cluster.directory().join(format!("quorate-{wiped}")).join("data");
        std::fs::remove_dir_all(data).unwrap();
        load.progress(50, LONG_TIMEOUT).await.unwrap();
        cluster.processes()[wiped].start().unwrap();
        let leader = same_cluster().await;

        // A follower comes back at another address.
        let moved = (leader + 1) % 3;
        cluster.processes()[moved].kill().unwrap();
        cluster.move_to(moved, moved_address(moved)).unwrap();
        cluster.processes()[moved].start().unwrap();
        let leader = same_cluster().await;

        // A follower moves, and before it is back the leader dies.
        let away = (leader + 1..leader + 3)
            .map(|host| host % 3)
            .find(|host| *host != moved)
            .unwrap();
        cluster.processes()[away].kill().unwrap();
        cluster.move_to(away, moved_address(away)).unwrap();
        cluster.processes()[leader].kill().unwrap();
        cluster.processes()[away].start().unwrap();
        load.progress(50, LONG_TIMEOUT).await.unwrap();
        cluster.processes()[leader].start().unwrap();
        same_cluster().await;

        // All pods are killed together, and restart together.
        for process in cluster.processes() {
            process.kill().unwrap();
        }
        for process in cluster.processes() {
            process.start().unwrap();
        }
        same_cluster().await;
        check_workload(cluster, load).await;
    });
}

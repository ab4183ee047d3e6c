//! Network partitions that form and heal. Clients can always reach every replica, and a deposed leader must
//! neither serve their reads nor acknowledge their writes.

use std::time::{Duration, Instant};

use quorate_client::v1;
use quorate_testkit::netns::Location::Host;
use quorate_testkit::netns::Network;
use tonic::Request;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::Test;
use crate::support::{LONG_TIMEOUT, TestCluster, lan_config, with_cluster, with_stable_cluster};

pub(crate) const TESTS: &[Test] = &[
    (
        "a_leader_in_the_minority_is_replaced_and_serves_no_call",
        leader_in_the_minority,
    ),
    (
        "a_leader_in_a_minority_of_two_is_replaced",
        leader_in_the_minority_of_five,
    ),
    (
        "a_leader_in_the_majority_keeps_leading_and_is_not_deposed_after_healing",
        leader_in_the_majority,
    ),
    ("a_leader_that_cannot_send_is_replaced", leader_cannot_send),
    ("a_leader_that_cannot_receive_is_replaced", leader_cannot_receive),
    (
        "a_follower_that_cannot_send_causes_no_election",
        follower_cannot_send,
    ),
    (
        "a_follower_that_cannot_receive_causes_no_election",
        follower_cannot_receive,
    ),
    ("a_leader_with_one_link_left_keeps_leading", one_link_left),
    ("each_newly_isolated_leader_is_replaced", partitions_in_a_row),
];

/// Checks that a replica serves no read and acknowledges no write. It is called directly, without redirects
/// or retries.
async fn assert_not_serving(cluster: &TestCluster, host: usize) {
    let deadline = Duration::from_secs(2);
    let mut root = v1::root_client::RootClient::new(cluster.channel(host));
    let mut read = Request::new(v1::ListDatabasesRequest::default());
    read.set_timeout(deadline);
    let read = root.list_databases(read).await;
    assert!(read.is_err(), "a deposed leader served a read: {read:?}");
    let name = "written_at_a_deposed_leader".to_owned();
    let mut write = Request::new(v1::CreateDatabaseRequest {
        name,
        ..Default::default()
    });
    write.set_timeout(deadline);
    let write = root.create_database(write).await;
    assert!(write.is_err(), "a deposed leader acknowledged a write: {write:?}");
}

fn leader_in_the_minority() {
    with_cluster(lan_config(), async |cluster| {
        let leader = cluster.leader().await;
        let others = cluster.hosts_except(&[leader]);
        let load = cluster.start_workload().await;
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        cluster.network().isolate(leader).unwrap();
        let cut = Instant::now();
        // The leader must stop serving at once, before it has noticed the partition.
        assert_not_serving(cluster, leader).await;
        assert!(others.contains(&cluster.wait_for_new_leader(leader, &others).await));
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        println!("writes resume {:?} after the cut", cut.elapsed());
        assert_not_serving(cluster, leader).await;
        cluster.heal_and_check(load).await;
    });
}

fn leader_in_the_minority_of_five() {
    with_cluster(lan_config().replicas(5), async |cluster| {
        let leader = cluster.leader().await;
        let companion = cluster.hosts_except(&[leader])[0];
        let others = cluster.hosts_except(&[leader, companion]);
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        for one in [leader, companion] {
            for other in &others {
                cluster.network().cut(Host(one), Host(*other)).unwrap();
            }
        }
        assert!(others.contains(&cluster.wait_for_new_leader(leader, &others).await));
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        assert_not_serving(cluster, leader).await;
        cluster.heal_and_check(load).await;
    });
}

fn leader_in_the_majority() {
    with_stable_cluster(async |cluster, leader_check| {
        let leader = cluster.leader().await;
        let isolated = cluster.hosts_except(&[leader])[0];
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let leader_term = cluster.leader_term(leader).await;
        cluster.network().isolate(isolated).unwrap();
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        // Wait until the isolated replica has lost its crash detection links, and then long enough for it to
        // have requested votes many times.
        let has_no_links = |status: &v1::StatusResponse| status.peers.iter().all(|peer| !peer.linked);
        cluster
            .wait_for_status(isolated, "the isolated replica has lost its links", has_no_links)
            .await;
        load.progress(400, LONG_TIMEOUT).await.unwrap();
        // The isolated replica still believes in the old leader, but its health check must fail, to turn away
        // clients.
        cluster.wait_for_health(isolated, ServingStatus::NotServing).await;
        cluster.network().heal().unwrap();
        cluster.wait_for_health(isolated, ServingStatus::Serving).await;
        cluster.leader().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        cluster.check_workload(load).await;
        cluster.expect_leader_term(leader_check, leader_term).await;
    });
}

/// Cuts the leader's links in one direction. The leader must be replaced, and rejoin when the links heal.
fn leader_one_way(cut: impl Fn(&Network, usize, usize) + Sync) {
    with_cluster(lan_config(), async |cluster| {
        let leader = cluster.leader().await;
        let others = cluster.hosts_except(&[leader]);
        let load = cluster.start_workload().await;
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        let cut_at = Instant::now();
        for other in &others {
            cut(cluster.network(), leader, *other);
        }
        assert!(others.contains(&cluster.wait_for_new_leader(leader, &others).await));
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        println!("writes resume {:?} after the cut", cut_at.elapsed());
        cluster.heal_and_check(load).await;
    });
}

fn leader_cannot_send() {
    leader_one_way(|network, leader, other| network.cut_one_way(Host(leader), Host(other)).unwrap());
}

fn leader_cannot_receive() {
    leader_one_way(|network, leader, other| network.cut_one_way(Host(other), Host(leader)).unwrap());
}

/// Cuts a follower's links in one direction. The leader must not change, even when the links heal.
fn follower_one_way(cut: impl Fn(&Network, usize, usize) + Sync) {
    with_stable_cluster(async |cluster, leader_check| {
        let leader = cluster.leader().await;
        let follower = cluster.hosts_except(&[leader])[0];
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let leader_term = cluster.leader_term(leader).await;
        for other in cluster.hosts_except(&[follower]) {
            cut(cluster.network(), follower, other);
        }
        let has_no_links = |status: &v1::StatusResponse| status.peers.iter().all(|peer| !peer.linked);
        cluster
            .wait_for_status(follower, "the follower has lost its links", has_no_links)
            .await;
        load.progress(400, LONG_TIMEOUT).await.unwrap();
        let current = cluster.leader_term(leader).await;
        leader_check.unchanged(leader_term, current, "while a follower was cut off");
        cluster.heal_and_check(load).await;
        cluster.expect_leader_term(leader_check, leader_term).await;
    });
}

fn follower_cannot_send() {
    follower_one_way(|network, follower, other| network.cut_one_way(Host(follower), Host(other)).unwrap());
}

fn follower_cannot_receive() {
    follower_one_way(|network, follower, other| network.cut_one_way(Host(other), Host(follower)).unwrap());
}

/// Cuts the link between the leader and one follower. The leader keeps a majority with the other follower.
fn one_link_left() {
    with_stable_cluster(async |cluster, leader_check| {
        let leader = cluster.leader().await;
        let others = cluster.hosts_except(&[leader]);
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let leader_term = cluster.leader_term(leader).await;
        cluster.network().cut(Host(leader), Host(others[0])).unwrap();
        let node = cluster.node(leader).0;
        let is_link_down = |status: &v1::StatusResponse| {
            status
                .peers
                .iter()
                .any(|peer| peer.node_id == node && !peer.linked)
        };
        cluster
            .wait_for_status(others[0], "the link to the leader is lost", is_link_down)
            .await;
        load.progress(400, LONG_TIMEOUT).await.unwrap();
        let current = cluster.leader_term(leader).await;
        leader_check.unchanged(leader_term, current, "while a follower was cut off");
        cluster.heal_and_check(load).await;
    });
}

/// Isolates each new leader in turn, and heals the network once it has been replaced.
fn partitions_in_a_row() {
    with_cluster(lan_config(), async |cluster| {
        let load = cluster.start_workload().await;
        for _ in 0..4 {
            let leader = cluster.leader().await;
            cluster.network().isolate(leader).unwrap();
            cluster
                .wait_for_new_leader(leader, &cluster.hosts_except(&[leader]))
                .await;
            load.progress(100, LONG_TIMEOUT).await.unwrap();
            cluster.network().heal().unwrap();
        }
        cluster.leader().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        cluster.check_workload(load).await;
    });
}

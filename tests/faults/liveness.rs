//! Tests faults of liveness links, the dedicated connections over which replicas detect each other's crashes.
//! If a link is refused (which looks like a crash) or falls silent while the leader is alive, the leader must
//! not change, and the cluster must keep serving.

use std::time::Duration;

use quorate_client::v1;
use quorate_testkit::netns::Location::Host;
use quorate_testkit::netns::{LIVENESS_PORT, Ports, Rule};

use crate::Test;
use crate::support::{LONG_TIMEOUT, TestCluster, lan_config, with_cluster, with_stable_cluster};

pub(crate) const TESTS: &[Test] = &[
    ("one_false_crash_report_causes_no_election", one_false_report),
    ("silent_liveness_links_cause_no_election", silent_links),
    (
        "a_firewall_that_refuses_the_leaders_liveness_port_causes_no_election",
        refused_port,
    ),
    (
        "a_firewall_that_refuses_every_liveness_link_causes_no_election",
        refused_links,
    ),
    (
        "a_dead_leader_is_replaced_despite_a_silent_link",
        dead_behind_a_silent_link,
    ),
];

/// Applies rules that break a live leader's liveness links, and checks that the leader does not change.
///
/// `disconnected` lists the followers (0 or 1) that lose their link to the leader.
fn assert_leader_survives(disconnected: &[usize], rules: impl Fn(usize, &[usize]) -> Vec<Rule> + Sync) {
    with_stable_cluster(async |cluster, leader_check| {
        let leader = cluster.leader().await;
        let followers = cluster.hosts_except(&[leader]);
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let leader_term = cluster.leader_term(leader).await;
        cluster.network().apply(&rules(leader, &followers)).unwrap();
        for follower in disconnected {
            wait_for_link_down(cluster, followers[*follower], leader).await;
        }
        load.progress(300, LONG_TIMEOUT).await.unwrap();
        // There is no event to wait for, so wait for many election timeouts of this profile.
        tokio::time::sleep(Duration::from_secs(2)).await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        cluster.expect_leader_term(leader_check, leader_term).await;
        cluster.network().heal().unwrap();
        for follower in &followers {
            wait_for_link_up(cluster, *follower, leader).await;
        }
        cluster.check_workload(load).await;
        cluster.expect_leader_term(leader_check, leader_term).await;
    });
}

fn has_liveness_link(status: &v1::StatusResponse, node: u64) -> bool {
    status
        .peers
        .iter()
        .any(|peer| peer.node_id == node && peer.linked)
}

async fn wait_for_link_down(cluster: &TestCluster, host: usize, to: usize) {
    let node = cluster.node(to).0;
    cluster
        .wait_for_status(host, "a link is lost", |status| !has_liveness_link(status, node))
        .await;
}

async fn wait_for_link_up(cluster: &TestCluster, host: usize, to: usize) {
    let node = cluster.node(to).0;
    cluster
        .wait_for_status(host, "a link is up", |status| has_liveness_link(status, node))
        .await;
}

/// Returns a firewall rule that resets the liveness link from `one` to `other`, and refuses new ones.
fn refuse(one: usize, other: usize) -> Rule {
    Rule::refuse(Host(one), Host(other), Ports::To(LIVENESS_PORT))
}

fn one_false_report() {
    // Break both directions, so that no liveness link shows this follower that the leader is alive.
    assert_leader_survives(&[0], |leader, followers| {
        vec![refuse(followers[0], leader), refuse(leader, followers[0])]
    });
}

fn silent_links() {
    assert_leader_survives(&[0, 1], |leader, followers| {
        let hosts = [leader, followers[0], followers[1]];
        let pairs = hosts
            .iter()
            .flat_map(|one| hosts.iter().map(move |other| (*one, *other)));
        let lose = |(one, other): (usize, usize)| {
            [Ports::To(LIVENESS_PORT), Ports::From(LIVENESS_PORT)]
                .map(|ports| Rule::lose(Host(one), Host(other), ports))
        };
        pairs.filter(|(one, other)| one != other).flat_map(lose).collect()
    });
}

fn refused_port() {
    assert_leader_survives(&[0, 1], |leader, followers| {
        followers
            .iter()
            .map(|follower| refuse(*follower, leader))
            .collect()
    });
}

fn refused_links() {
    assert_leader_survives(&[0, 1], |leader, followers| {
        followers
            .iter()
            .flat_map(|follower| [refuse(*follower, leader), refuse(leader, *follower)])
            .collect()
    });
}

/// The control case: if one follower's link cannot show the crash, the cluster still replaces a dead leader,
/// at the latest after an election timeout.
fn dead_behind_a_silent_link() {
    with_cluster(lan_config(), async |cluster| {
        let leader = cluster.leader().await;
        let followers = cluster.hosts_except(&[leader]);
        let load = cluster.start_workload().await;
        load.progress(100, LONG_TIMEOUT).await.unwrap();
        let (from, to) = (Ports::From(LIVENESS_PORT), Ports::To(LIVENESS_PORT));
        let (follower, old) = (Host(followers[0]), Host(leader));
        let rules = [
            (follower, old, to),
            (old, follower, from),
            (old, follower, to),
            (follower, old, from),
        ];
        let rules = rules.map(|(one, other, ports)| Rule::lose(one, other, ports));
        cluster.network().apply(&rules).unwrap();
        wait_for_link_down(cluster, followers[0], leader).await;
        cluster.processes()[leader].kill().unwrap();
        cluster.wait_for_new_leader(leader, &followers).await;
        load.progress(200, LONG_TIMEOUT).await.unwrap();
        cluster.network().heal().unwrap();
        cluster.processes()[leader].start().unwrap();
        cluster.leader().await;
        cluster.check_workload(load).await;
    });
}

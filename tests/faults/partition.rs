//! Network partitions that form and heal. Clients can always reach every replica, and a deposed leader must
//! neither serve their reads nor acknowledge their writes.

use std::time::{Duration, Instant};

use quorate_client::v1;
use quorate_testkit::netns::Location::Host;
use tonic::Request;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::Test;
use crate::support::{LONG, TestGroup, on_group, on_stable_group, plan};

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
async fn assert_not_serving(group: &TestGroup, host: usize) {
    let deadline = Duration::from_secs(2);
    let mut root = v1::root_client::RootClient::new(group.channel(host));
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
    on_group(plan(), async |group| {
        let leader = group.leader().await;
        let rest = group.others(&[leader]);
        let load = group.load().await;
        load.progress(200, LONG).await.unwrap();
        group.network().isolate(leader).unwrap();
        let cut = Instant::now();
        // The leader must stop serving at once, before it has noticed the partition.
        assert_not_serving(group, leader).await;
        assert!(rest.contains(&group.replaced(leader, &rest).await));
        load.progress(200, LONG).await.unwrap();
        println!("writes resume {:?} after the cut", cut.elapsed());
        assert_not_serving(group, leader).await;
        group.heal_and_check(load).await;
    });
}

fn leader_in_the_minority_of_five() {
    on_group(plan().replicas(5), async |group| {
        let leader = group.leader().await;
        let companion = group.others(&[leader])[0];
        let rest = group.others(&[leader, companion]);
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        for one in [leader, companion] {
            for other in &rest {
                group.network().cut(Host(one), Host(*other)).unwrap();
            }
        }
        assert!(rest.contains(&group.replaced(leader, &rest).await));
        load.progress(200, LONG).await.unwrap();
        assert_not_serving(group, leader).await;
        group.heal_and_check(load).await;
    });
}

fn leader_in_the_majority() {
    on_stable_group(async |group, stable| {
        let leader = group.leader().await;
        let isolated = group.others(&[leader])[0];
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        let leader_term = group.leader_term(leader).await;
        group.network().isolate(isolated).unwrap();
        load.progress(100, LONG).await.unwrap();
        // Wait until the isolated replica has lost its crash detection links, and then long enough for it to
        // have requested votes many times.
        let has_no_links = |status: &v1::StatusResponse| status.peers.iter().all(|peer| !peer.linked);
        group
            .until(isolated, "the isolated replica has lost its links", has_no_links)
            .await;
        load.progress(400, LONG).await.unwrap();
        // The isolated replica still believes in the old leader, but its health check must fail, to turn away
        // clients.
        group.until_health(isolated, ServingStatus::NotServing).await;
        group.network().heal().unwrap();
        group.until_health(isolated, ServingStatus::Serving).await;
        group.leader().await;
        load.progress(100, LONG).await.unwrap();
        group.check_load(load).await;
        group.expect_leader_term(stable, leader_term).await;
    });
}

/// Cuts the leader's links in one direction. The leader must be replaced, and rejoin when the links heal.
fn leader_one_way(cut: impl Fn(&TestGroup, usize, usize) + Sync) {
    on_group(plan(), async |group| {
        let leader = group.leader().await;
        let rest = group.others(&[leader]);
        let load = group.load().await;
        load.progress(200, LONG).await.unwrap();
        let since = Instant::now();
        for other in &rest {
            cut(group, leader, *other);
        }
        assert!(rest.contains(&group.replaced(leader, &rest).await));
        load.progress(200, LONG).await.unwrap();
        println!("writes resume {:?} after the cut", since.elapsed());
        group.heal_and_check(load).await;
    });
}

fn leader_cannot_send() {
    leader_one_way(|group, leader, other| group.network().cut_one_way(Host(leader), Host(other)).unwrap());
}

fn leader_cannot_receive() {
    leader_one_way(|group, leader, other| group.network().cut_one_way(Host(other), Host(leader)).unwrap());
}

/// Cuts a follower's links in one direction. The leader must not change, even when the links heal.
fn follower_one_way(cut: impl Fn(&TestGroup, usize, usize) + Sync) {
    on_stable_group(async |group, stable| {
        let leader = group.leader().await;
        let follower = group.others(&[leader])[0];
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        let leader_term = group.leader_term(leader).await;
        for other in group.others(&[follower]) {
            cut(group, follower, other);
        }
        let has_no_links = |status: &v1::StatusResponse| status.peers.iter().all(|peer| !peer.linked);
        group
            .until(follower, "the follower has lost its links", has_no_links)
            .await;
        load.progress(400, LONG).await.unwrap();
        let now = group.leader_term(leader).await;
        stable.unchanged(leader_term, now, "while a follower was cut off");
        group.heal_and_check(load).await;
        group.expect_leader_term(stable, leader_term).await;
    });
}

fn follower_cannot_send() {
    follower_one_way(|group, follower, other| {
        group.network().cut_one_way(Host(follower), Host(other)).unwrap();
    });
}

fn follower_cannot_receive() {
    follower_one_way(|group, follower, other| {
        group.network().cut_one_way(Host(other), Host(follower)).unwrap();
    });
}

/// Cuts the link between the leader and one follower. The leader keeps a majority with the other follower.
fn one_link_left() {
    on_stable_group(async |group, stable| {
        let leader = group.leader().await;
        let rest = group.others(&[leader]);
        let load = group.load().await;
        load.progress(100, LONG).await.unwrap();
        let leader_term = group.leader_term(leader).await;
        group.network().cut(Host(leader), Host(rest[0])).unwrap();
        let node = group.node(leader).0;
        let unlinked = |status: &v1::StatusResponse| {
            status
                .peers
                .iter()
                .any(|peer| peer.node_id == node && !peer.linked)
        };
        group
            .until(rest[0], "the follower has lost its link to the leader", unlinked)
            .await;
        load.progress(400, LONG).await.unwrap();
        let now = group.leader_term(leader).await;
        stable.unchanged(leader_term, now, "while a follower was cut off");
        group.heal_and_check(load).await;
    });
}

/// Isolates each new leader in turn, and heals the network once it has been replaced.
fn partitions_in_a_row() {
    on_group(plan(), async |group| {
        let load = group.load().await;
        for _ in 0..4 {
            let leader = group.leader().await;
            group.network().isolate(leader).unwrap();
            group.replaced(leader, &group.others(&[leader])).await;
            load.progress(100, LONG).await.unwrap();
            group.network().heal().unwrap();
        }
        group.leader().await;
        load.progress(100, LONG).await.unwrap();
        group.check_load(load).await;
    });
}

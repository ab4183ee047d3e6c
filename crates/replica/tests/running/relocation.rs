//! Tests moving members, with their data directories, to other hosts.

use quorate_replica::{MemberChange, MemberError, Relocation};
use quorate_types::NodeId;
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestCluster, WAIT, create_database, in_30s};
use crate::members::{node_id, wait_for_links};

/// Asks replica `at` to change the address of `node` to the listed address of replica `index`.
async fn update(cluster: &TestCluster, at: usize, node: NodeId, index: usize) -> Result<(), MemberError> {
    let listed = &cluster.listed[index];
    let change = MemberChange {
        relocate: Some(Relocation {
            node,
            peer_address: listed.peer_address.clone(),
        }),
        ..MemberChange::default()
    };
    let members = cluster
        .replica(at)
        .change_members_anywhere(&change, in_30s())
        .await?;
    let (member, is_voter) = members.iter().find(|(member, _)| member.node == node).unwrap();
    assert!(is_voter);
    assert_eq!(member.peer_address, listed.peer_address);
    assert_eq!(member.liveness_address, listed.liveness_address);
    assert_eq!(member.client_address, listed.client_address);
    Ok(())
}

async fn assert_serves(cluster: &TestCluster, index: usize, name: &str) {
    let replica = cluster.replica(index);
    timeout(TIMEOUT, replica.ready()).await.unwrap().unwrap();
    let (outcome, _) = replica
        .propose_anywhere(create_database(name), in_30s())
        .await
        .unwrap();
    outcome.unwrap();
    replica.read_anywhere(in_30s()).await.unwrap();
    wait_for_links(cluster).await;
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_can_restart_at_its_new_address_before_or_after_the_member_update() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let ids = (node_id(&cluster, first), node_id(&cluster, last));

    cluster.assign_new_host(first);
    cluster.crash(first);
    cluster.start(first).await;
    update(&cluster, last, ids.0, first).await.unwrap();
    assert_serves(&cluster, first, "first").await;

    cluster.assign_new_host(last);
    update(&cluster, first, ids.1, last).await.unwrap();
    cluster.crash(last);
    cluster.start(last).await;
    assert_serves(&cluster, last, "last").await;

    // The two replicas that moved must find each other and form a majority.
    cluster.crash(leader);
    let write = cluster
        .replica(first)
        .propose_anywhere(create_database("both"), in_30s());
    write.await.unwrap().0.unwrap();
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_leader_transfers_leadership_before_it_moves_and_only_one_moves_at_a_time() {
    let mut cluster = TestCluster::started(3).await;
    wait_for_links(&cluster).await;
    let old = cluster.leader().await;
    let (contact, second) = ((old + 1) % 3, (old + 2) % 3);
    cluster.assign_new_host(old);
    update(&cluster, contact, node_id(&cluster, old), old)
        .await
        .unwrap();
    assert_ne!(cluster.leader().await, old);

    // The old leader still runs at its old address, and is connected. It must not count as reachable.
    let original = cluster.listed[second].clone();
    cluster.assign_new_host(second);
    let rejected = update(&cluster, contact, node_id(&cluster, second), second).await;
    assert!(
        matches!(rejected, Err(MemberError::QuorumAtRisk { reachable: 1, .. })),
        "{rejected:?}"
    );
    cluster.listed[second] = original;

    cluster.crash(old);
    cluster.start(old).await;
    assert_serves(&cluster, old, "moved").await;
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_single_member_records_its_new_address_only_when_it_restarts_there() {
    let mut cluster = TestCluster::started(1).await;
    let id = node_id(&cluster, 0);
    cluster.assign_new_host(0);
    let rejected = update(&cluster, 0, id, 0).await;
    assert!(
        matches!(rejected, Err(MemberError::QuorumAtRisk { .. })),
        "{rejected:?}"
    );

    cluster.crash(0);
    cluster.start(0).await;
    cluster.leader().await;
    let known_leader = || cluster.replica(0).leadership().borrow().leader.clone();
    let is_there =
        || known_leader().filter(|leader| leader.client_address == cluster.listed[0].client_address);
    WAIT.until("clients are sent to the new address", async || is_there())
        .await;
    update(&cluster, 0, id, 0).await.unwrap();
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_single_member_that_has_moved_can_grow_at_once() {
    let mut cluster = TestCluster::started(1).await;
    cluster.assign_new_host(0);
    cluster.crash(0);
    cluster.start(0).await;
    let learner = cluster.join().await;
    let leadership = cluster.replica(learner).leadership();
    let leader = WAIT
        .until("a leader", async || leadership.borrow().leader.clone())
        .await;
    assert_eq!(leader.client_address, cluster.listed[0].client_address);
    let write = cluster
        .replica(learner)
        .propose_anywhere(create_database("grown"), in_30s());
    write.await.unwrap().0.unwrap();
}

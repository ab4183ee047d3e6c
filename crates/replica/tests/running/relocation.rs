//! Tests moving members, with their data directories, to other hosts.

use quorate_replica::{MemberChange, MemberError, Relocation};
use quorate_types::NodeId;
use tokio::time::timeout;

use crate::harness::{Group, TIMEOUT, database, in_30s, until};
use crate::members::{linked, node};

/// Asks replica `at` to change the address of `node` to the listed address of replica `index`.
async fn update(group: &Group, at: usize, node: NodeId, index: usize) -> Result<(), MemberError> {
    let listed = &group.listed[index];
    let change = MemberChange {
        relocate: Some(Relocation {
            node,
            peer_address: listed.peer_address.clone(),
        }),
        ..MemberChange::default()
    };
    let members = group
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

async fn assert_serves(group: &Group, index: usize, name: &str) {
    let replica = group.replica(index);
    timeout(TIMEOUT, replica.ready()).await.unwrap().unwrap();
    let (outcome, _) = replica.propose_anywhere(database(name), in_30s()).await.unwrap();
    outcome.unwrap();
    replica.read_anywhere(in_30s()).await.unwrap();
    linked(group).await;
}

#[tokio::test]
async fn a_follower_can_restart_at_its_new_address_before_or_after_the_member_update() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let ids = (node(&group, first), node(&group, last));

    group.assign_new_host(first);
    group.crash(first);
    group.start(first).await;
    update(&group, last, ids.0, first).await.unwrap();
    assert_serves(&group, first, "first").await;

    group.assign_new_host(last);
    update(&group, first, ids.1, last).await.unwrap();
    group.crash(last);
    group.start(last).await;
    assert_serves(&group, last, "last").await;

    // The two replicas that moved must find each other and form a majority.
    group.crash(leader);
    let write = group.replica(first).propose_anywhere(database("both"), in_30s());
    write.await.unwrap().0.unwrap();
}

#[tokio::test]
async fn a_leader_transfers_leadership_before_it_moves_and_only_one_moves_at_a_time() {
    let mut group = Group::started(3).await;
    linked(&group).await;
    let old = group.leader().await;
    let (contact, second) = ((old + 1) % 3, (old + 2) % 3);
    group.assign_new_host(old);
    update(&group, contact, node(&group, old), old).await.unwrap();
    assert_ne!(group.leader().await, old);

    // The old leader still runs at its old address, and is connected. It must not count as reachable.
    let original = group.listed[second].clone();
    group.assign_new_host(second);
    let rejected = update(&group, contact, node(&group, second), second).await;
    assert!(
        matches!(rejected, Err(MemberError::QuorumAtRisk { reachable: 1, .. })),
        "{rejected:?}"
    );
    group.listed[second] = original;

    group.crash(old);
    group.start(old).await;
    assert_serves(&group, old, "moved").await;
}

#[tokio::test]
async fn a_single_member_must_restart_at_its_new_address_before_the_member_update() {
    let mut group = Group::started(1).await;
    let id = node(&group, 0);
    group.assign_new_host(0);
    let rejected = update(&group, 0, id, 0).await;
    assert!(
        matches!(rejected, Err(MemberError::QuorumAtRisk { .. })),
        "{rejected:?}"
    );

    group.crash(0);
    group.start(0).await;
    group.leader().await;
    update(&group, 0, id, 0).await.unwrap();
    let known_leader = || group.replica(0).leadership().borrow().leader.clone();
    let is_there = || known_leader().filter(|leader| leader.client_address == group.listed[0].client_address);
    until("clients are sent to the new address", is_there).await;
}

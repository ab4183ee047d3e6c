//! Members that move to other hosts with their directories, in whole groups.

use quorate_replica::{MemberChange, MemberError, Relocation};
use quorate_types::NodeId;
use tokio::time::timeout;

use crate::harness::{Group, PATIENCE, database, soon, until};
use crate::members::{linked, node};

/// Asks replica `at` to have `node` where replica `index` is listed.
async fn update(group: &Group, at: usize, node: NodeId, index: usize) -> Result<(), MemberError> {
    let listed = &group.listed[index];
    let wish = MemberChange {
        relocate: Some(Relocation {
            node,
            peer_address: listed.peer_address.clone(),
        }),
        ..MemberChange::default()
    };
    let members = group.replica(at).change_members_anywhere(&wish, soon()).await?;
    let (member, votes) = members.iter().find(|(member, _)| member.node == node).unwrap();
    assert!(votes);
    assert_eq!(member.peer_address, listed.peer_address);
    assert_eq!(member.liveness_address, listed.liveness_address);
    assert_eq!(member.client_address, listed.client_address);
    Ok(())
}

/// Replica `index` gets what was written while it was away, and is written through.
async fn takes_part(group: &Group, index: usize, name: &str) {
    let replica = group.replica(index);
    timeout(PATIENCE, replica.ready()).await.unwrap().unwrap();
    let (outcome, _) = replica.propose_anywhere(database(name), soon()).await.unwrap();
    outcome.unwrap();
    replica.read_anywhere(soon()).await.unwrap();
    linked(group).await;
}

#[tokio::test]
async fn a_follower_moves_under_one_leader_whether_it_is_started_first_or_last() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let ids = (node(&group, first), node(&group, last));

    group.list_elsewhere(first);
    group.crash(first);
    group.start(first).await;
    update(&group, last, ids.0, first).await.unwrap();
    takes_part(&group, first, "first").await;

    group.list_elsewhere(last);
    update(&group, first, ids.1, last).await.unwrap();
    group.crash(last);
    group.start(last).await;
    takes_part(&group, last, "last").await;

    // The two that moved find each other.
    group.crash(leader);
    let write = group.replica(first).propose_anywhere(database("both"), soon());
    write.await.unwrap().0.unwrap();
}

#[tokio::test]
async fn a_leader_hands_over_before_it_moves_and_no_second_one_moves_meanwhile() {
    let mut group = Group::started(3).await;
    linked(&group).await;
    let old = group.leader().await;
    let (asked, second) = ((old + 1) % 3, (old + 2) % 3);
    group.list_elsewhere(old);
    update(&group, asked, node(&group, old), old).await.unwrap();
    assert_ne!(group.leader().await, old);

    // It still runs at its old place, and its links stand; that must not count.
    let stays = group.listed[second].clone();
    group.list_elsewhere(second);
    let refused = update(&group, asked, node(&group, second), second).await;
    assert!(
        matches!(refused, Err(MemberError::QuorumAtRisk { reachable: 1, .. })),
        "{refused:?}"
    );
    group.listed[second] = stays;

    group.crash(old);
    group.start(old).await;
    takes_part(&group, old, "moved").await;
}

#[tokio::test]
async fn the_only_member_is_started_at_its_new_place_first() {
    let mut group = Group::started(1).await;
    let id = node(&group, 0);
    group.list_elsewhere(0);
    let refused = update(&group, 0, id, 0).await;
    assert!(
        matches!(refused, Err(MemberError::QuorumAtRisk { .. })),
        "{refused:?}"
    );

    group.crash(0);
    group.start(0).await;
    group.leader().await;
    update(&group, 0, id, 0).await.unwrap();
    let told = || group.replica(0).leadership().borrow().leader.clone();
    let is_there = || told().filter(|leader| leader.client_address == group.listed[0].client_address);
    until("clients are sent to the new place", is_there).await;
}

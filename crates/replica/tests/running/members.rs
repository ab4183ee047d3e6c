//! Tests of membership changes: forwarded by a follower, removing the leader, and without a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_coordinator::AllocId;
use quorate_kv::{KvReply, NewMember};
use quorate_machine::{Command, Reply};
use quorate_replica::{MemberChange, MemberError};
use quorate_types::{Member, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{Group, TIMEOUT, in_30s, until};

fn change(promote: &[NodeId], remove: &[NodeId], force: bool) -> MemberChange {
    MemberChange {
        promote: promote.iter().copied().collect(),
        remove: remove.iter().copied().collect(),
        force,
        relocate: None,
    }
}

fn ids(members: &[(Member, bool)], voting: bool) -> BTreeSet<NodeId> {
    let chosen = members.iter().filter(|(_, is_voter)| *is_voter == voting);
    chosen.map(|(member, _)| member.node).collect()
}

pub(crate) fn node(group: &Group, index: usize) -> NodeId {
    group.replica(index).identity().expect("part of the group").1
}

/// Waits until all liveness connections (links) are up, because a change needs enough reachable members.
pub(crate) async fn linked(group: &Group) {
    let linked = async {
        for node in group.nodes.values() {
            while node.replica.status().peers.iter().any(|peer| !peer.linked) {
                sleep(Duration::from_millis(1)).await;
            }
        }
    };
    timeout(TIMEOUT, linked).await.expect("links come up");
}

async fn await_join(group: &Group, index: usize) -> NodeId {
    until("the replica joins", || group.replica(index).identity()).await;
    node(group, index)
}

/// Retries the change at replica `at` until the learner has caught up.
async fn change_with_retry(group: &Group, at: usize, request: &MemberChange) -> Vec<(Member, bool)> {
    let retrying = async {
        loop {
            match group.replica(at).change_members_anywhere(request, in_30s()).await {
                Ok(members) => return members,
                Err(MemberError::Behind { .. }) => sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(TIMEOUT, retrying).await.expect("learner catches up")
}

#[tokio::test]
async fn a_change_through_a_follower_reaches_every_replica() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let index = group.join().await;
    let new = await_join(&group, index).await;
    linked(&group).await;

    let rejection = |request: MemberChange| {
        let replica = group.replica(follower).clone();
        async move {
            replica
                .change_members_anywhere(&request, in_30s())
                .await
                .unwrap_err()
        }
    };
    let unknown = NodeId(99);
    assert_eq!(
        rejection(change(&[unknown], &[], true)).await,
        MemberError::NotMember(unknown)
    );
    assert_eq!(
        rejection(change(&[new], &[], false)).await,
        MemberError::Even { voters: 4 } // An even number of voters needs `force`.
    );

    let members = change_with_retry(&group, follower, &change(&[new], &[], true)).await;
    assert_eq!(ids(&members, true).len(), 4);
    assert!(ids(&members, true).contains(&new) && ids(&members, false).is_empty());
    // Repeating a change that has taken effect succeeds.
    let again = change_with_retry(&group, other, &change(&[new], &[], true)).await;
    assert_eq!(again, members);
    for index in 0..4 {
        group.replica(index).read_anywhere(in_30s()).await.unwrap();
        let known = group.replica(index).committed_members().await.unwrap();
        assert_eq!(known, members, "at {index}");
    }

    // A replica can forward its own removal.
    let removed = node(&group, other);
    let members = group
        .replica(other)
        .change_members_anywhere(&change(&[], &[removed], true), in_30s())
        .await
        .unwrap();
    assert_eq!(ids(&members, true).len(), 3);
    assert!(members.iter().all(|(member, _)| member.node != removed));
}

#[tokio::test]
async fn a_removed_leader_transfers_leadership_first_and_the_change_succeeds() {
    for at_the_leader in [true, false] {
        let group = Group::started(3).await;
        linked(&group).await;
        let leader = group.leader().await;
        let target = if at_the_leader { leader } else { (leader + 1) % 3 };
        let removed = node(&group, leader);
        let members = group
            .replica(target)
            .change_members_anywhere(&change(&[], &[removed], true), in_30s())
            .await
            .unwrap();
        assert_eq!(ids(&members, true).len(), 2);
        assert!(members.iter().all(|(member, _)| member.node != removed));
        let survivor = (leader + 1) % 3;
        let write = Command::from(AllocId { count: 1 });
        let (outcome, _) = group
            .replica(survivor)
            .propose_anywhere(write, in_30s())
            .await
            .unwrap();
        assert!(outcome.is_ok(), "the remaining replicas accept writes");
    }
}

#[tokio::test]
async fn all_voters_are_replaced_in_one_request() {
    for size in [1, 3] {
        let mut group = Group::started(size).await;
        let old: Vec<NodeId> = (0..size).map(|index| node(&group, index)).collect();
        let index = group.join().await;
        let new = await_join(&group, index).await;
        // A learner that has applied its own admission knows all members.
        group.replica(index).read_anywhere(in_30s()).await.unwrap();
        linked(&group).await;

        let members = change_with_retry(&group, index, &change(&[new], &old, false)).await;
        assert_eq!(members.len(), 1, "{size} voters");
        assert_eq!(ids(&members, true), BTreeSet::from([new]), "{size} voters");

        for gone in 0..size {
            group.crash(gone);
        }
        let write = Command::from(AllocId { count: 1 });
        group.propose(index, write).await.unwrap();
    }
}

#[tokio::test]
async fn without_a_majority_a_change_fails_at_its_deadline() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let survivor = (leader + 1) % 3;
    let removed = node(&group, leader);
    group.crash(leader);
    group.crash((leader + 2) % 3);
    let deadline = Instant::now() + Duration::from_millis(300);
    let replica = group.replica(survivor);
    let error = replica
        .change_members_anywhere(&change(&[], &[removed], true), deadline)
        .await
        .unwrap_err();
    assert!(
        matches!(error, MemberError::NotLeader | MemberError::OutcomeUnknown),
        "{error:?}"
    );
    assert!(
        Instant::now() >= deadline,
        "the change must wait for a leader until the deadline"
    );
    let known = replica.committed_members().await.unwrap();
    assert_eq!(known.len(), 3, "nothing was decided");
}

#[tokio::test]
async fn a_member_added_before_it_starts_survives_a_leader_change() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let mut reserved = Vec::new();
    for (name, promote) in [("r3", true), ("r4", false), ("r5", true)] {
        let command = Command::from(NewMember {
            name: name.to_owned(),
            peer_address: String::new(),
            promote,
        });
        let (outcome, _) = group
            .replica(leader)
            .propose_anywhere(command, in_30s())
            .await
            .unwrap();
        let Ok(Reply::Kv(KvReply::PendingMemberChanged { node, existed: false })) = outcome else {
            panic!("{outcome:?}");
        };
        reserved.push(node);
    }
    group.crash(leader);
    group.start(leader).await;

    let replica = group.replica(leader).clone();
    timeout(TIMEOUT, replica.ready()).await.unwrap().unwrap();
    let removal = change(&[], &reserved[2..], false);
    replica.change_members_anywhere(&removal, in_30s()).await.unwrap();
    for node in &reserved[..2] {
        let index = group.join().await;
        assert_eq!(await_join(&group, index).await, *node);
    }
    let completed = async {
        while !replica
            .read_anywhere(in_30s())
            .await
            .unwrap()
            .pending_members()
            .is_empty()
        {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, completed)
        .await
        .expect("no member stays pending");
    let members = replica.committed_members().await.unwrap();
    assert!(ids(&members, true).contains(&reserved[0]), "{members:?}");
    assert_eq!(ids(&members, false), BTreeSet::from([reserved[1]]));
}

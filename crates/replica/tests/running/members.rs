//! Changes of members at any replica, in whole groups: forwarded, of the leader itself, and without one.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::{Group, PATIENCE, soon};
use quorate_replica::machine::{AllocId, Command, NewMember, Reply};
use quorate_replica::{MemberChange, MemberError};
use quorate_types::{Member, NodeId};
use tokio::time::{Instant, sleep, timeout};

fn change(promote: &[NodeId], remove: &[NodeId], force: bool) -> MemberChange {
    MemberChange {
        promote: promote.iter().copied().collect(),
        remove: remove.iter().copied().collect(),
        force,
        relocate: None,
    }
}

fn ids(members: &[(Member, bool)], voting: bool) -> BTreeSet<NodeId> {
    let chosen = members.iter().filter(|(_, votes)| *votes == voting);
    chosen.map(|(member, _)| member.node).collect()
}

pub(crate) fn node(group: &Group, index: usize) -> NodeId {
    group.replica(index).identity().expect("part of the group").1
}

/// Waits until everybody is connected with everybody: members are changed only while enough of them can be reached.
pub(crate) async fn linked(group: &Group) {
    let linked = async {
        for node in group.nodes.values() {
            while node.replica.status().peers.iter().any(|peer| !peer.linked) {
                sleep(Duration::from_millis(1)).await;
            }
        }
    };
    timeout(PATIENCE, linked).await.expect("links come up");
}

/// Waits until replica `index` is a learner.
async fn joined(group: &Group, index: usize) -> NodeId {
    let joined = async {
        while group.replica(index).identity().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, joined).await.expect("it joins");
    node(group, index)
}

/// Asks replica `at` until the learner has caught up.
async fn promoted(group: &Group, at: usize, wish: &MemberChange) -> Vec<(Member, bool)> {
    let promoted = async {
        loop {
            match group.replica(at).change_members_anywhere(wish, soon()).await {
                Ok(members) => return members,
                Err(MemberError::Behind { .. }) => sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(PATIENCE, promoted).await.expect("it catches up")
}

#[tokio::test]
async fn a_follower_has_members_changed_and_everybody_knows() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let index = group.join().await;
    let new = joined(&group, index).await;
    linked(&group).await;

    let refused = |wish: MemberChange| {
        let replica = group.replica(follower).clone();
        async move { replica.change_members_anywhere(&wish, soon()).await.unwrap_err() }
    };
    let nobody = NodeId(99);
    assert_eq!(
        refused(change(&[nobody], &[], true)).await,
        MemberError::NotMember(nobody)
    );
    assert_eq!(
        refused(change(&[new], &[], false)).await,
        MemberError::Even { voters: 4 }
    );

    let members = promoted(&group, follower, &change(&[new], &[], true)).await;
    assert_eq!(ids(&members, true).len(), 4);
    assert!(ids(&members, true).contains(&new) && ids(&members, false).is_empty());
    // Who wishes for what is so already is told that it is so.
    let again = promoted(&group, other, &change(&[new], &[], true)).await;
    assert_eq!(again, members);
    for index in 0..4 {
        group.replica(index).read_anywhere(soon()).await.unwrap();
        let known = group.replica(index).decided_members().await.unwrap();
        assert_eq!(known, members, "at {index}");
    }

    // The one that is asked may be the one that leaves.
    let leaves = node(&group, other);
    let members = group
        .replica(other)
        .change_members_anywhere(&change(&[], &[leaves], true), soon())
        .await
        .unwrap();
    assert_eq!(ids(&members, true).len(), 3);
    assert!(members.iter().all(|(member, _)| member.node != leaves));
}

#[tokio::test]
async fn a_leader_that_is_to_leave_hands_over_first_and_answers_all_the_same() {
    for at_the_leader in [true, false] {
        let group = Group::started(3).await;
        linked(&group).await;
        let leader = group.leader().await;
        let asked = if at_the_leader { leader } else { (leader + 1) % 3 };
        let leaves = node(&group, leader);
        let members = group
            .replica(asked)
            .change_members_anywhere(&change(&[], &[leaves], true), soon())
            .await
            .unwrap();
        assert_eq!(ids(&members, true).len(), 2);
        assert!(members.iter().all(|(member, _)| member.node != leaves));
        let rest = (leader + 1) % 3;
        let write = Command::AllocId(AllocId { count: 1 });
        let (outcome, _) = group.replica(rest).propose_anywhere(write, soon()).await.unwrap();
        assert!(outcome.is_ok(), "the others go on");
    }
}

#[tokio::test]
async fn all_voters_are_replaced_in_one_request() {
    for size in [1, 3] {
        let mut group = Group::started(size).await;
        let old: Vec<NodeId> = (0..size).map(|index| node(&group, index)).collect();
        let index = group.join().await;
        let new = joined(&group, index).await;
        // A learner that has applied its own admission knows all members.
        group.replica(index).read_anywhere(soon()).await.unwrap();
        linked(&group).await;

        let members = promoted(&group, index, &change(&[new], &old, false)).await;
        assert_eq!(members.len(), 1, "{size} voters");
        assert_eq!(ids(&members, true), BTreeSet::from([new]), "{size} voters");

        for gone in 0..size {
            group.crash(gone);
        }
        let write = Command::AllocId(AllocId { count: 1 });
        group.propose(index, write).await.unwrap();
    }
}

#[tokio::test]
async fn without_a_majority_a_change_waits_and_then_says_why() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let left = (leader + 1) % 3;
    let leaves = node(&group, leader);
    group.crash(leader);
    group.crash((leader + 2) % 3);
    let deadline = Instant::now() + Duration::from_millis(300);
    let replica = group.replica(left);
    let error = replica
        .change_members_anywhere(&change(&[], &[leaves], true), deadline)
        .await
        .unwrap_err();
    assert!(
        matches!(error, MemberError::NotLeader | MemberError::OutcomeUnknown),
        "{error:?}"
    );
    assert!(Instant::now() >= deadline, "somebody might have led again");
    let known = replica.decided_members().await.unwrap();
    assert_eq!(known.len(), 3, "nothing was decided");
}

#[tokio::test]
async fn a_member_added_before_it_starts_survives_a_leader_change() {
    let mut group = Group::started(3).await;
    let leader = group.leader().await;
    let mut reserved = Vec::new();
    for (name, promote) in [("r3", true), ("r4", false), ("r5", true)] {
        let command = Command::AddPendingMember(NewMember {
            name: name.to_owned(),
            peer_address: String::new(),
            promote,
        });
        let (outcome, _) = group
            .replica(leader)
            .propose_anywhere(command, soon())
            .await
            .unwrap();
        let Ok(Reply::PendingMemberChanged { node, existed: false }) = outcome else {
            panic!("{outcome:?}");
        };
        reserved.push(node);
    }
    group.crash(leader);
    group.start(leader).await;

    let replica = group.replica(leader).clone();
    timeout(PATIENCE, replica.ready()).await.unwrap().unwrap();
    let removal = change(&[], &reserved[2..], false);
    replica.change_members_anywhere(&removal, soon()).await.unwrap();
    for node in &reserved[..2] {
        let index = group.join().await;
        assert_eq!(joined(&group, index).await, *node);
    }
    let completed = async {
        while !replica
            .read_anywhere(soon())
            .await
            .unwrap()
            .pending_members()
            .is_empty()
        {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, completed)
        .await
        .expect("no member stays pending");
    let members = replica.decided_members().await.unwrap();
    assert!(ids(&members, true).contains(&reserved[0]), "{members:?}");
    assert_eq!(ids(&members, false), BTreeSet::from([reserved[1]]));
}

//! Tests of membership changes: forwarded by a follower, removing the leader, and without a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_coordinator::AllocId;
use quorate_kv::{KvReply, NewMember};
use quorate_machine::{Command, Reply};
use quorate_replica::{MemberChange, MemberError};
use quorate_types::{Member, NodeId};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, WAIT, in_30s};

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

pub(crate) fn node_id(cluster: &TestCluster, index: usize) -> NodeId {
    cluster.replica(index).identity().expect("part of the cluster").1
}

/// Waits until all liveness connections (links) are up, because a change needs enough reachable members.
pub(crate) async fn wait_for_links(cluster: &TestCluster) {
    for node in cluster.nodes.values() {
        let is_linked = async || node.replica.status().peers.iter().all(|peer| peer.linked);
        WAIT.until("links come up", is_linked).await;
    }
}

async fn await_join(cluster: &TestCluster, index: usize) -> NodeId {
    WAIT.until("the replica joins", async || cluster.replica(index).identity())
        .await;
    node_id(cluster, index)
}

/// Retries the change at replica `at` until the learner has caught up.
async fn change_with_retry(cluster: &TestCluster, at: usize, request: &MemberChange) -> Vec<(Member, bool)> {
    let retrying = async {
        loop {
            match cluster
                .replica(at)
                .change_members_anywhere(request, in_30s())
                .await
            {
                Ok(members) => return members,
                Err(MemberError::Behind { .. }) => sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(TIMEOUT, retrying).await.expect("learner catches up")
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_change_through_a_follower_reaches_every_replica() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let index = cluster.join().await;
    let new = await_join(&cluster, index).await;
    wait_for_links(&cluster).await;

    let rejection = |request: MemberChange| {
        let replica = cluster.replica(follower).clone();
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

    let members = change_with_retry(&cluster, follower, &change(&[new], &[], true)).await;
    assert_eq!(ids(&members, true).len(), 4);
    assert!(ids(&members, true).contains(&new) && ids(&members, false).is_empty());
    // Repeating a change that has taken effect succeeds.
    let again = change_with_retry(&cluster, other, &change(&[new], &[], true)).await;
    assert_eq!(again, members);
    for index in 0..4 {
        cluster.replica(index).read_anywhere(in_30s()).await.unwrap();
        let known = cluster.replica(index).committed_members().await.unwrap();
        assert_eq!(known, members, "at {index}");
    }

    // A replica can forward its own removal.
    let removed = node_id(&cluster, other);
    let replica = cluster.replica(other);
    let members = replica
        .change_members_anywhere(&change(&[], &[removed], true), in_30s())
        .await
        .unwrap();
    assert_eq!(ids(&members, true).len(), 3);
    assert!(members.iter().all(|(member, _)| member.node != removed));
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_removed_leader_transfers_leadership_first_and_the_change_succeeds() {
    for at_the_leader in [true, false] {
        let cluster = TestCluster::started(3).await;
        wait_for_links(&cluster).await;
        let leader = cluster.leader().await;
        let target = if at_the_leader { leader } else { (leader + 1) % 3 };
        let removed = node_id(&cluster, leader);
        let replica = cluster.replica(target);
        let members = replica
            .change_members_anywhere(&change(&[], &[removed], true), in_30s())
            .await
            .unwrap();
        assert_eq!(ids(&members, true).len(), 2);
        assert!(members.iter().all(|(member, _)| member.node != removed));
        let survivor = (leader + 1) % 3;
        let write = Command::from(AllocId { count: 1 });
        let replica = cluster.replica(survivor);
        let (outcome, _) = replica.propose_anywhere(write, in_30s()).await.unwrap();
        assert!(outcome.is_ok(), "the remaining replicas accept writes");
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn all_voters_are_replaced_in_one_request() {
    for size in [1, 3] {
        let mut cluster = TestCluster::started(size).await;
        let old: Vec<NodeId> = (0..size).map(|index| node_id(&cluster, index)).collect();
        let index = cluster.join().await;
        let new = await_join(&cluster, index).await;
        // A learner that has applied its own admission knows all members.
        cluster.replica(index).read_anywhere(in_30s()).await.unwrap();
        wait_for_links(&cluster).await;

        let members = change_with_retry(&cluster, index, &change(&[new], &old, false)).await;
        assert_eq!(members.len(), 1, "{size} voters");
        assert_eq!(ids(&members, true), BTreeSet::from([new]), "{size} voters");

        for gone in 0..size {
            cluster.crash(gone);
        }
        let write = Command::from(AllocId { count: 1 });
        cluster.propose(index, write).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn without_a_majority_a_change_fails_at_its_deadline() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let survivor = (leader + 1) % 3;
    let removed = node_id(&cluster, leader);
    cluster.crash(leader);
    cluster.crash((leader + 2) % 3);
    let deadline = Instant::now() + Duration::from_millis(300);
    let replica = cluster.replica(survivor);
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
#[ignore = "in real time; the gate runs it"]
async fn a_member_added_before_it_starts_survives_a_leader_change() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let mut reserved = Vec::new();
    for (name, promote) in [("r3", true), ("r4", false), ("r5", true)] {
        let command = Command::from(NewMember {
            name: name.to_owned(),
            peer_address: String::new(),
            promote,
        });
        let replica = cluster.replica(leader);
        let (outcome, _) = replica.propose_anywhere(command, in_30s()).await.unwrap();
        let Ok(Reply::Kv(KvReply::PendingMemberChanged { node, existed: false })) = outcome else {
            panic!("{outcome:?}");
        };
        reserved.push(node);
    }
    cluster.crash(leader);
    cluster.start(leader).await;

    let replica = cluster.replica(leader).clone();
    timeout(TIMEOUT, replica.ready()).await.unwrap().unwrap();
    let removal = change(&[], &reserved[2..], false);
    replica.change_members_anywhere(&removal, in_30s()).await.unwrap();
    for node in &reserved[..2] {
        let index = cluster.join().await;
        assert_eq!(await_join(&cluster, index).await, *node);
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

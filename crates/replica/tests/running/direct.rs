//! Callers who are alone: they are answered over direct lines, as truly as by rounds, and go on when a line's other end dies.

use std::time::Duration;

use quorate_replica::Replica;
use quorate_replica::machine::Command;
use quorate_store::Vote;
use quorate_types::Term;
use tokio::time::{Instant, timeout};

use crate::harness::{Group, PATIENCE, soon};

const LEASE: i64 = 7;
const TTL_S: u64 = 600;

fn direct_answers(replica: &Replica) -> u64 {
    let metrics = replica.metrics_text();
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("quorate_direct_answers_total "));
    count.unwrap().parse().unwrap()
}

/// Asks until ten answers have come over a direct line.
async fn directly(replica: &Replica, ask: impl AsyncFn()) {
    let enough = direct_answers(replica) + 10;
    let asking = async {
        while direct_answers(replica) < enough {
            ask().await;
        }
    };
    timeout(PATIENCE, asking).await.expect("a direct line is used");
}

async fn all_answer_directly(group: &Group) {
    let writer = group.replica(group.leader().await);
    let grant = || Command::GrantKvLease {
        lease: LEASE,
        ttl_s: TTL_S,
    };
    for node in group.nodes.values() {
        let replica = &node.replica;
        directly(replica, async || {
            // Refused from the second time on, but an entry all the same.
            let (_, written) = writer.propose_anywhere(grant(), soon()).await.unwrap();
            let image = replica.read_anywhere(soon()).await.unwrap();
            assert!(image.position() >= Some(written));
        })
        .await;
        directly(replica, async || {
            let begun = Instant::now();
            let time = replica.renew_kv_lease(LEASE, soon()).await.unwrap().unwrap();
            // The wire has whole milliseconds.
            let slack = begun.elapsed() + Duration::from_millis(1);
            assert!(time.left + slack >= Duration::from_secs(TTL_S), "{time:?}");
            assert_eq!(replica.renew_kv_lease(LEASE + 1, soon()).await.unwrap(), None);
        })
        .await;
    }
}

#[tokio::test]
async fn every_replica_answers_directly_whoever_has_died() {
    let mut group = Group::started(3).await;
    all_answer_directly(&group).await;
    for index in 0..3 {
        group.crash(index);
        all_answer_directly(&group).await;
        group.start(index).await;
        timeout(PATIENCE, group.replica(index).ready())
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test]
async fn a_leader_without_followers_confirms_nothing() {
    let mut group = Group::started(3).await;
    all_answer_directly(&group).await;
    let leader = group.leader().await;
    for follower in (0..3).filter(|index| *index != leader) {
        group.crash(follower);
    }
    let (replica, shortly) = (group.replica(leader), || {
        Instant::now() + Duration::from_millis(200)
    });
    assert!(replica.renew_kv_lease(LEASE, shortly()).await.is_err());
    assert!(replica.read_anywhere(shortly()).await.is_err());
}

/// The moment in which followers have saved a vote for another, and nobody has heard of it yet.
#[tokio::test]
async fn a_vote_for_another_ends_direct_answers_at_both_ends() {
    for renews in [false, true] {
        let group = Group::started(3).await;
        all_answer_directly(&group).await;
        let leader = group.leader().await;
        for follower in (0..3).filter(|index| *index != leader) {
            let store = &group.nodes[&follower].store;
            let later = Vote {
                term: Term(1_000),
                committed: false,
                ..store.log_state().vote.unwrap()
            };
            store.save_vote(later, Box::new(Result::unwrap));
        }
        for (index, node) in &group.nodes {
            let replica = &node.replica;
            let before = direct_answers(replica);
            for _ in 0..20 {
                let shortly = Instant::now() + Duration::from_millis(50);
                // A round may still confirm it: Raft itself knows nothing of that vote.
                let _ = match renews {
                    true => replica.renew_kv_lease(LEASE, shortly).await.map(drop),
                    false => replica.read_anywhere(shortly).await.map(drop),
                };
            }
            assert_eq!(
                direct_answers(replica),
                before,
                "replica {index}, renews: {renews}"
            );
        }
    }
}

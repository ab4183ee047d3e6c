//! Tests linearizable reads and lease renewals at every replica of a three-node cluster.

use std::time::Duration;

use quorate_kv::KvCommand;
use quorate_machine::Command;
use quorate_replica::{Profile, SnapshotEvery};
use quorate_store::{MemoryDisk, Vote};
use quorate_test_network::TestNetwork;
use quorate_types::Term;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, in_30s};
use crate::paused;

const LEASE: i64 = 7;
const TTL_S: u64 = 600;
const GRANT: Command = Command::Kv(KvCommand::GrantLease {
    lease: LEASE,
    ttl_s: TTL_S,
});

fn in_200ms() -> Instant {
    Instant::now() + Duration::from_millis(200)
}

async fn assert_all_serve(cluster: &TestCluster) {
    let writer = cluster.replica(cluster.leader().await);
    for node in cluster.nodes.values() {
        let replica = &node.replica;
        // A repeated grant is rejected, but it still appends a log entry.
        let (_, written) = writer.propose_anywhere(GRANT, in_30s()).await.unwrap();
        let image = replica.read_anywhere(in_30s()).await.unwrap();
        assert!(image.applied_index() >= Some(written));

        let begun = Instant::now();
        let time = replica.renew_kv_lease(LEASE, in_30s()).await.unwrap().unwrap();
        // The peer protocol rounds the remaining time down to whole milliseconds.
        let slack = begun.elapsed() + Duration::from_millis(1);
        assert!(time.left + slack >= Duration::from_secs(TTL_S), "{time:?}");
        assert_eq!(replica.renew_kv_lease(LEASE + 1, in_30s()).await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn the_survivors_serve_whichever_replica_dies() {
    let mut cluster = TestCluster::started(3).await;
    assert_all_serve(&cluster).await;
    for index in 0..3 {
        cluster.crash(index);
        assert_all_serve(&cluster).await;
        cluster.start(index).await;
        let ready = timeout(TIMEOUT, cluster.replica(index).ready()).await;
        ready.unwrap().unwrap();
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_leader_without_followers_serves_no_reads_or_renewals() {
    let mut cluster = TestCluster::started(3).await;
    assert_all_serve(&cluster).await;
    let leader = cluster.leader().await;
    for follower in (0..3).filter(|index| *index != leader) {
        cluster.crash(follower);
    }
    let replica = cluster.replica(leader);
    assert!(replica.renew_kv_lease(LEASE, in_200ms()).await.is_err());
    assert!(replica.read_anywhere(in_200ms()).await.is_err());
}

/// The clock is paused and only syncs take time, so a read that takes any has waited for the frozen follower.
#[test]
fn a_frozen_follower_delays_one_read_at_the_leader_and_only_briefly() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let mut delays = Vec::new();
        for frozen in [1, 2] {
            network.block(move |flow| flow.caller == frozen || flow.callee == frozen);
            for _ in 0..20 {
                let written = replicas[0].propose(&GRANT, None, in_30s()).await.unwrap().index;
                let began = Instant::now();
                let image = replicas[0].read(in_30s()).await.unwrap();
                assert!(image.applied_index() >= Some(written));
                delays.extend(Some(began.elapsed()).filter(|took| !took.is_zero()));
                sleep(Duration::from_millis(40)).await;
            }
            network.unblock_all();
            sleep(Duration::from_secs(2)).await;
        }
        // Both followers are equally near, so the leader always prefers the same one.
        assert_eq!(delays, [Duration::from_millis(1)]);
    });
}

#[test]
fn one_follower_of_four_confirms_no_read_at_the_leader() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 5]).await;
        for reachable in 1..5 {
            replicas[0].read(in_30s()).await.unwrap();
            network.block(move |flow| flow.caller == 0 && flow.is_response && flow.callee != reachable);
            assert!(replicas[0].read(in_200ms()).await.is_err(), "{reachable}");
            network.unblock_all();
            sleep(Duration::from_secs(1)).await;
        }
    });
}

/// Whether a follower serves a read and a renewal when it has saved a vote for another candidate, and the
/// rest of the replica has not noticed yet.
fn serves_after_voting() -> [bool; 2] {
    paused::run(async {
        let stores = [(); 3].map(|()| paused::store(&MemoryDisk::new()));
        let (network, profiles) = (TestNetwork::new(), [Profile::Zone; 3]);
        let replicas =
            paused::cluster_with_stores(&network, &profiles, &stores, SnapshotEvery::default()).await;
        let (follower, store) = (&replicas[1], &stores[1]);
        let proposed = follower.propose_anywhere(GRANT, in_30s()).await;
        proposed.unwrap().0.unwrap();
        let serves = async || {
            let read = follower.read_anywhere(in_200ms()).await;
            let renewed = follower.renew_kv_lease(LEASE, in_200ms()).await;
            [read.is_ok(), renewed.is_ok()]
        };
        assert_eq!(serves().await, [true, true], "before the vote");
        let later = Vote {
            term: Term(1_000),
            committed: false,
            ..store.log_state().vote.unwrap()
        };
        store.save_vote(later, Box::new(Result::unwrap));
        serves().await
    })
}

#[test]
fn a_follower_that_has_voted_for_another_ignores_the_old_leader() {
    assert_eq!(serves_after_voting(), [false, false]);
}

quorate_types::if_bugs_are_planted! {
    #[test]
    fn ignoring_the_followers_vote_would_be_noticed() {
        use quorate_types::sabotage::{Bug, with_bug};
        assert_eq!(with_bug(Bug::OwnVoteNotChecked, serves_after_voting), [true, true]);
    }
}

//! Writes and reads at any replica: forwarded, across crashes and leader changes, and without a leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_coordinator::{AllocId, CoordinatorRejection, CoordinatorReply};
use quorate_machine::{Command, Outcome, Rejection, Reply};
use quorate_replica::{Profile, Replica, Unavailable};
use quorate_test_network::TestNetwork;
use quorate_types::limits::{CLIENT_IDLE_MS, PROPOSALS_IN_FLIGHT_MAX};
use quorate_wait::Wait;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, WAIT, create_database, in_30s};
use crate::paused;

const IDS_PER_WRITE: u64 = 3;

fn alloc_ids() -> Command {
    Command::from(AllocId { count: IDS_PER_WRITE })
}

fn first_id(outcome: Outcome) -> u64 {
    match outcome {
        Ok(Reply::Coordinator(CoordinatorReply::IdsAllocated {
            first,
            count: IDS_PER_WRITE,
        })) => first,
        other => panic!("{other:?}"),
    }
}

async fn allocate(replica: &Replica) -> u64 {
    first_id(replica.propose_anywhere(alloc_ids(), in_30s()).await.unwrap().0)
}

/// Asserts that the allocated ids have no gaps, so no write was executed twice or without a response.
fn assert_no_gaps(mut first_ids: Vec<u64>, writes: usize) {
    assert_eq!(first_ids.len(), writes, "every write has a response");
    first_ids.sort_unstable();
    for pair in first_ids.windows(2) {
        assert_eq!(pair[1], pair[0] + IDS_PER_WRITE, "no gap and no duplicate");
    }
}

struct Writers {
    tasks: JoinSet<Vec<u64>>,
    completed: Arc<AtomicUsize>,
    writes: usize,
}

impl Writers {
    fn start(replicas: &[&Replica], writers: usize, each: usize) -> Self {
        let completed = Arc::new(AtomicUsize::new(0));
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let (replica, completed) = (replicas[writer % replicas.len()].clone(), Arc::clone(&completed));
            tasks.spawn(async move {
                let mut first_ids = Vec::new();
                for _ in 0..each {
                    first_ids.push(allocate(&replica).await);
                    completed.fetch_add(1, Ordering::Relaxed);
                }
                first_ids
            });
        }
        Self {
            tasks,
            completed,
            writes: writers * each,
        }
    }

    async fn wait_for(&self, completed: usize) {
        let wait = Wait::new(TIMEOUT, Duration::from_micros(100));
        let is_enough = async || self.completed.load(Ordering::Relaxed) >= completed;
        wait.until("writes continue", is_enough).await;
    }

    async fn finish(mut self) -> (Vec<u64>, usize) {
        let mut first_ids = Vec::new();
        while let Some(writer_ids) = self.tasks.join_next().await {
            first_ids.extend(writer_ids.unwrap());
        }
        (first_ids, self.writes)
    }
}

/// Crashes all replicas but `survivor`, and waits until it knows no leader. It detects a crash by a broken
/// liveness connection (link), so those must be up first. The leader crashes last, to avoid an election.
async fn crash_all_except(cluster: &mut TestCluster, survivor: usize) {
    let linked = async {
        loop {
            let peers = cluster.replica(survivor).status().peers;
            if peers.iter().filter(|peer| peer.linked).count() == 2 {
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, linked).await.expect("links come up");
    let leader = cluster.leader().await;
    let mut others: Vec<usize> = (0..3).filter(|other| *other != survivor).collect();
    others.sort_by_key(|other| *other == leader);
    for other in others {
        cluster.crash(other);
    }
    no_leader_known(cluster.replica(survivor)).await;
}

async fn no_leader_known(replica: &Replica) {
    let mut leadership = replica.leadership();
    timeout(TIMEOUT, leadership.wait_for(|now| now.leader.is_none()))
        .await
        .expect("the replica notices that it has no leader")
        .unwrap();
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn every_replica_takes_writes_and_reads() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    for index in 0..3 {
        let name = format!("at{index}");
        let replica = cluster.replica(index);
        let (outcome, position) = replica
            .propose_anywhere(create_database(&name), in_30s())
            .await
            .unwrap();
        assert!(
            matches!(
                outcome,
                Ok(Reply::Coordinator(CoordinatorReply::DatabaseCreated { .. }))
            ),
            "{outcome:?}"
        );
        let own = cluster.replica(index).read_stale().unwrap().image;
        assert!(
            own.describe_database(&name).is_ok(),
            "a write is visible at the replica that accepted it"
        );
        assert!(own.applied_index() >= Some(position));
        for other in 0..3 {
            let image = cluster.replica(other).read_anywhere(in_30s()).await.unwrap();
            assert!(image.describe_database(&name).is_ok(), "{name} at {other}");
        }
        let again = cluster
            .replica(index)
            .propose_anywhere(create_database(&name), in_30s())
            .await;
        assert!(
            matches!(
                again.unwrap().0,
                Err(Rejection::Coordinator(
                    CoordinatorRejection::DatabaseExists { .. }
                ))
            ),
            "a rejection is forwarded too"
        );
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_single_replica_serves_without_forwarding() {
    let cluster = TestCluster::started(1).await;
    let writers = Writers::start(&[cluster.replica(0)], 20, 5);
    let (first_ids, writes) = writers.finish().await;
    assert_no_gaps(first_ids, writes);
    cluster.replica(0).read_anywhere(in_30s()).await.unwrap();
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn writes_in_flight_at_a_follower_survive_the_crash_of_the_leader() {
    let mut cluster = TestCluster::started(3).await;
    for round in 0..5 {
        let leader = cluster.leader().await;
        let follower = (leader + 1 + round % 2) % 3;
        let writers = Writers::start(&[cluster.replica(follower)], 200, 5);
        writers.wait_for(100).await;
        cluster.crash(leader);
        let completed = writers.completed.load(Ordering::Relaxed);
        assert!(completed < 1_000, "writes were in flight");
        let crashed = Instant::now();
        writers.wait_for(completed + 200).await;
        println!("round {round}: writes resumed within {:?}", crashed.elapsed());
        let (mut first_ids, writes) = writers.finish().await;
        // A write that was executed without a response would show as a gap before the next one.
        first_ids.push(allocate(cluster.replica(follower)).await);
        assert_no_gaps(first_ids, writes + 1);
        cluster.start(leader).await;
        cluster.replica(leader).ready().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn writes_at_every_replica_survive_planned_changes_of_the_leader() {
    let cluster = TestCluster::started(3).await;
    let replicas: Vec<&Replica> = (0..3).map(|index| cluster.replica(index)).collect();
    let writers = Writers::start(&replicas, 90, 30);
    for round in 1..=5 {
        writers.wait_for(round * 300).await;
        let leader = cluster.leader().await;
        // Ignore errors: this replica may just have lost the leadership. The next round transfers again.
        let _ = cluster.replica(leader).transfer_leadership(None, in_30s()).await;
    }
    let (first_ids, writes) = writers.finish().await;
    assert_no_gaps(first_ids, writes);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn reads_at_a_follower_are_never_stale() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for number in 0..100 {
        let written = cluster.propose(leader, alloc_ids()).await;
        let replica = cluster.replica(leader);
        let decided = replica.propose(&alloc_ids(), None, in_30s()).await.unwrap();
        assert!(first_id(written) < first_id(decided.outcome));
        let reads = followers.map(|follower| cluster.replica(follower).read_anywhere(in_30s()));
        for image in join_all(reads).await {
            let applied = image.unwrap().applied_index();
            assert!(applied >= Some(decided.index), "write {number}");
        }
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn reads_survive_the_crash_of_the_leader_and_are_not_stale_after_it() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let replica = cluster.replica(leader);
    let written = replica.propose(&alloc_ids(), None, in_30s()).await.unwrap();
    let reads: Vec<_> = (0..100)
        .map(|_| {
            let replica = cluster.replica(follower).clone();
            tokio::spawn(async move { replica.read_anywhere(in_30s()).await })
        })
        .collect();
    cluster.crash(leader);
    for read in reads {
        let image = read.await.unwrap().unwrap();
        assert!(image.applied_index() >= Some(written.index));
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn without_a_leader_requests_wait_for_one_or_for_the_deadline() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let (survivor, other) = ((leader + 1) % 3, (leader + 2) % 3);
    crash_all_except(&mut cluster, survivor).await;
    let replica = cluster.replica(survivor).clone();

    let brief = || Instant::now() + Duration::from_millis(200);
    let not_leader = |error: &Unavailable| matches!(error, Unavailable::NotLeader { leader: None, .. });
    let error = replica.propose_anywhere(alloc_ids(), brief()).await.unwrap_err();
    assert!(not_leader(&error), "{error:?}");
    let error = replica.read_anywhere(brief()).await.map(|_| ()).unwrap_err();
    assert!(not_leader(&error), "{error:?}");

    let (writes, reads) = (replica.clone(), replica.clone());
    let write = tokio::spawn(async move { allocate(&writes).await });
    let read = tokio::spawn(async move { reads.read_anywhere(in_30s()).await.map(|_| ()) });
    sleep(Duration::from_millis(50)).await;
    assert!(!write.is_finished() && !read.is_finished(), "both must wait");
    cluster.start(other).await;
    write.await.unwrap();
    read.await.unwrap().unwrap();
}

#[test]
fn a_candidate_that_crashes_before_it_leads_is_not_taken_for_the_leader() {
    paused::run(async {
        let network = TestNetwork::new();
        let replicas = paused::cluster(&network, &[Profile::Zone; 3]).await;
        let node = |index: usize| replicas[index].identity().unwrap().1;
        // With equal logs, the replica with the higher node id campaigns. Block the vote response to it.
        let (voter, candidate) = if node(1) < node(2) { (1, 2) } else { (2, 1) };
        network.block(move |flow| flow.caller == candidate && flow.callee == voter && flow.is_response);
        replicas[0].stop().await;
        let named = || Some(replicas[voter].leadership().borrow().leader.as_ref()?.node);
        WAIT.until("a vote", async || {
            named().filter(|named| *named == node(candidate))
        })
        .await;

        replicas[candidate].stop().await;
        let deadline = Instant::now() + Duration::from_secs(2);
        let error = replicas[voter]
            .propose_anywhere(alloc_ids(), deadline)
            .await
            .unwrap_err();
        assert!(
            matches!(error, Unavailable::NotLeader { leader: None, .. }),
            "{error:?}"
        );
    });
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn thousands_of_concurrent_forwarded_writes_all_succeed() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.replica((leader + 1) % 3);
    let writers = Writers::start(&[follower], 3_000, 2);
    let (first_ids, writes) = writers.finish().await;
    assert_no_gaps(first_ids, writes);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn writes_beyond_the_limit_are_rejected_at_once() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let survivor = (leader + 1) % 3;
    crash_all_except(&mut cluster, survivor).await;
    let replica = cluster.replica(survivor);
    let deadline = Instant::now() + Duration::from_secs(2);
    let writes = (0..PROPOSALS_IN_FLIGHT_MAX + 10).map(|_| replica.propose_anywhere(alloc_ids(), deadline));
    let outcomes = join_all(writes).await;
    let rejected = outcomes
        .iter()
        .filter(|outcome| matches!(outcome, Err(Unavailable::Overloaded { .. })));
    assert_eq!(rejected.count(), 10);
    let waited = outcomes
        .iter()
        .filter(|outcome| matches!(outcome, Err(Unavailable::NotLeader { .. })));
    assert_eq!(waited.count(), PROPOSALS_IN_FLIGHT_MAX);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_replica_that_was_evicted_as_a_client_registers_again() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.replica((leader + 1) % 3);
    let before = allocate(follower).await;
    cluster.skipped_ms.store(2 * CLIENT_IDLE_MS, Ordering::Relaxed);
    let replica = cluster.replica(leader);
    let moved = replica.propose(&alloc_ids(), None, in_30s()).await.unwrap();
    assert_eq!(first_id(moved.outcome), before + IDS_PER_WRITE);
    let idle = cluster
        .replica(leader)
        .read(in_30s())
        .await
        .unwrap()
        .clients_to_evict();
    // `idle` may be empty, if the leader's own eviction task ran first.
    cluster
        .propose(leader, Command::EvictClients { clients: idle })
        .await
        .unwrap();
    assert_eq!(
        cluster
            .replica(leader)
            .read(in_30s())
            .await
            .unwrap()
            .counts()
            .clients,
        0
    );
    assert_eq!(allocate(follower).await, before + 2 * IDS_PER_WRITE);
    let image = follower.read_anywhere(in_30s()).await.unwrap();
    assert_eq!(image.counts().clients, 1, "registered again");
}

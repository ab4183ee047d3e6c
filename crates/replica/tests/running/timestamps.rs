//! Timestamps in whole clusters: they increase across leader crashes, and an absurd clock stops them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::harness::{TIMEOUT, TestCluster, WAIT, in_30s};
use quorate_replica::{ClockSkew, Replica, TimestampError, Unavailable};
use quorate_types::Timestamp;
use tokio::time::{Instant, sleep, timeout};

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

async fn take(replica: &Replica, counts: &[u32]) -> Result<Vec<Timestamp>, Unavailable> {
    let taken = replica.take_timestamps(counts, in_30s()).await?;
    Ok(taken.expect("the clock is right"))
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn requests_are_served_in_order_from_reserved_time() {
    let cluster = TestCluster::started(1).await;
    let replica = cluster.replica(0);
    let firsts = take(replica, &[1, 7, 1 << 18, 1]).await.unwrap();
    assert_eq!(
        firsts
            .iter()
            .map(|first| first.0 - firsts[0].0)
            .collect::<Vec<_>>(),
        [0, 1, 8, 8 + (1 << 18)]
    );
    let bound_ms = replica.read_stale().unwrap().image.timestamp_bound_ms();
    assert!(firsts[3] < Timestamp::first_of(bound_ms));
    assert_eq!(take(replica, &[]).await.unwrap(), []);

    // The leader extends its reserved range of time as the clock advances.
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(1_500) {
        take(replica, &[1]).await.unwrap();
    }
    assert!(replica.read_stale().unwrap().image.timestamp_bound_ms() > bound_ms);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_follower_redirects_timestamp_requests_to_the_leader() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    take(cluster.replica(leader), &[1]).await.unwrap();
    let error = take(cluster.replica((leader + 1) % 3), &[1]).await.unwrap_err();
    assert!(
        matches!(error, Unavailable::NotLeader { leader: Some(_), .. }),
        "{error:?}"
    );
}

struct Shared {
    replicas: Mutex<Vec<Replica>>,
    /// Every timestamp returned so far is below this.
    bound: AtomicU64,
    responses: AtomicU64,
    done: AtomicBool,
}

/// Allocates timestamps at whichever replica responds. Each must be above all that were returned before its
/// request.
async fn keep_taking(shared: Arc<Shared>, count: u32) {
    let mut at = 0;
    while !shared.done.load(Ordering::Acquire) {
        let replica = {
            let replicas = shared.replicas.lock().unwrap();
            replicas[at % replicas.len()].clone()
        };
        let bound = shared.bound.load(Ordering::SeqCst);
        let deadline = Instant::now() + Duration::from_millis(500);
        match replica.take_timestamps(&[count, 1], deadline).await {
            Ok(Ok(firsts)) => {
                assert!(firsts[0].0 >= bound, "{} after {bound}", firsts[0]);
                assert!(firsts[1].0 >= firsts[0].0 + u64::from(count));
                shared.bound.fetch_max(firsts[1].0 + 1, Ordering::SeqCst);
                shared.responses.fetch_add(1, Ordering::SeqCst);
            }
            Err(_) => {
                at += 1;
                sleep(Duration::from_millis(1)).await;
            }
            Ok(Err(other)) => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in real time; the gate runs it"]
async fn timestamps_increase_across_crashes_and_transfers_for_all_clients() {
    let mut cluster = TestCluster::started(3).await;
    let replicas = |cluster: &TestCluster| cluster.nodes.values().map(|node| node.replica.clone()).collect();
    let shared = Arc::new(Shared {
        replicas: Mutex::new(replicas(&cluster)),
        bound: AtomicU64::new(0),
        responses: AtomicU64::new(0),
        done: AtomicBool::new(false),
    });
    let clients: Vec<_> = (0..8)
        .map(|client| tokio::spawn(keep_taking(Arc::clone(&shared), 1 + client * 999)))
        .collect();
    let await_responses = async || {
        let before = shared.responses.load(Ordering::SeqCst);
        let is_enough = || shared.responses.load(Ordering::SeqCst) >= before + 200;
        WAIT.until("more responses", async || is_enough()).await;
    };
    await_responses().await;
    for round in 0..6 {
        let leader = cluster.leader().await;
        if round % 3 == 2 {
            // A failed transfer changes nothing.
            let _ = cluster.replica(leader).transfer_leadership(None, in_30s()).await;
            await_responses().await;
            continue;
        }
        cluster.crash(leader);
        let crashed = Instant::now();
        await_responses().await;
        println!("round {round}: 200 more responses after {:?}", crashed.elapsed());
        cluster.start(leader).await;
        cluster.replica(leader).ready().await.unwrap();
        *shared.replicas.lock().unwrap() = replicas(&cluster);
    }
    shared.done.store(true, Ordering::Release);
    for client in clients {
        timeout(TIMEOUT, client).await.expect("client ends").unwrap();
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn an_absurd_clock_stops_timestamps_until_it_is_corrected() {
    let cluster = TestCluster::started(1).await;
    let replica = cluster.replica(0);
    let before = take(replica, &[1]).await.unwrap()[0];
    cluster.clock_ahead_ms.store(YEAR_MS, Ordering::Relaxed);
    let soon_after = take(replica, &[1]).await.unwrap()[0];
    assert!(soon_after > before);
    let jumped_ms = soon_after.physical_ms() - before.physical_ms();
    assert!(
        jumped_ms < YEAR_MS / 2,
        "timestamps must not jump with the clock, but advanced {jumped_ms} ms"
    );

    cluster.clock_ahead_ms.store(2 * YEAR_MS, Ordering::Relaxed);
    let error = replica
        .take_timestamps(&[1], in_30s())
        .await
        .unwrap()
        .unwrap_err();
    assert!(
        matches!(error, TimestampError::Clock(ClockSkew::Ahead { days: 729..=730 })),
        "{error:?}"
    );
    cluster.clock_ahead_ms.store(0, Ordering::Relaxed);
    assert!(take(replica, &[1]).await.unwrap()[0] > soon_after);
}

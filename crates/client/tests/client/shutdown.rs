//! Closing or dropping a client leaves no task or connection behind.

use std::time::Duration;

use quorate_client::{Error, OnCompaction, Outcome, SessionState, Worker, v1};
use quorate_wait::RetryLoops;
use tokio::time::{Instant, sleep};

use crate::assertions::assert_unavailable;
use crate::cluster::{Cluster, alloc_ids, spawn_allocate};
use crate::model::overloaded;
use crate::replica::Fault;

/// Returns whether all connections close within 100 ms. A close takes a moment to reach the server.
async fn no_connections(cluster: &Cluster) -> bool {
    for _ in 0..100 {
        if cluster.network.connection_count() == 0 {
            return true;
        }
        sleep(Duration::from_millis(1)).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_handle_closes_all_connections() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let writes = client.writes();
    drop(writes.send(alloc_ids(1)).await.expect("sent"));
    let session = client
        .session(v1::Worker::default(), Duration::from_secs(3))
        .open()
        .await
        .expect("opened");
    let watch = client.watch(v1::WatchRequest::default(), OnCompaction::End);
    drop((client, writes));
    sleep(Duration::from_secs(60)).await;
    assert!(
        cluster.network.connection_count() > 0,
        "the session keeps the client open"
    );
    assert_eq!(*session.state().borrow(), SessionState::Ready);
    drop((session, watch));
    assert!(no_connections(&cluster).await);
}

/// The other tests run on one thread, where races between threads cannot occur.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn clients_can_be_created_used_and_closed_on_many_threads() {
    let cluster = std::sync::Arc::new(Cluster::of_three().await);
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..200_u64 {
        let cluster = std::sync::Arc::clone(&cluster);
        tasks.spawn(async move {
            let client = cluster.client_with_seeds(&[1 + n % 3]);
            let leader = client.ready().await.expect("a leader");
            assert_eq!(leader.term.0, 1);
            let (writes, allocator) = (client.writes(), client.ids());
            let written = async {
                let pending = writes.send(alloc_ids(1)).await.expect("sent");
                pending.await.expect("allocated").first
            };
            let (unary_id, streamed_id) = tokio::join!(allocator.allocate(1), written);
            let unary_id = unary_id.expect("allocated").start;
            client.close().await;
            [unary_id, streamed_id]
        });
    }
    let mut allocated: Vec<u64> = tasks.join_all().await.into_iter().flatten().collect();
    allocated.sort_unstable();
    assert_eq!(allocated, (1..=400).collect::<Vec<_>>());
    assert!(no_connections(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn closing_ends_calls_in_flight_and_joins_all_tasks() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let other = client.clone();
    cluster[1].inject([Fault::ExecuteThenHang]);
    let call = spawn_allocate(&client, 1);
    cluster[1].wait_for_faults().await;
    let session = client
        .session(v1::Worker::default(), Duration::from_secs(3))
        .open()
        .await;
    let session = session.expect("opened");
    let writes = client.writes();
    // A write that is backing off for a long time must not delay the close.
    cluster[1].inject([Fault::Fail(overloaded(u32::MAX))]);
    let _backing_off = writes.send(alloc_ids(1)).await.expect("sent");
    sleep(Duration::from_millis(100)).await;
    let started = Instant::now();
    client.close().await;
    assert_eq!(
        *session.state().borrow(),
        SessionState::Closed,
        "the keepalive task has already ended"
    );
    assert_eq!(started.elapsed(), Duration::ZERO);
    let error = call.await.expect("no panic").expect_err("closed");
    assert_unavailable(&error, Outcome::Unknown);
    let error = other.ids().allocate(1).await.expect_err("closed");
    assert_eq!(error.to_string(), "the client was closed; nothing was executed");
    assert!(other.ready().await.is_err());
    let sent = writes.send(alloc_ids(1)).await;
    assert!(matches!(sent, Err(Error::Unavailable { .. })));
    assert!(no_connections(&cluster).await);
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_retries_a_call_of_a_closed_client_lets_other_tasks_run() {
    let cluster = Cluster::of_three().await;
    // Only the first has registered for request ids.
    let (used, unused) = (cluster.client(), cluster.client());
    used.ids().allocate(1).await.expect("allocated");
    for client in [used, unused] {
        let (writes, catalog, pool) = (client.writes(), client.catalog(), client.pool("jobs"));
        let session = || client.session(v1::Worker::default(), Duration::from_secs(3));
        let watch = || client.watch(v1::WatchRequest::default(), OnCompaction::End);
        let worker = || Worker::pool(&client, "jobs", "a").start(async |_| Ok(()));
        let campaign = || client.roles().campaign("role", "a");
        client.clone().close().await;

        let mut loops = RetryLoops::default();
        loops.run("ready", async || client.ready().await).await;
        loops.run("a read", async || client.pools().await).await;
        loops.run("a write", async || pool.delete("a").await).await;
        loops.run("ids", async || client.ids().take(1).await).await;
        loops
            .run("timestamps", async || client.timestamps().one().await)
            .await;
        loops
            .run("writes", async || writes.send(alloc_ids(1)).await)
            .await;
        loops
            .run("catalog", async || catalog.reached(u64::MAX).await)
            .await;
        loops.run("routes", async || pool.routes().await).await;
        loops
            .run("backup", async || client.snapshots().save().await)
            .await;
        loops.run("session", async || session().open().await).await;
        loops
            .run("watch", async || watch().next().await.transpose())
            .await;
        loops.run("worker", async || worker().await).await;
        loops.run("campaign", async || campaign().start().await).await;
        loops.assert_all_yield();
    }
}

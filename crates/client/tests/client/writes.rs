//! Tests `Writes`, which pipelines many writes on one stream and applies each at most once.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{DeduplicatedWrite, Error, Outcome, Writes, v1};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::assertions::{assert_unavailable, assert_within};
use crate::cluster::{Cluster, alloc_ids, database, executed_sequences, wait_for_leader_loss};
use crate::model::{address, hint, not_leader, overloaded, rejected};
use crate::replica::Fault;

/// Sends one write, and waits for its response (`W::Answer`).
async fn write<W: DeduplicatedWrite>(writes: &Writes, write: W) -> Result<W::Answer, Error> {
    writes.send(write).await.expect("sent").await
}

/// Sends `count` allocations of one id each; returns the ids in the order sent.
async fn allocate(writes: &Writes, count: usize) -> Vec<u64> {
    let mut responses = Vec::new();
    for _ in 0..count {
        responses.push(writes.send(alloc_ids(1)).await.expect("sent"));
    }
    let responses = join_all(responses).await;
    responses
        .into_iter()
        .map(|response| response.expect("a response").first)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn each_of_many_writes_in_flight_gets_its_own_response() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    assert_eq!(allocate(&writes, 500).await, (1..=500).collect::<Vec<_>>());
    let database = writes.send(database("books")).await.expect("sent");
    assert_eq!(database.await.expect("created").database_id, 500);
    let last_id = cluster.model().received_ids.last().cloned().expect("arrived");
    assert_eq!((last_id.sequence, last_id.floor), (501, 501));
}

#[tokio::test(start_paused = true)]
async fn writes_in_flight_are_sent_again_to_the_new_leader_and_executed_once() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    // Two writes are executed: the first returns Unavailable, and the second hangs and blocks the rest.
    let lost = Status::unavailable("");
    cluster[1].inject([Fault::ExecuteThenFail(lost), Fault::ExecuteThenHang]);
    let allocating = tokio::spawn({
        let writes = writes.clone();
        async move { allocate(&writes, 100).await }
    });
    cluster[1].wait_for_faults().await;
    cluster.kill(1);
    sleep(Duration::from_millis(20)).await;
    cluster.elect(3, 2);
    let mut allocated = allocating.await.expect("no panic");
    allocated.sort_unstable();
    assert_eq!(allocated, (2..=101).collect::<Vec<_>>());
    let mut executed = executed_sequences(cluster.model());
    assert_eq!(executed.len(), 101);
    executed.dedup();
    assert_eq!(executed.len(), 101);
}

#[tokio::test(start_paused = true)]
async fn the_client_switches_from_an_unresponsive_leader_once_a_new_leader_is_known() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject([Fault::ExecuteThenHang]);
    let response = writes.send(alloc_ids(1)).await.expect("sent");
    cluster[1].wait_for_faults().await;
    cluster.elect(2, 2);
    let started = Instant::now();
    assert_eq!(
        response.await.expect("a response").first,
        2,
        "the write is executed once"
    );
    assert_within(started, Duration::from_millis(15));
}

#[tokio::test(start_paused = true)]
async fn a_redirect_of_one_write_moves_the_whole_stream() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject([Fault::Fail(not_leader(Some(hint(2, 2))))]);
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    assert_eq!(allocate(&writes, 10).await.len(), 10);
    assert_eq!(cluster.model().executed.len(), 11);
}

#[tokio::test(start_paused = true)]
async fn writes_in_a_stream_fail_and_are_retried_individually() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject([
        Fault::Fail(overloaded(100)),
        Fault::ExecuteThenFail(Status::unavailable("?")),
    ]);
    assert_eq!(
        allocate(&writes, 3).await,
        [4, 2, 3],
        "the first write was executed last, and the second got its cached result"
    );

    let rejected = write(&writes, database("taken")).await.expect_err("name in use");
    assert_eq!(rejected.reason(), Some(v1::Reason::DatabaseExists));
    let unknown = v1::DropAliasRequest::default();
    let error = write(&writes, unknown).await.expect_err("unimplemented");
    assert!(matches!(error, Error::Protocol { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_evicted_client_retries_only_writes_that_were_not_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster.model().evict_clients();
    assert_eq!(allocate(&writes, 5).await.len(), 5);
    assert_eq!(cluster.model().executed.len(), 6);

    let unknown = Fault::Fail(rejected(v1::Reason::ClientUnknown));
    cluster[1].inject([Fault::ExecuteThenFail(Status::unavailable("?")), unknown]);
    let error = write(&writes, alloc_ids(1))
        .await
        .expect_err("the outcome is unknown");
    assert_unavailable(&error, Outcome::Unknown);
    assert_eq!(cluster.model().executed.len(), 7);
}

#[tokio::test(start_paused = true)]
async fn deadlines_apply_to_writes_in_a_stream() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client().with_deadline(Duration::from_secs(1));
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject([Fault::ExecuteThenHang]);
    let stuck = writes.send(alloc_ids(1)).await.expect("sent");
    let queued = writes.send(alloc_ids(1)).await.expect("sent");
    for response in [stuck, queued] {
        let error = response.await.expect_err("stuck");
        assert_unavailable(&error, Outcome::Unknown);
    }
    // The stream is stuck until its connection breaks. The writes that timed out are then not sent again.
    cluster.network.disconnect(&address(1));
    assert_eq!(allocate(&writes, 1).await, [3]);

    cluster.kill_all();
    wait_for_leader_loss(&client).await;
    let error = write(&writes, alloc_ids(1)).await.expect_err("no cluster");
    assert_unavailable(&error, Outcome::NotExecuted);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_only_redirected_was_not_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client().with_deadline(Duration::from_secs(1));
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject((0..50).map(|_| Fault::Fail(not_leader(None))));
    let error = write(&writes, alloc_ids(1)).await.expect_err("always redirected");
    assert_unavailable(&error, Outcome::NotExecuted);
    assert_eq!(cluster.model().executed.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn sending_waits_when_too_many_writes_are_in_flight() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    allocate(&writes, 1).await;
    cluster[1].inject([Fault::Hang]);
    let mut sent = Vec::new();
    while let Ok(response) = timeout(Duration::from_millis(500), writes.send(alloc_ids(1))).await {
        sent.push(response.expect("sent"));
    }
    assert_eq!(
        sent.len(),
        1023,
        "the in-flight limit is the size of the cluster's result cache, minus one"
    );
    cluster.network.disconnect(&address(1));
    let responses = join_all(sent).await;
    assert!(responses.iter().all(Result::is_ok));
    assert_eq!(cluster.model().executed.len(), 1024);
    assert!(cluster.model().cached_results_max <= 1023);
}

#[tokio::test(start_paused = true)]
async fn pending_writes_complete_after_the_handle_is_dropped() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    let response = writes.send(alloc_ids(1)).await.expect("sent");
    drop((writes, client));
    assert_eq!(response.await.expect("a response").first, 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_in_opening_the_stream_reaches_all_its_writes() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let writes = client.writes();
    cluster[1].reject_next_stream(Status::unimplemented("another version"));
    let error = write(&writes, alloc_ids(1)).await.expect_err("not opened");
    assert!(matches!(error, Error::Protocol { .. }), "{error}");

    // The stream is rejected because the client is unknown, so the client registers again.
    cluster[1].reject_next_stream(rejected(v1::Reason::ClientUnknown));
    let short_deadline = client.with_deadline(Duration::from_secs(1)).writes();
    cluster[1].inject([Fault::ExecuteThenHang]);
    let error = write(&short_deadline, alloc_ids(1)).await.expect_err("hangs");
    assert_unavailable(&error, Outcome::Unknown);
    assert_eq!(
        executed_sequences(cluster.model()),
        [1],
        "the write ran with sequence number 1, because the client registered again"
    );
}

#[tokio::test(start_paused = true)]
async fn repeated_client_unknown_rejections_become_a_protocol_error() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster[1].inject((0..50).map(|_| Fault::Fail(rejected(v1::Reason::ClientUnknown))));
    let error = write(&client.writes(), alloc_ids(1))
        .await
        .expect_err("every attempt is rejected");
    assert!(matches!(error, Error::Protocol { .. }), "{error}");
    assert!(cluster[1].faults_left() > 40);
}

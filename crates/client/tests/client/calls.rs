//! Tests unary calls: responses, rejections, and the errors that retries cannot hide.

use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_client::{Error, Outcome, v1};
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::assertions::{IMMEDIATE_MAX, assert_unavailable, assert_within};
use crate::cluster::{Cluster, database, has_collection, spawn_allocate, wait_for_leader_loss};
use crate::model::{address, not_leader, overloaded, rejected};
use crate::replica::Fault;

#[tokio::test(start_paused = true)]
async fn stale_reads_go_to_any_replica_or_to_the_named_one() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().collections = vec!["books".to_owned()];
    cluster.kill(1);
    cluster[2].set_leader(1, None);
    cluster[3].set_leader(1, None);
    // There is no leader, but the read succeeds and reports its age.
    let stale = client
        .stale_root()
        .has_collection(has_collection("books"))
        .await
        .expect("a response");
    assert!(stale.answer.exists);
    assert_eq!(stale.leader_contact, Some(Duration::from_millis(3)));

    let second = client.stale_root().pinned_to(NodeId(2));
    second
        .has_collection(has_collection("books"))
        .await
        .expect("a response");
    let short_deadline = client
        .with_deadline(Duration::from_millis(200))
        .stale_root()
        .pinned_to(NodeId(1));
    let error = short_deadline
        .has_collection(has_collection("books"))
        .await
        .expect_err("the replica is dead");
    assert_unavailable(&error, Outcome::NotExecuted);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_leader_is_retried_after_its_delay() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    client.ids().allocate(1).await.expect("allocated");
    cluster[1].inject([Fault::Fail(overloaded(200)), Fault::Fail(overloaded(200))]);
    let started = Instant::now();
    client.ids().allocate(1).await.expect("allocated");
    let waited = started.elapsed();
    assert!(
        waited >= Duration::from_millis(400) && waited < Duration::from_millis(900),
        "{waited:?}"
    );

    cluster[1].inject([Fault::Fail(overloaded(u32::MAX))]);
    let started = Instant::now();
    let error = client.ids().allocate(1).await.expect_err("too busy");
    assert_eq!(
        started.elapsed(),
        Duration::from_secs(10),
        "the wait ends at the deadline"
    );
    assert_unavailable(&error, Outcome::NotExecuted);
    assert!(error.to_string().contains("busy"), "{error}");

    // The client does not wait out the delay once there is another leader.
    cluster[1].inject([Fault::Fail(overloaded(5_000))]);
    let call = spawn_allocate(&client, 1);
    sleep(Duration::from_millis(100)).await;
    cluster.elect(2, 2);
    let started = Instant::now();
    call.await.expect("no panic").expect("allocated");
    assert_within(started, IMMEDIATE_MAX);
}

#[tokio::test(start_paused = true)]
async fn rejections_are_returned_at_once_with_their_reason() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    let error = client
        .root()
        .create_database(database("taken"))
        .await
        .expect_err("rejected");
    assert_eq!(error.reason(), Some(v1::Reason::DatabaseExists));
    assert!(matches!(error, Error::Refused { milvus_code: 7, .. }), "{error}");

    cluster[1].inject([Fault::Fail(rejected(v1::Reason::CollectionNotFound))]);
    let error = client
        .root()
        .has_collection(has_collection("books"))
        .await
        .expect_err("rejected");
    assert_eq!(error.reason(), Some(v1::Reason::CollectionNotFound));
    assert_eq!(
        error.to_string(),
        "rejected by the script (REASON_COLLECTION_NOT_FOUND)"
    );
}

#[tokio::test(start_paused = true)]
async fn an_unimplemented_method_fails_at_once_with_a_protocol_error() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    let started = Instant::now();
    let error = client
        .root()
        .list_databases(v1::ListDatabasesRequest::default())
        .await;
    assert!(matches!(error, Err(Error::Protocol { .. })), "{error:?}");
    assert_within(started, IMMEDIATE_MAX);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_request_is_not_sent() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let huge = database(&"x".repeat(2_000_000));
    let error = client.root().create_database(huge).await.expect_err("too large");
    assert!(
        matches!(&error, Error::Invalid { field, .. } if field == "request"),
        "{error}"
    );
    assert!(cluster.model().received_ids.is_empty());
}

#[tokio::test(start_paused = true)]
async fn transient_failures_of_any_code_do_not_reach_the_caller() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let failures = [
        Status::unavailable("shutting down"),
        Status::cancelled("gone"),
        Status::internal("a handler panicked"),
        Status::unknown("?"),
        Status::deadline_exceeded("slow"),
        Status::resource_exhausted("a proxy's limit"),
        not_leader(None),
    ];
    for failure in failures {
        let description = failure.to_string();
        cluster[1].inject([Fault::Fail(failure)]);
        client
            .root()
            .has_collection(has_collection("books"))
            .await
            .unwrap_or_else(|error| panic!("{description}: {error}"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_for_an_unreachable_leader_lists_the_attempts() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster.kill(1);
    wait_for_leader_loss(&client).await;
    let started = Instant::now();
    let error = client.ids().allocate(1).await.expect_err("the leader is dead");
    assert_eq!(started.elapsed(), Duration::from_secs(10));
    let text = error.to_string();
    assert_unavailable(&error, Outcome::NotExecuted);
    for part in [
        "AllocID got no response within 10s",
        "q2:2379 was tried",
        "not the leader",
        "connection refused",
    ] {
        assert!(text.contains(part), "{part:?} is missing in: {text}");
    }
    assert!(
        cluster.network.dial_count(&address(1)) < 40,
        "{} dials",
        cluster.network.dial_count(&address(1))
    );
    // The leader returns in the same term.
    cluster.restart(1).await;
    client.ids().allocate(1).await.expect("allocated");
}

#[tokio::test(start_paused = true)]
async fn a_paged_listing_continues_after_a_leader_change() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().collections = ["a", "b", "c", "d", "e"].map(str::to_owned).into();
    let root = client.root();
    let mut listed = Box::pin(root.list_collections_all("default"));
    let mut names = Vec::new();
    while let Some(collection) = listed.try_next().await.expect("listed") {
        names.push(collection.name);
        if names.len() == 2 {
            cluster.elect(3, 2);
            cluster.kill(1);
        }
    }
    assert_eq!(names, ["a", "b", "c", "d", "e"]);
}

#[tokio::test(start_paused = true)]
async fn a_call_reaches_a_replica_soon_after_its_restart() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    for seconds_down in [1, 3, 20] {
        client.cluster().status(NodeId(2)).await.expect("a response");
        cluster.kill(2);
        sleep(Duration::from_secs(seconds_down)).await;
        let restart = async {
            sleep(Duration::from_millis(300)).await;
            cluster.restart(2).await;
        };
        let impatient = client.with_deadline(Duration::from_millis(600)).cluster();
        let (status, ()) = tokio::join!(impatient.status(NodeId(2)), restart);
        status.expect("a response");
    }
}

#[tokio::test(start_paused = true)]
async fn status_goes_to_the_named_replica() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    for node in 1..=3 {
        let status = client.cluster().status(NodeId(node)).await.expect("a response");
        assert_eq!(status.name, format!("q{node}"));
    }
    cluster.kill(2);
    let short_deadline = client.with_deadline(Duration::from_millis(300));
    let error = short_deadline
        .cluster()
        .status(NodeId(2))
        .await
        .expect_err("the replica is dead");
    assert!(error.to_string().contains("q2:2379: Unavailable"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_whose_response_is_lost_succeeds_when_the_leader_changes() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    let leader = client
        .cluster()
        .transfer_leadership(Some(NodeId(3)))
        .await
        .expect("transferred");
    assert_eq!(leader.node, NodeId(3));
    cluster.elect(3, 2);

    cluster[3].inject([Fault::Hang]);
    let transfer = tokio::spawn({
        let cluster = client.cluster();
        async move { cluster.transfer_leadership(None).await }
    });
    sleep(Duration::from_millis(100)).await;
    cluster.elect(1, 3);
    cluster.kill(3);
    let leader = transfer.await.expect("no panic").expect("transferred");
    assert_eq!((leader.node, leader.term.0), (NodeId(1), 3));
    assert_eq!(cluster[1].faults_left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_is_not_retried_at_another_replica_that_took_over() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    cluster[1].inject([Fault::Hang]);
    let transfer = tokio::spawn({
        let cluster = client.cluster();
        async move { cluster.transfer_leadership(Some(NodeId(3))).await }
    });
    sleep(Duration::from_millis(100)).await;
    cluster[2].inject([Fault::Hang]);
    cluster.elect(2, 2);
    let leader = transfer.await.expect("no panic").expect("transferred");
    assert_eq!((leader.node, leader.term.0), (NodeId(2), 2));
    assert_eq!(cluster[2].faults_left(), 1, "replica 2 got no request");
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_whose_response_is_lost_is_retried_at_the_same_leader() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ready().await.expect("a leader");
    cluster[1].inject([Fault::Fail(Status::unavailable("a proxy broke"))]);
    let transferred = client.cluster().transfer_leadership(Some(NodeId(3))).await;
    assert_eq!(transferred.expect("transferred").node, NodeId(3));
    assert_eq!(cluster[1].faults_left(), 0);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_until_the_cluster_starts() {
    let cluster = Cluster::of_three().await;
    cluster.kill_all();
    let client = cluster.client();
    let call = spawn_allocate(&client, 1);
    sleep(Duration::from_secs(3)).await;
    cluster.restart_all().await;
    let result = timeout(Duration::from_secs(3), call)
        .await
        .expect("the call ends within one retry delay");
    result.expect("no panic").expect("allocated");
}

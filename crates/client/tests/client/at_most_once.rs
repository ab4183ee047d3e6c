//! Tests that a write is executed at most once. A request id is a registered client id and a sequence.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Error, Outcome, v1};
use tokio::time::timeout;
use tonic::Status;

use crate::assertions::assert_unavailable;
use crate::cluster::{Cluster, alloc_ids, database, executed_sequences, spawn_allocate};
use crate::model::{not_leader, rejected};
use crate::replica::Fault;

fn response_lost() -> Status {
    Status::unavailable("the connection broke after the write was executed")
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_response_is_lost_is_retried_with_the_same_request_id() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    assert_eq!(client.ids().allocate(10).await.expect("allocated"), 1..11);
    cluster[1].inject([
        Fault::ExecuteThenFail(response_lost()),
        Fault::ExecuteThenFail(response_lost()),
    ]);
    assert_eq!(client.ids().allocate(10).await.expect("allocated"), 11..21);
    assert_eq!(client.ids().allocate(10).await.expect("allocated"), 21..31);
    let model = cluster.model();
    let received_ids: Vec<u64> = model.received_ids.iter().map(|id| id.sequence).collect();
    assert_eq!(received_ids, [1, 2, 2, 2, 3]);
    let clients: BTreeSet<_> = model.received_ids.iter().map(|id| &id.client_id).collect();
    assert_eq!(clients.len(), 1);
    drop(model);
    assert_eq!(executed_sequences(cluster.model()), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_callers_share_one_registration() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let root = client.root();
    let names: Vec<String> = (0..50).map(|n| format!("d{n}")).collect();
    let created = join_all(names.iter().map(|name| root.create_database(database(name)))).await;
    assert!(created.iter().all(Result::is_ok));
    let model = cluster.model();
    let clients: BTreeSet<_> = model.executed.iter().map(|(client, _)| client).collect();
    assert_eq!(clients.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn when_the_registering_caller_times_out_the_next_caller_registers() {
    let cluster = Cluster::leaderless(3).await;
    let client = cluster.client();
    let first = spawn_allocate(&client.with_deadline(Duration::from_millis(100)), 1);
    let second = spawn_allocate(&client, 1);
    let error = first.await.expect("no panic").expect_err("there is no leader");
    assert_unavailable(&error, Outcome::NotExecuted);
    cluster.elect(2, 1);
    assert_eq!(second.await.expect("no panic").expect("allocated"), 1..2);
}

#[tokio::test(start_paused = true)]
async fn the_client_never_needs_more_cached_results_than_the_cluster_keeps() {
    let cluster = Cluster::of_three().await;
    cluster.model().result_cache_size = 8;
    let client = cluster.client();
    // The first write hangs, so the client's `floor` (its lowest pending sequence number) cannot advance.
    cluster[1].inject([Fault::Hang]);
    let stuck = spawn_allocate(&client.with_deadline(Duration::from_secs(2)), 1);
    cluster[1].wait_for_faults().await;
    let ids = client.ids();
    let results = join_all((0..100).map(|_| ids.allocate(1))).await;
    assert!(results.iter().all(Result::is_ok));
    assert!(stuck.await.expect("no panic").is_err());
    let model = cluster.model();
    assert!(
        model.cached_results_max < 8,
        "{} results were cached",
        model.cached_results_max
    );
    assert!(model.received_ids.iter().all(|id| id.floor <= id.sequence));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_write_releases_its_request_id_which_is_never_reused() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster[1].inject([Fault::ExecuteThenHang]);
    let ids = client.ids();
    assert!(timeout(Duration::from_millis(50), ids.allocate(1)).await.is_err());
    client.ids().allocate(1).await.expect("allocated");
    let model = cluster.model();
    let last = model.received_ids.last().expect("arrived");
    assert_eq!((last.sequence, last.floor), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_reports_whether_the_write_may_have_been_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let short_deadline = client.with_deadline(Duration::from_millis(500)).ids();
    cluster[1].inject([Fault::ExecuteThenHang]);
    let error = short_deadline.allocate(1).await.expect_err("hangs");
    assert_unavailable(&error, Outcome::Unknown);
    assert!(error.to_string().contains("still in flight"), "{error}");

    cluster[1].inject((0..20).map(|_| Fault::Fail(not_leader(None))));
    let error = short_deadline.allocate(1).await.expect_err("rejected");
    assert_unavailable(&error, Outcome::NotExecuted);
}

#[tokio::test(start_paused = true)]
async fn an_evicted_client_registers_again_if_the_write_was_not_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster.model().evict_clients();
    // The first attempt is rejected as not executed; only the second finds that the client was evicted.
    cluster[1].inject([Fault::Fail(not_leader(None))]);
    assert_eq!(client.ids().allocate(1).await.expect("allocated"), 2..3);
    let model = cluster.model();
    let clients: Vec<_> = model.executed.iter().map(|(client, _)| client).collect();
    assert_ne!(clients[0], clients[1]);
    drop(model);
    assert_eq!(executed_sequences(cluster.model()), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn an_evicted_client_does_not_retry_a_write_that_may_have_been_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster[1].inject([
        Fault::ExecuteThenFail(response_lost()),
        Fault::Fail(rejected(v1::Reason::ClientUnknown)),
    ]);
    let error = client
        .ids()
        .allocate(1)
        .await
        .expect_err("the outcome is unknown");
    assert_unavailable(&error, Outcome::Unknown);
    assert_eq!(cluster.model().executed.len(), 2, "no write was repeated");
    client
        .ids()
        .allocate(1)
        .await
        .expect("the client registers again for the next write");
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_of_an_evicted_client_register_once() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    cluster.model().evict_clients();
    let ids = client.ids();
    let results = join_all((0..30).map(|_| ids.allocate(1))).await;
    assert!(results.iter().all(Result::is_ok));
    let model = cluster.model();
    let clients: BTreeSet<_> = model.executed.iter().map(|(client, _)| client).collect();
    assert_eq!((clients.len(), model.executed.len()), (2, 31));
}

#[tokio::test(start_paused = true)]
async fn a_request_id_rejected_as_too_old_is_replaced_only_if_the_write_was_not_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster[1].inject([Fault::Fail(rejected(v1::Reason::RequestForgotten))]);
    client.ids().allocate(1).await.expect("allocated");
    assert_eq!(executed_sequences(cluster.model()), [2], "a new id was used");

    let forgotten = Fault::Fail(rejected(v1::Reason::RequestForgotten));
    cluster[1].inject([Fault::ExecuteThenFail(response_lost()), forgotten]);
    let error = client
        .ids()
        .allocate(1)
        .await
        .expect_err("the outcome is unknown");
    assert_unavailable(&error, Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn repeated_client_unknown_rejections_become_a_protocol_error() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster[1].inject((0..50).map(|_| Fault::Fail(rejected(v1::Reason::ClientUnknown))));
    let error = client
        .ids()
        .allocate(1)
        .await
        .expect_err("every attempt is rejected");
    assert!(matches!(error, Error::Protocol { .. }), "{error}");
    assert!(cluster[1].faults_left() > 40);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_cancelled_for_a_new_leader_may_have_been_executed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    client.ids().allocate(1).await.expect("allocated");
    let writes = client.writes();
    for (from, to, streamed) in [(1, 2, false), (2, 3, true)] {
        cluster[from].inject([Fault::ExecuteThenHang]);
        let call = tokio::spawn({
            let (request, ids, writes) = (alloc_ids(1), client.ids(), writes.clone());
            async move {
                if streamed {
                    writes.send(request).await.expect("sent").await.map(drop)
                } else {
                    ids.allocate(1).await.map(drop)
                }
            }
        });
        cluster[from].wait_for_faults().await;
        cluster[to].inject([Fault::Fail(rejected(v1::Reason::ClientUnknown))]);
        cluster.elect(to, to);
        let error = call.await.expect("no panic").expect_err("the outcome is unknown");
        assert_unavailable(&error, Outcome::Unknown);
    }
    assert_eq!(cluster.model().executed.len(), 3, "nothing was executed again");
}

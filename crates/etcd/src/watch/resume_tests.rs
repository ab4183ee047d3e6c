//! Tests that a client which resumes after its last response gets no event twice, and meets no needless compaction.

use std::time::Duration;

use quorate_api::etcdserverpb::WatchProgressRequest;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_types::Revision;
use tokio_util::sync::CancellationToken;

use super::Watch;
use super::testing::{Client, events, revision, serve, start, summarize, watch_from_now, watch_from_rev};
use crate::auth::AuthGuard;
use crate::error;
use crate::testing::TestReplica;

/// Lets the stream handle all that is ready, and checks that it sends nothing.
async fn expect_silence(client: &mut Client) {
    let next = tokio::time::timeout(Duration::from_secs(1), client.stream.next()).await;
    assert!(next.is_err(), "{next:?}");
}

/// The watch id and revision of each progress notification before the end of a stopped stream.
async fn last_progress(client: &mut Client) -> Vec<(i64, i64)> {
    let mut notified = Vec::new();
    loop {
        match client.stream.next().await.unwrap() {
            Ok(response) if response.events.is_empty() => {
                notified.push((response.watch_id, revision(&response)))
            }
            Ok(_) => {}
            Err(status) => {
                assert_eq!(status.message(), error::stopped().message());
                return notified;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn progress_is_not_below_a_response_that_was_read_from_the_state() {
    for is_from_history in [true, false] {
        let fixture = serve(TestReplica::new()).await;
        let mut client = fixture.client();
        client.create(watch_from_now("idle", "")).await;
        expect_silence(&mut client).await;
        // From here on the test dispatches, so that the dispatcher lags behind the state.
        fixture.dispatcher_task.abort();
        let dispatcher = &fixture.watch.dispatcher;
        fixture.replica.put(&[("a", "2")]);
        let older = fixture.replica.image();
        client.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        expect_silence(&mut client).await;
        fixture.replica.put(&[("a", "3")]);
        if is_from_history {
            client.create(watch_from_rev("a", "", 2)).await;
            assert_eq!(
                summarize(&client.next().await),
                events(1, 3, &["+a=2@2", "+a=3@3"])
            );
        } else {
            client.create(watch_from_now("a", "")).await;
        }
        let next = dispatcher.dispatch_from(Some(Revision(2)), &older).await;
        expect_silence(&mut client).await;
        dispatcher
            .dispatch_from(Some(next), &fixture.replica.image())
            .await;
        assert_eq!(summarize(&client.next().await), events(-1, 3, &[]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_replica_notifies_the_watches_that_have_outlived_a_compaction() {
    let shutdown = CancellationToken::new();
    let fixture = start(Watch::new(TestReplica::new(), AuthGuard::new(), shutdown.clone())).await;
    let mut client = fixture.client();
    let idle = client.create(watch_from_now("idle", "")).await;
    fixture
        .replica
        .put(&[("x", "2"), ("x", "3"), ("x", "4"), ("busy", "5")]);
    let resumed = client.create(watch_from_rev("idle", "", 2)).await;
    expect_silence(&mut client).await;
    client.create(watch_from_rev("idle", "", 5)).await;
    client.create(watch_from_rev("future", "", 50)).await;
    let busy = client.create(watch_from_rev("busy", "", 2)).await;
    assert_eq!(summarize(&client.next().await), events(busy, 5, &["+busy=5@5"]));
    fixture.replica.compact(4);
    expect_silence(&mut client).await;
    shutdown.cancel();
    assert_eq!(last_progress(&mut client).await, [(idle, 5), (resumed, 5)]);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_replica_sends_nothing_to_the_watches_that_can_resume() {
    for compacts in [false, true] {
        let shutdown = CancellationToken::new();
        let fixture = start(Watch::new(TestReplica::new(), AuthGuard::new(), shutdown.clone())).await;
        let mut client = fixture.client();
        let busy = client.create(watch_from_now("busy", "")).await;
        fixture.replica.put(&[("busy", "2"), ("x", "3")]);
        assert_eq!(summarize(&client.next().await), events(busy, 2, &["+busy=2@2"]));
        expect_silence(&mut client).await;
        if compacts {
            fixture.replica.compact(3);
        }
        client.create(watch_from_now("idle", "")).await;
        client.create(watch_from_rev("idle", "", 3)).await;
        fixture.replica.put(&[("x", "4")]);
        expect_silence(&mut client).await;
        shutdown.cancel();
        assert_eq!(last_progress(&mut client).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_proxy_learns_of_a_compaction_from_a_progress_notification() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("x", "2"), ("x", "3"), ("x", "4")]);
    fixture.replica.compact(3);
    for (is_proxy, want) in [(false, 0), (true, 3)] {
        let mut client = fixture.client();
        client.stream = client.stream.reporting_oldest_start(is_proxy);
        client.create(watch_from_now("idle", "")).await;
        client.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        assert_eq!(client.next().await.compact_revision, want);
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_events_neither_suppress_the_last_notification_nor_are_covered_by_it() {
    let shutdown = CancellationToken::new();
    let fixture = start(Watch::new(TestReplica::new(), AuthGuard::new(), shutdown.clone())).await;
    let mut client = fixture.client();
    let idle = client.create(watch_from_now("idle", "")).await;
    let busy = client.create(watch_from_now("busy", "")).await;
    fixture.replica.put(&[("x", "2"), ("x", "3")]);
    fixture.replica.compact(3);
    expect_silence(&mut client).await;
    fixture.replica.put(&[("busy", "v"); 50]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    shutdown.cancel();
    // The stream notices the stop after a random number of its events.
    let (mut sent, mut notified) = (3, Vec::new());
    while let Some(Ok(response)) = client.stream.next().await {
        if response.events.is_empty() {
            assert_eq!(revision(&response), sent);
            notified.push(response.watch_id);
        } else {
            assert_eq!((response.watch_id, revision(&response)), (busy, sent + 1));
            sent += 1;
        }
    }
    assert!(notified.contains(&idle));
}

//! Tests the watches of etcd's Go client at a replica without a leader.

use std::time::Duration;

use quorate_api::etcdserverpb::WatchCreateRequest;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_replica::ContactState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::testing::{Fixture, serve, watch_from_now, watch_from_rev};
use crate::auth::testing::enable_auth;
use crate::error;
use crate::gate::{CutOffGate, intercept};
use crate::go_client::{GO_CLIENT_HEADER, REJECTION_DELAY};
use crate::testing::TestReplica;

/// Opens a stream with one watch, which must soon be sent elsewhere. Returns each response's number of events.
async fn attempt(fixture: &Fixture, state: ContactState, create: WatchCreateRequest) -> Vec<usize> {
    let (_sender, contact) = watch::channel(state);
    let request = http::Request::builder()
        .uri("/etcdserverpb.Watch/Watch")
        .header(GO_CLIENT_HEADER, "3.7");
    let handler =
        |request: http::Request<()>| std::future::ready(CutOffGate::of(&tonic::Request::from_http(request)));
    let gate = intercept(&contact, request.body(()).unwrap(), handler)
        .await
        .unwrap();
    let client = fixture.client();
    client.send_request(RequestUnion::CreateRequest(create));
    let (mut stream, mut events, began) = (client.stream.with_gate(&gate), Vec::new(), Instant::now());
    let status = loop {
        match stream.next().await.unwrap() {
            Ok(response) => events.push(response.events.len()),
            Err(status) => break status,
        }
    };
    assert_eq!(status.message(), error::try_another_replica().message());
    assert!(began.elapsed() < 2 * REJECTION_DELAY);
    events
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_replica_serves_stored_events_and_still_sends_the_client_away() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "kept")]);
    fixture.replica.fail_without_leader();
    let open = |create| attempt(&fixture, ContactState::Lost, create);
    assert!(open(watch_from_rev("a", "", 1)).await.is_empty(), "not yet");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(open(watch_from_rev("a", "", 1)).await, [0, 1]);
    assert_eq!(open(watch_from_rev("a", "", 9)).await, [0]);
    assert!(open(watch_from_now("a", "")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_cannot_be_authorised_gets_no_events_and_is_not_closed() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.put(&[("a", "secret")]);
    enable_auth(&fixture.replica);
    fixture.replica.fail_without_leader();
    for state in [ContactState::Good, ContactState::Lost] {
        assert!(
            attempt(&fixture, state, watch_from_rev("a", "", 1))
                .await
                .is_empty()
        );
        sleep(Duration::from_secs(1)).await;
    }
}

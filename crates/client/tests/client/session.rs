//! Tests worker sessions across leader changes. A fenced session is one that the cluster has ended.

use std::time::Duration;

use quorate_client::{Client, Error, Session, SessionState, v1};
use tokio::time::{Instant, sleep};

use crate::assertions::assert_within;
use crate::cluster::Cluster;
use crate::model::{address, rejected};
use crate::replica::Fault;

const TTL: Duration = Duration::from_secs(9);

fn worker() -> v1::Worker {
    v1::Worker {
        kind: v1::WorkerKind::QueryNode.into(),
        name: "w1".to_owned(),
        ..Default::default()
    }
}

async fn open(client: &Client) -> Session {
    client.session(worker(), TTL).open().await.expect("opened")
}

async fn wait_for(session: &Session, wanted: impl Fn(&SessionState) -> bool) -> SessionState {
    let mut states = session.state();
    let state = states.wait_for(wanted).await;
    *state.expect("the keepalive task is running")
}

/// Whether the session is disconnected, but not known to have expired.
fn in_jeopardy(state: &SessionState) -> bool {
    matches!(state, SessionState::Jeopardy { .. })
}

#[tokio::test(start_paused = true)]
async fn keepalives_keep_a_session_ready() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let opening = client.session(worker(), TTL);
    let states = opening.state();
    assert_eq!(*states.borrow(), SessionState::Connecting);
    let session = opening.open().await.expect("opened");
    assert_eq!((session.id(), session.epoch().0), (1, 101));
    for _ in 0..10 {
        sleep(TTL).await;
        assert_eq!(*states.borrow(), SessionState::Ready);
        let left = session.confirmed_until() - Instant::now();
        assert!(left > TTL / 2 && left <= TTL, "{left:?}");
    }
    assert_eq!(cluster.model().sessions.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_change_of_leader_loses_no_session() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    let (id, epoch) = (session.id(), session.epoch());
    cluster.kill(1);
    let died = Instant::now();
    let jeopardy = wait_for(&session, in_jeopardy).await;
    let SessionState::Jeopardy { since } = jeopardy else {
        unreachable!()
    };
    assert!(since - died < Duration::from_millis(10));
    sleep(Duration::from_millis(300)).await;
    cluster.elect(2, 2);
    let elected = Instant::now();
    wait_for(&session, |state| *state == SessionState::Ready).await;
    assert_within(elected, Duration::from_millis(200));
    assert_eq!((session.id(), session.epoch()), (id, epoch));
    assert_eq!(cluster.model().sessions.len(), 1, "no second session was opened");
}

#[tokio::test(start_paused = true)]
async fn a_leadership_transfer_moves_the_session() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    cluster.elect(3, 2);
    wait_for(&session, in_jeopardy).await;
    wait_for(&session, |state| *state == SessionState::Ready).await;
    sleep(TTL * 3).await;
    assert_eq!(*session.state().borrow(), SessionState::Ready);
}

#[tokio::test(start_paused = true)]
async fn a_session_stays_in_jeopardy_past_its_ttl_and_can_still_be_resumed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    cluster.kill_all();
    sleep(TTL * 5).await;
    assert!(
        in_jeopardy(&session.state().borrow()),
        "the cluster has not ended the session"
    );
    assert!(
        session.confirmed_until() < Instant::now(),
        "the last confirmed TTL has run out"
    );
    cluster.restart_all().await;
    wait_for(&session, |state| *state == SessionState::Ready).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_that_the_cluster_has_ended_is_fenced() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    for reason in [v1::Reason::SessionFenced, v1::Reason::SessionNotFound] {
        let session = open(&client).await;
        cluster[1].inject([Fault::Fail(rejected(reason))]);
        cluster.network.disconnect(&address(1));
        wait_for(&session, |state| *state == SessionState::Fenced).await;
        sleep(TTL).await;
        assert_eq!(
            *session.state().borrow(),
            SessionState::Fenced,
            "the state is final"
        );
        session.close().await.expect("there is nothing to close");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_whose_keepalives_get_no_response_is_replaced_in_time() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    cluster[1].ignore_keepalives(true);
    // A third of the TTL until the next keepalive, and another of silence.
    sleep(TTL * 3 / 4).await;
    assert_eq!(*session.state().borrow(), SessionState::Ready);
    assert!(session.confirmed_until() > Instant::now() + TTL / 2);
    let model = cluster.model();
    assert_eq!(
        (
            model.streams_opened,
            model.open_streams,
            model.times_without_stream
        ),
        (2, 1, 0),
        "the session has moved to a new stream"
    );
}

#[tokio::test(start_paused = true)]
async fn the_client_keeps_waiting_for_a_leader_that_is_slow_to_open_a_session() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster[1].delay_session_opening(Duration::from_secs(9));
    let session = open(&client).await;
    assert_eq!(cluster.model().sessions_opened, 1);
    cluster[1].ignore_keepalives(true);
    sleep(TTL * 3 / 4).await;
    assert!(in_jeopardy(&session.state().borrow()));
    cluster[1].ignore_keepalives(false);
    sleep(TTL / 2).await;
    assert_eq!(cluster.model().streams_opened, 1);
    // The stream gets a whole TTL because its `open` was slow, and so is that of the next one.
    sleep(TTL).await;
    assert_eq!(cluster.model().streams_opened, 2);
    assert_eq!(*session.state().borrow(), SessionState::Ready);
    assert_eq!(cluster.model().times_without_stream, 0);
}

#[tokio::test(start_paused = true)]
async fn the_client_switches_from_an_unresponsive_leader() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    cluster.network.freeze(&address(1), true);
    sleep(Duration::from_secs(1)).await;
    cluster[2].set_leader(2, Some(2));
    cluster[3].set_leader(2, Some(2));
    wait_for(&session, in_jeopardy).await;
    wait_for(&session, |state| *state == SessionState::Ready).await;
}

#[tokio::test(start_paused = true)]
async fn closing_ends_the_session_in_the_cluster_even_from_jeopardy() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = open(&client).await;
    let states = session.state();
    session.close().await.expect("closed");
    assert_eq!(*states.borrow(), SessionState::Closed);
    assert!(cluster.model().sessions.is_empty());

    let session = open(&client).await;
    cluster.kill(1);
    wait_for(&session, in_jeopardy).await;
    let closing = tokio::spawn(session.close());
    sleep(Duration::from_secs(1)).await;
    cluster.elect(2, 2);
    closing.await.expect("no panic").expect("closed");
    assert!(cluster.model().sessions.is_empty());
}

#[tokio::test(start_paused = true)]
async fn closing_without_a_leader_fails_at_the_deadline() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let session = client
        .with_deadline(Duration::from_secs(2))
        .session(worker(), TTL)
        .open()
        .await
        .expect("opened");
    let states = session.state();
    cluster.kill_all();
    let error = session.close().await.expect_err("no leader confirms the close");
    assert!(error.to_string().contains("will expire automatically"), "{error}");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(*states.borrow(), SessionState::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_cannot_be_opened_returns_the_cause() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    for ttl in [
        Duration::ZERO,
        Duration::from_millis(999),
        Duration::from_secs(86_401),
        Duration::MAX,
    ] {
        let error = client
            .session(worker(), ttl)
            .open()
            .await
            .expect_err("out of range");
        assert!(
            matches!(&error, Error::Invalid { field, .. } if field == "ttl"),
            "{error}"
        );
    }
    cluster[1].inject([Fault::Fail(rejected(v1::Reason::SessionLimit))]);
    let error = client.session(worker(), TTL).open().await.expect_err("too many");
    assert_eq!(error.reason(), Some(v1::Reason::SessionLimit));

    cluster.kill_all();
    let started = Instant::now();
    let error = client
        .session(worker(), TTL)
        .open()
        .await
        .expect_err("no cluster");
    assert_eq!(started.elapsed(), Duration::from_secs(10));
    assert!(error.to_string().contains("connection refused"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn sessions_are_listed() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    let _one = open(&client).await;
    let _two = open(&client).await;
    let listed: Vec<v1::Session> = futures_util::TryStreamExt::try_collect(client.sessions().list_all(None))
        .await
        .expect("listed");
    assert_eq!(listed.iter().map(|s| s.session_id).collect::<Vec<_>>(), [1, 2]);
}

//! Tests worker sessions. A session is *fenced* once it has expired or a newer session has replaced it.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request::Kind as RequestKind;
use quorate_api::v1::attach_response::Kind as ResponseKind;
use quorate_api::v1::session_closed::Why;
use quorate_api::v1::sessions_client::SessionsClient;
use quorate_client::{Client, SessionState};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use crate::cluster::{Cluster, WAIT, malformed_field, request_stream, rpc, trailer, with_timeout};

fn worker(name: &str) -> v1::Worker {
    v1::Worker {
        kind: v1::WorkerKind::QueryNode.into(),
        name: name.to_owned(),
        address: format!("{name}:21123"),
        zone: "a".to_owned(),
        resource_group: "rg".to_owned(),
        capacity: [("slots".to_owned(), 4)].into(),
    }
}

/// A worker's raw session stream. Dropping it closes its connection.
pub(crate) struct SessionStream {
    pub(crate) requests: mpsc::Sender<v1::AttachRequest>,
    responses: Streaming<v1::AttachResponse>,
}

impl SessionStream {
    pub(crate) async fn open(cluster: &Cluster, number: usize, open: v1::OpenSession) -> Self {
        let mut stream = Self::connect(cluster, number).await;
        stream.send(RequestKind::Open(open)).await;
        stream
    }

    /// Opens the stream without sending a request; the response headers arrive before the first one.
    async fn connect(cluster: &Cluster, number: usize) -> Self {
        let mut client = SessionsClient::new(cluster.channel(number));
        let (requests, outgoing) = request_stream(8);
        let responses = rpc(client.attach(outgoing)).await;
        Self { requests, responses }
    }

    pub(crate) async fn send(&mut self, kind: RequestKind) {
        self.requests
            .send(v1::AttachRequest { kind: Some(kind) })
            .await
            .unwrap();
    }

    pub(crate) async fn next(&mut self) -> Result<Option<ResponseKind>, Status> {
        Ok(with_timeout(self.responses.message())
            .await?
            .map(|response| response.kind.unwrap()))
    }

    pub(crate) async fn expect_opened(&mut self) -> v1::SessionOpened {
        match self.next().await.unwrap() {
            Some(ResponseKind::Opened(opened)) => opened,
            other => panic!("not opened: {other:?}"),
        }
    }

    pub(crate) async fn expect_closed(&mut self) -> v1::SessionClosed {
        match self.next().await.unwrap() {
            Some(ResponseKind::Closed(closed)) => {
                assert_eq!(self.next().await.unwrap(), None, "no message follows the close");
                closed
            }
            other => panic!("not closed: {other:?}"),
        }
    }

    pub(crate) async fn keep_alive(&mut self) {
        self.send(RequestKind::KeepAlive(v1::KeepAlive {})).await;
        match self.next().await.unwrap() {
            Some(ResponseKind::KeptAlive(kept)) => assert_eq!(kept.ttl_ms, LONG_TTL_MS),
            other => panic!("not kept alive: {other:?}"),
        }
    }
}

const LONG_TTL_MS: u64 = 600_000;

pub(crate) fn new_session(name: &str) -> v1::OpenSession {
    v1::OpenSession {
        worker: Some(worker(name)),
        ttl_ms: LONG_TTL_MS,
        ..Default::default()
    }
}

pub(crate) fn resume(opened: &v1::SessionOpened) -> v1::OpenSession {
    v1::OpenSession {
        session_id: opened.session_id,
        epoch: opened.epoch,
        ..Default::default()
    }
}

async fn live_sessions(client: &Client) -> Vec<v1::Session> {
    client
        .sessions()
        .list(v1::ListSessionsRequest::default())
        .await
        .unwrap()
        .sessions
}

async fn wait_until_ended(client: &Client, session: u64) {
    WAIT.until("the session has ended", || async {
        live_sessions(client)
            .await
            .iter()
            .all(|live| live.session_id != session)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_survives_a_leader_change_and_can_be_closed() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let session = client
        .session(worker("q1"), Duration::from_secs(2))
        .open()
        .await
        .unwrap();
    let mut state = session.state();
    assert_eq!(*state.borrow_and_update(), SessionState::Ready);
    let listed = live_sessions(&client).await;
    assert_eq!(listed.len(), 1);
    assert_eq!(
        (listed[0].session_id, listed[0].epoch),
        (session.id(), session.epoch().0)
    );
    assert_eq!(
        (listed[0].worker.clone(), listed[0].ttl_ms),
        (Some(worker("q1")), 2_000)
    );

    cluster.transfer_leadership().await;
    let before = session.confirmed_until();
    WAIT.until("a keep-alive is confirmed by the new leader", || async {
        let ready = *session.state().borrow() == SessionState::Ready;
        (ready && session.confirmed_until() > before + Duration::from_secs(1)).then_some(())
    })
    .await;
    assert_eq!(
        live_sessions(&client).await,
        listed,
        "the session and its epoch must be unchanged"
    );

    session.close().await.unwrap();
    assert_eq!(*state.borrow_and_update(), SessionState::Closed);
    assert!(live_sessions(&client).await.is_empty());
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_session_of_a_worker_fences_the_first_at_once() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let mut first = SessionStream::connect(&cluster, 0).await;
    first.send(RequestKind::Open(new_session("q1"))).await;
    let old = first.expect_opened().await;
    assert!(!old.resumed && old.session_id > 0 && old.ttl_ms == LONG_TTL_MS);
    first.keep_alive().await;
    first.keep_alive().await;

    let mut second = SessionStream::open(&cluster, 0, new_session("q1")).await;
    let new = second.expect_opened().await;
    assert!(new.epoch > old.epoch && new.session_id != old.session_id);
    // The first stream learns that it is fenced without sending a keepalive.
    assert_eq!(first.expect_closed().await.why(), Why::Fenced);
    let mut again = SessionStream::open(&cluster, 0, resume(&old)).await;
    assert_eq!(again.expect_closed().await.why(), Why::Fenced, "resume is fenced");
    assert_eq!(live_sessions(&client).await.len(), 1);

    second.send(RequestKind::Close(v1::CloseSession {})).await;
    assert_eq!(second.expect_closed().await.why(), Why::Closed);
    assert!(live_sessions(&client).await.is_empty());
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_stream_ends_its_session_after_the_grace_period_unless_it_is_resumed() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let mut first = SessionStream::open(&cluster, 0, new_session("resumed")).await;
    let resumed = first.expect_opened().await;
    let mut old = SessionStream::open(&cluster, 0, new_session("moved")).await;
    let moved = old.expect_opened().await;
    // The worker reconnects before its old connection is known to be dead.
    let mut moved_to = SessionStream::open(&cluster, 0, resume(&moved)).await;
    assert!(moved_to.expect_opened().await.resumed);

    drop(first);
    let mut again = SessionStream::open(&cluster, 0, resume(&resumed)).await;
    let response = again.expect_opened().await;
    assert!(response.resumed);
    assert_eq!(
        (response.session_id, response.epoch),
        (resumed.session_id, resumed.epoch)
    );
    drop(old);

    // Both earlier streams broke before this one, so their grace periods end before this session expires.
    let mut lost = SessionStream::open(&cluster, 0, new_session("lost")).await;
    let lost_session = lost.expect_opened().await.session_id;
    drop(lost);
    wait_until_ended(&client, lost_session).await;
    let mut names: Vec<String> = live_sessions(&client)
        .await
        .into_iter()
        .map(|live| live.worker.unwrap().name)
        .collect();
    names.sort();
    assert_eq!(names, ["moved", "resumed"]);
    again.keep_alive().await;
    moved_to.keep_alive().await;

    // A worker that ends its stream, and later its connection, without closing the session is treated as crashed.
    let SessionStream {
        requests,
        mut responses,
    } = again;
    drop(requests);
    assert!(with_timeout(responses.message()).await.unwrap().is_none());
    drop(responses);
    wait_until_ended(&client, resumed.session_id).await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_without_keepalives_expires_and_its_stream_is_notified() {
    let cluster = Cluster::start(1).await;
    let open = v1::OpenSession {
        ttl_ms: 1_000,
        ..new_session("q1")
    };
    let mut silent = SessionStream::open(&cluster, 0, open).await;
    silent.expect_opened().await;
    assert_eq!(silent.expect_closed().await.why(), Why::Fenced);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_change_redirects_every_stream_to_the_new_leader() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let mut streams = Vec::new();
    for number in 0..5 {
        let mut stream = SessionStream::open(
            &cluster,
            cluster.leader().await,
            new_session(&format!("q{number}")),
        )
        .await;
        streams.push((stream.expect_opened().await, stream));
    }
    let before = live_sessions(&client).await;
    let leader = cluster.transfer_leadership().await;
    for (opened, mut stream) in streams {
        let closed = stream.expect_closed().await;
        assert_eq!(closed.why(), Why::LeaderChanged);
        let hint = closed.leader.expect("the new leader is named");
        assert_eq!(
            (hint.node_id, &hint.address),
            (cluster.node_id(leader), &cluster.members[leader].client_address)
        );
        let mut stream = SessionStream::open(&cluster, leader, resume(&opened)).await;
        let resumed = stream.expect_opened().await;
        assert!(resumed.resumed);
        assert_eq!(
            (resumed.session_id, resumed.epoch),
            (opened.session_id, opened.epoch)
        );
        stream.send(RequestKind::KeepAlive(v1::KeepAlive {})).await;
        assert!(matches!(
            stream.next().await.unwrap(),
            Some(ResponseKind::KeptAlive(_))
        ));
        // The stream is dropped here, but the grace period outlasts the check below.
    }
    let after = live_sessions(&client).await;
    assert!(
        after.iter().all(|session| before.contains(session)),
        "no new session was opened"
    );
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_survive_a_graceful_restart_of_the_replica() {
    let mut cluster = Cluster::start(1).await;
    let mut stream = SessionStream::open(&cluster, 0, new_session("q1")).await;
    let opened = stream.expect_opened().await;
    let stopping = async {
        cluster.stop_replica(0).await;
    };
    let (closed, ()) = tokio::join!(stream.expect_closed(), stopping);
    assert_eq!((closed.why(), closed.leader), (Why::LeaderChanged, None));
    cluster.start_replica(0).await;
    with_timeout(cluster.coordinator(0).ready()).await.unwrap();
    let mut stream = SessionStream::open(&cluster, 0, resume(&opened)).await;
    assert!(stream.expect_opened().await.resumed);
    stream.keep_alive().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_streams_end_with_an_error_that_names_the_problem() {
    let cluster = Cluster::start(1).await;
    let open_with = |change: fn(&mut v1::OpenSession)| {
        let mut open = new_session("q1");
        change(&mut open);
        Some(RequestKind::Open(open))
    };
    let cases: Vec<(Option<RequestKind>, &str)> = vec![
        (Some(RequestKind::KeepAlive(v1::KeepAlive {})), "open"),
        (Some(RequestKind::Close(v1::CloseSession {})), "open"),
        (None, "open"),
        (open_with(|open| open.epoch = 3), "open.session_id"),
        (open_with(|open| open.session_id = 3), "open.epoch"),
        (open_with(|open| open.worker = None), "open.worker"),
        (
            open_with(|open| open.worker.as_mut().unwrap().kind = 0),
            "open.worker.kind",
        ),
        (
            open_with(|open| open.worker.as_mut().unwrap().kind = 42),
            "open.worker.kind",
        ),
        (
            open_with(|open| open.worker.as_mut().unwrap().name = "n".repeat(9_999)),
            "open.worker.name",
        ),
    ];
    for (kind, field) in cases {
        let mut stream = SessionStream::connect(&cluster, 0).await;
        stream.requests.send(v1::AttachRequest { kind }).await.unwrap();
        let status = stream.next().await.expect_err(field);
        assert_eq!(malformed_field(&status), field);
    }
    for ttl_ms in [0, 999, 86_400_001, u64::MAX] {
        let mut stream = SessionStream::open(
            &cluster,
            0,
            v1::OpenSession {
                ttl_ms,
                ..new_session("q1")
            },
        )
        .await;
        let status = stream.next().await.expect_err("out of range");
        assert_eq!(
            (status.code(), trailer(&status, "quorate-reason")),
            (Code::InvalidArgument, Some("INVALID_PARAMETER"))
        );
    }
    let unknown = v1::SessionOpened {
        session_id: 999_999,
        epoch: 1,
        ..Default::default()
    };
    let mut stream = SessionStream::open(&cluster, 0, resume(&unknown)).await;
    assert_eq!(stream.expect_closed().await.why(), Why::Fenced);

    let mut stream = SessionStream::open(&cluster, 0, new_session("q1")).await;
    stream.expect_opened().await;
    stream.send(RequestKind::Open(new_session("q2"))).await;
    assert_eq!(
        malformed_field(&stream.next().await.expect_err("opened twice")),
        "open"
    );
    cluster.stop().await;
}

//! Test helpers: a `Watch` service on an in-memory replica, and a client for its streams.

use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCancelRequest, WatchCreateRequest, WatchProgressRequest};
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;
use quorate_types::Revision;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Code;

use super::events::EventFilter;
use super::keys::WatchedKeys;
use super::*;
use crate::auth::testing::request_as;
use crate::testing::{TestReplica, bytes, error_of};

pub(super) type Requests = Pin<Box<dyn Stream<Item = Result<WatchRequest, Status>> + Send>>;

pub(super) struct Fixture {
    pub(super) replica: TestReplica,
    pub(super) watch: Arc<Watch<TestReplica>>,
    pub(super) dispatcher_task: JoinHandle<()>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.dispatcher_task.abort();
    }
}

pub(super) struct Client {
    pub(super) requests: Option<mpsc::UnboundedSender<Result<WatchRequest, Status>>>,
    pub(super) stream: WatchStream<TestReplica, Requests>,
}

pub(super) async fn serve(replica: TestReplica) -> Fixture {
    start(Watch::new(replica, AuthGuard::new(), CancellationToken::new())).await
}

/// Starts the background task, and waits until it dispatches events.
pub(super) async fn start(watch: Watch<TestReplica>) -> Fixture {
    let dispatcher_task = tokio::spawn(watch.background_task());
    let subscription = watch.dispatcher.subscribe().unwrap();
    while subscription.dispatched_revision() == Revision(0) {
        tokio::task::yield_now().await;
    }
    Fixture {
        replica: watch.replica.clone(),
        dispatcher_task,
        watch: Arc::new(watch),
    }
}

impl Fixture {
    pub(super) fn client(&self) -> Client {
        self.try_client(false).unwrap()
    }

    /// A client with the user's token, or without a token if `user` is empty.
    pub(super) fn client_as(&self, user: &str) -> Client {
        let credentials = Credentials::of(request_as(user, ()).metadata());
        self.open_client(credentials, false).unwrap()
    }

    pub(super) fn try_client(&self, requires_leader: bool) -> Result<Client, Status> {
        self.open_client(Credentials::default(), requires_leader)
    }

    pub(super) fn open_client(
        &self,
        credentials: Credentials,
        requires_leader: bool,
    ) -> Result<Client, Status> {
        let (requests, receiver) = mpsc::unbounded_channel();
        let receiver = streams::unfold(receiver, |mut receiver| async move {
            Some((receiver.recv().await?, receiver))
        });
        let requests_stream: Requests = Box::pin(receiver);
        Ok(Client {
            requests: Some(requests),
            stream: self.watch.open(requests_stream, credentials, requires_leader)?,
        })
    }
}

/// A watch without options, from revision `next` on.
pub(super) fn watch(key: &str, range_end: &str, next: u64) -> watches::Watch {
    watches::Watch {
        keys: WatchedKeys::parse(key.as_bytes(), range_end.as_bytes()).unwrap(),
        filter: EventFilter::new(&[], false),
        fragment: false,
        progress_notify: false,
        is_idle: true,
        standby_reports: None,
        start_revision: Revision(next),
        next_revision: Revision(next),
        resume_revision: Revision(next),
    }
}

pub(super) fn watch_from_now(key: &str, range_end: &str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: bytes(key),
        range_end: bytes(range_end),
        ..WatchCreateRequest::default()
    }
}

pub(super) fn watch_from_rev(key: &str, range_end: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        start_revision,
        ..watch_from_now(key, range_end)
    }
}

impl Client {
    pub(super) fn send_request(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        self.send(Ok(request));
    }

    pub(super) fn send(&self, request: Result<WatchRequest, Status>) {
        let requests = self
            .requests
            .as_ref()
            .expect("the client has not half-closed the stream");
        requests.send(request).expect("the stream is open");
    }

    pub(super) async fn next(&mut self) -> WatchResponse {
        self.stream.next().await.unwrap().unwrap()
    }

    /// Creates a watch, and returns its id.
    pub(super) async fn create(&mut self, request: WatchCreateRequest) -> i64 {
        self.send_request(RequestUnion::CreateRequest(request));
        let created = self.next().await;
        assert!(created.created && !created.canceled, "{created:?}");
        created.watch_id
    }

    pub(super) async fn create_rejected(&mut self, request: WatchCreateRequest) -> String {
        self.send_request(RequestUnion::CreateRequest(request));
        let created = self.next().await;
        assert!(
            created.created && created.canceled && created.watch_id == -1,
            "{created:?}"
        );
        created.cancel_reason
    }

    pub(super) async fn cancel(&mut self, watch_id: i64) {
        self.send_request(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
        let canceled = self.next().await;
        assert!(canceled.canceled && canceled.watch_id == watch_id, "{canceled:?}");
    }

    /// Requests progress, and checks that no event precedes the notification. Returns its revision.
    pub(super) async fn expect_progress(&mut self) -> i64 {
        self.send_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let progress = self.next().await;
        assert_eq!(
            (progress.watch_id, progress.events.len()),
            (-1, 0),
            "{progress:?}"
        );
        revision(&progress)
    }

    /// Waits for the error that ends the stream.
    pub(super) async fn expect_error(&mut self) -> (Code, String) {
        let last = self.stream.next().await.expect("the stream has a final item");
        assert!(self.stream.next().await.is_none());
        error_of(last)
    }
}

pub(super) fn revision(response: &WatchResponse) -> i64 {
    response.header.unwrap().revision
}

pub(super) fn format_event(event: &Event) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let kv = event.kv.as_ref().unwrap();
    let kind = match event.r#type() {
        EventType::Put => "+",
        EventType::Delete => "-",
    };
    let before = event
        .prev_kv
        .as_ref()
        .map(|kv| format!(" was {}", text(&kv.value)));
    format!(
        "{kind}{}={}@{}{}",
        text(&kv.key),
        text(&kv.value),
        kv.mod_revision,
        before.unwrap_or_default()
    )
}

/// The watch id, the header revision and the formatted events.
pub(super) fn summarize(response: &WatchResponse) -> (i64, i64, Vec<String>) {
    assert!(
        !response.created && !response.canceled && !response.fragment,
        "{response:?}"
    );
    let events = response.events.iter().map(format_event).collect();
    (response.watch_id, revision(response), events)
}

/// An expected value of [`summarize`].
pub(super) fn events(id: i64, revision: i64, events: &[&str]) -> (i64, i64, Vec<String>) {
    (
        id,
        revision,
        events.iter().map(|event| (*event).to_owned()).collect(),
    )
}

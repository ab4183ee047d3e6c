//! The `Watch` service.
//!
//! As in etcd, a watch receives the events of its keys from its start revision on, in order and each once.
//! All events of a revision are in one response, unless the client allows fragments. A watch on a past
//! revision continues with live events without a gap. A watch on a compacted revision is cancelled with the
//! compaction revision. Unlike in etcd, the numbers of watches and streams and the size of their keys are
//! bounded. A client that does not read costs one bounded queue: watches have no queues of their own, and
//! catch up from the history instead.
//!
//! - `dispatcher` looks up the streams of each change in `index`, and queues the change in their `inbox`.
//! - `stream` serves one client's stream, and `watches` holds its watches.
//! - `catch_up` reads the history, and `progress` decides when to send progress notifications.
//! - `response_queue` builds the responses (`events`, `fragments`).
//! - `notifier` notifies lock and election waiters of changes.

mod catch_up;
mod dispatcher;
mod events;
mod fragments;
mod inbox;
mod index;
mod interval_tree;
mod keys;
mod notifier;
mod progress;
mod response_queue;
mod stream;
mod watches;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream as streams};
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::watch_server;
use quorate_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_kv::KvRequirement;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::auth::{AuthGuard, Credentials};
use crate::error;
use crate::gate::CutOffGate;
use crate::limits::WATCH_PROGRESS_EVERY;
use crate::proxy::OLDEST_START_HEADER;
use crate::replica_api::ReplicaApi;
use crate::require_leader;
use crate::standby::Contender;
use dispatcher::{Dispatcher, LimitReached, Limits};
use notifier::KeyNotifier;
use stream::{StreamContext, WatchStream};

pub(crate) struct Watch<R> {
    replica: R,
    guard: AuthGuard,
    dispatcher: Arc<Dispatcher>,
    shutdown: CancellationToken,
    progress_every: Duration,
}

impl<R: ReplicaApi> Watch<R> {
    /// All streams end when `shutdown` is cancelled.
    pub(crate) fn new(replica: R, guard: AuthGuard, shutdown: CancellationToken) -> Self {
        Self {
            replica,
            guard,
            dispatcher: Dispatcher::new(Limits::default()),
            shutdown,
            progress_every: WATCH_PROGRESS_EVERY,
        }
    }

    /// Sets the interval of progress notifications. As in etcd, it is at least 100 ms.
    pub(crate) fn with_progress_every(mut self, interval: Duration) -> Self {
        // Cap the interval at a year, so that adding it to an instant cannot overflow.
        self.progress_every = interval.clamp(Duration::from_millis(100), Duration::from_secs(365 * 86_400));
        self
    }

    /// The task that dispatches changes to the streams until shutdown.
    pub(crate) fn background_task(&self) -> impl Future<Output = ()> + Send + use<R> {
        let (replica, shutdown) = (self.replica.clone(), self.shutdown.clone());
        let dispatcher = Arc::clone(&self.dispatcher);
        async move {
            tokio::select! {
                () = dispatcher.dispatch(replica) => {}
                () = shutdown.cancelled() => {}
            }
        }
    }

    /// Returns a function that counts the open watches, for metrics.
    pub(crate) fn counter(&self) -> Box<dyn Fn() -> usize + Send + Sync> {
        let dispatcher = Arc::clone(&self.dispatcher);
        Box::new(move || dispatcher.watch_count())
    }

    /// Opens a subscription to key changes for another service.
    pub(crate) fn key_notifier(&self) -> Result<KeyNotifier, LimitReached> {
        KeyNotifier::open(&self.dispatcher)
    }

    /// Opens a stream with one watch for another service, on behalf of the caller in `metadata`.
    pub(crate) fn open_single(
        &self,
        request: WatchCreateRequest,
        metadata: &MetadataMap,
    ) -> Result<impl Stream<Item = Result<WatchResponse, Status>> + Send + use<R>, Status> {
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        };
        let requests = streams::iter([Ok(request)]);
        let credentials = Credentials::of(metadata);
        let stream = self.open(requests, credentials, require_leader::is_required(metadata))?;
        Ok(responses(stream))
    }

    fn open<S>(
        &self,
        requests: S,
        credentials: Credentials,
        requires_leader: bool,
    ) -> Result<WatchStream<R, S>, Status>
    where
        S: Stream<Item = Result<WatchRequest, Status>> + Send + Unpin,
    {
        // Subscribe before reading the state, so that no revocation is missed.
        let auth_changes = self.replica.auth_changes();
        // Fail unless the replica is part of a cluster and has not stopped.
        let image = self.replica.local_image()?;
        let mut subscription = self.dispatcher.subscription_without_slot();
        if self.guard.remaining_rights(&image, &credentials)(&KvRequirement::Authenticated) {
            subscription.take_slot()?;
        }
        let context = StreamContext {
            replica: self.replica.clone(),
            guard: self.guard.clone(),
            credentials,
            auth_changes: auth_changes.map_err(error::unavailable)?,
            subscription,
            // A child token, so that thousands of streams do not contend for one lock.
            shutdown: self.shutdown.child_token(),
            leader_lost: requires_leader.then(|| self.replica.leader_lost()),
            progress_every: self.progress_every,
        };
        Ok(WatchStream::new(context, requests))
    }
}

#[tonic::async_trait]
impl<R: ReplicaApi> watch_server::Watch for Watch<R> {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let requires_leader = require_leader::is_required(request.metadata());
        let credentials = Credentials::of(request.metadata());
        let (gate, contender) = (CutOffGate::of(&request), Contender::of(&request));
        let reports_oldest_start = request.metadata().contains_key(OLDEST_START_HEADER);
        let opened = self.open(request.into_inner(), credentials, requires_leader);
        let status = match opened {
            Ok(stream) => {
                let stream = stream.with_gate(&gate).with_contender(contender);
                let stream = stream.reporting_oldest_start(reports_oldest_start);
                return Ok(Response::new(Box::pin(responses(stream))));
            }
            Err(status) => status,
        };
        Err(gate.watch_error(status).await)
    }
}

fn responses<R, S>(stream: WatchStream<R, S>) -> impl Stream<Item = Result<WatchResponse, Status>> + Send
where
    R: ReplicaApi,
    S: Stream<Item = Result<WatchRequest, Status>> + Send + Unpin,
{
    streams::unfold(stream, |mut stream| async move {
        let response = stream.next().await?;
        Some((response, stream))
    })
}

#[cfg(test)]
mod auth_tests;
#[cfg(test)]
mod cut_off_tests;
#[cfg(test)]
mod resume_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

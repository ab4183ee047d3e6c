//! Serves a watch stream, and resumes its watches when the proxy switches to another replica.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use http::HeaderValue;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchRequest, WatchResponse};
use quorate_etcd::proxy::OLDEST_START_HEADER;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::{Code, Status};

use crate::caller::Caller;
use crate::client::Client;
use crate::client_stream::ClientStream;
use crate::grpc::{self, Messages};
use crate::limits::idle_interval;
use crate::replica_stream::{ReplicaStream, StreamEnd};
use crate::watches::{WatchAction, WatchTracker};

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
const INVALID_TOKEN: &str = "invalid auth token";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Serves the stream in a task, and returns its responses. After `UNAVAILABLE` a client resumes its watches, so it
/// first learns how far they are.
pub(crate) fn spawn(client: Arc<Client>, mut caller: Caller, requests: Messages) -> Messages {
    caller.set_header(OLDEST_START_HEADER, HeaderValue::from_static("true"));
    // The task holds the lock until it ends.
    let watches = Arc::new(Mutex::new(WatchTracker::default()));
    let served = Arc::clone(&watches);
    let responses = ClientStream::spawn(client, caller, |downstream| {
        async move { serve(downstream, requests, &mut *served.lock().await).await }.boxed()
    });
    let with_progress = move |response: Result<_, Status>| {
        let mut responses = Vec::new();
        if response
            .as_ref()
            .is_err_and(|status| status.code() == Code::Unavailable)
            && let Ok(watches) = watches.try_lock()
        {
            responses.extend(
                watches
                    .withheld_progress()
                    .map(|progress| Ok(grpc::encode(&progress))),
            );
        }
        stream::iter(responses.into_iter().chain([response]))
    };
    responses.flat_map(with_progress).boxed()
}

async fn serve(
    downstream: ClientStream,
    mut requests: Messages,
    watches: &mut WatchTracker,
) -> Result<(), Status> {
    let mut ticks = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // As in etcd, watches go on after the client has closed its side.
    let mut is_half_closed = false;
    let newest_token = || downstream.caller.renewed_token.as_ref().map(|token| token.get());
    loop {
        let connection = downstream.client.upstream.connection().await;
        let opened_with = newest_token();
        let mut stream = ReplicaStream::open(connection.clone(), WATCH, downstream.caller.headers());
        watches.resume();
        let ended = loop {
            for request in watches.requests_to_send.drain(..) {
                stream.send(&WatchRequest {
                    request_union: Some(request),
                });
            }
            tokio::select! {
                response = stream.next() => {
                    let response: WatchResponse = match response {
                        Ok(response) => grpc::decode(&response)?,
                        Err(ended) => break ended,
                    };
                    // A replica checks each new watch against the token that its stream was opened with.
                    let is_outdated = response.cancel_reason.contains(INVALID_TOKEN) && newest_token() != opened_with;
                    let action = if is_outdated { WatchAction::Reopen } else { watches.on_response(response)? };
                    match action {
                        WatchAction::Deliver(responses) => {
                            for response in responses {
                                downstream.send(grpc::encode(&response)).await?;
                            }
                        }
                        // Reopen without delay, as after a replica switch.
                        WatchAction::Reopen => break StreamEnd::ReplicaSwitched,
                    }
                }
                request = requests.next(), if !is_half_closed && watches.accepts_request() => match request {
                    Some(request) => {
                        if let Some(request) = grpc::decode::<WatchRequest>(&request?)?.request_union {
                            record_watched_keys(&downstream, &request);
                            watches.on_request(request);
                        }
                    }
                    None => is_half_closed = true,
                },
                _ = ticks.tick() => {
                    watches.ask_for_progress();
                    let clients = downstream.client.shared.metrics.connections.get();
                    ticks.reset_after(idle_interval(PROGRESS_INTERVAL, clients));
                }
            }
        };
        drop(stream);
        ended.wait_before_reopening(&connection).await?;
        downstream.count_resumption();
    }
}

fn record_watched_keys(ClientStream { client, caller, .. }: &ClientStream, request: &RequestUnion) {
    if let (Some(fence), RequestUnion::CreateRequest(watch)) = (&client.shared.fence, request) {
        fence
            .standby_for
            .on_watch(&watch.key, &watch.range_end, caller, &client.activity);
    }
}

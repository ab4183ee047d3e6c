//! Serves a watch stream, and resumes its watches when the proxy switches to another replica.

use std::time::Duration;

use futures_util::StreamExt;
use quorate_api::etcdserverpb::WatchRequest;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::Status;

use crate::client_stream::ClientStream;
use crate::grpc::{self, Messages};
use crate::limits::idle_interval;
use crate::replica_stream::{ReplicaStream, StreamEnd};
use crate::watches::{WatchAction, WatchTracker};

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn serve(downstream: ClientStream, mut requests: Messages) -> Result<(), Status> {
    let mut watches = WatchTracker::default();
    let mut ticks = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // As in etcd, watches go on after the client has closed its side.
    let mut is_half_closed = false;
    loop {
        let connection = downstream.client.upstream.connection().await;
        let mut stream = ReplicaStream::open(connection.clone(), WATCH, downstream.caller.headers());
        watches.resume();
        let ended = loop {
            for request in watches.requests_to_send.drain(..) {
                stream.send(&WatchRequest {
                    request_union: Some(request),
                });
            }
            tokio::select! {
                response = stream.next() => match response {
                    Ok(response) => match watches.on_response(grpc::decode(&response)?)? {
                        WatchAction::Deliver(responses) => {
                            for response in responses {
                                downstream.send(grpc::encode(&response)).await?;
                            }
                        }
                        // Reopen without delay, as after a replica switch.
                        WatchAction::Reopen => break StreamEnd::ReplicaSwitched,
                    },
                    Err(ended) => break ended,
                },
                request = requests.next(), if !is_half_closed && watches.accepts_request() => match request {
                    Some(request) => {
                        if let Some(request) = grpc::decode::<WatchRequest>(&request?)?.request_union {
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

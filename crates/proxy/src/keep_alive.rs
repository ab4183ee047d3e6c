//! Serves a client's keepalive stream, and continues it on another replica when the proxy switches.
//!
//! A replica ties each lease to the connection that renews it, and expires it early if that connection
//! closes. So before a switch, the proxy asks the old replica to detach the leases. The proxy also renews
//! them on the new replica at once, because the client's next renewal can be a third of the TTL away.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use http::HeaderMap;
use quorate_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use quorate_etcd::limits::KEEPALIVES_IN_FLIGHT_MAX;
use quorate_etcd::proxy::{END_MARKER_HEADER, FEATURES_PATH, Features};
use quorate_host::entropy;
use tokio::time::sleep;
use tonic::Status;

use crate::call::CallKind;
use crate::caller::Caller;
use crate::client::Client;
use crate::client_stream::ClientStream;
use crate::grpc::{self, LEASE_KEEP_ALIVE, Messages};
use crate::leases::LeaseMap;
use crate::replica_stream::{ReplicaStream, StreamEnd};
use crate::upstream::ReplicaConnection;

/// How long to keep the connection open after its keepalive stream closes. If the connection closed within
/// two seconds of the stream, the replica would still expire the stream's leases early.
const LINGER: Duration = Duration::from_millis(2_500);

struct Renewal {
    lease: i64,
    is_from_client: bool,
}

pub(crate) async fn serve(downstream: ClientStream, mut requests: Messages) -> Result<(), Status> {
    let ClientStream { client, caller, .. } = &downstream;
    let _prompt = client.activity.on_keepalive_stream(caller.user_agent());
    learn_lease_policy(client);
    // Responses come in the order of the requests.
    let mut in_flight: VecDeque<Renewal> = VecDeque::new();
    // Only the client's renewals update `renewed_leases`, so switches cannot keep an abandoned lease alive.
    let mut renewed_leases = LeaseMap::<()>::default();
    let mut is_half_closed = false;
    loop {
        let connection = client.upstream.connection().await;
        let mut keep_alives = KeepAliveStream::open(&downstream, connection.clone());
        let stream = keep_alives.stream.as_mut().expect("it was just opened");
        in_flight.retain(|renewal| renewal.is_from_client);
        in_flight.extend(renewed_leases.live().map(|(lease, ())| Renewal {
            lease,
            is_from_client: false,
        }));
        for renewal in &in_flight {
            stream.send(&LeaseKeepAliveRequest { id: renewal.lease });
        }
        let ended = loop {
            if is_half_closed && in_flight.is_empty() {
                return Ok(());
            }
            tokio::select! {
                response = stream.next() => {
                    let response = match response {
                        Ok(response) => response,
                        Err(ended) => break ended,
                    };
                    if in_flight.pop_front().is_some_and(|renewal| renewal.is_from_client) {
                        let mut response: LeaseKeepAliveResponse = grpc::decode(&response)?;
                        if let Some(fence) = &client.shared.fence {
                            fence.on_keepalive_response(&mut response, caller);
                        }
                        let LeaseKeepAliveResponse { id, ttl, .. } = response;
                        renewed_leases.set(id, ttl, ());
                        // The proxy revokes the child process's leases when that process exits.
                        if let Some(leases) = &client.shared.child_leases {
                            leases.on_renewed(id, ttl, caller, &client.upstream.disconnect);
                        }
                        downstream.send(grpc::encode(&response)).await?;
                    }
                }
                request = requests.next(), if !is_half_closed && in_flight.len() < KEEPALIVES_IN_FLIGHT_MAX => {
                    is_half_closed = request.is_none();
                    if let Some(request) = request {
                        let request: LeaseKeepAliveRequest = grpc::decode(&request?)?;
                        if let Some(fence) = &client.shared.fence {
                            fence.on_keepalive_request(request.id, &client.activity);
                        }
                        in_flight.push_back(Renewal { lease: request.id, is_from_client: true });
                        stream.send(&request);
                    }
                }
            }
        };
        match ended {
            StreamEnd::ReplicaSwitched => keep_alives.has_switched = true,
            // A replica that ends a stream detaches its leases from the connection.
            StreamEnd::Unavailable | StreamEnd::Failed(_) => keep_alives.stream = None,
        }
        drop(keep_alives);
        ended.wait_before_reopening(&connection).await?;
        downstream.count_resumption();
    }
}

/// Asks once per client whether the replicas must learn of its silence. The policy ignores fenced leases.
fn learn_lease_policy(client: &Client) {
    if client.shared.fence.is_some() || client.activity.renews_leases.swap(true, Ordering::Relaxed) {
        return;
    }
    let (upstream, activity) = (Arc::clone(&client.shared.upstream), Arc::clone(&client.activity));
    tokio::spawn(async move {
        let caller = Caller::new(HeaderMap::new());
        match upstream
            .unary::<Features>(&caller, CallKind::Read, FEATURES_PATH, &())
            .await
        {
            Ok(features) => activity
                .is_under_lease_policy
                .store(features.has_lease_policy, Ordering::Relaxed),
            // The client's next stream asks again.
            Err(_) => activity.renews_leases.store(false, Ordering::Relaxed),
        }
    });
}

/// A keepalive stream to a replica. When dropped, it keeps its connection open until no lease is tied to it.
struct KeepAliveStream {
    client: Arc<Client>,
    stream: Option<ReplicaStream>,
    /// A random lease id. Renewing it asks the replica to detach this stream's leases and end the stream.
    end_marker: i64,
    has_switched: bool,
}

impl KeepAliveStream {
    fn open(downstream: &ClientStream, connection: ReplicaConnection) -> Self {
        let end_marker = entropy::random_u64().cast_signed();
        let mut headers = downstream.caller.headers();
        headers.insert(END_MARKER_HEADER, end_marker.into());
        Self {
            client: Arc::clone(&downstream.client),
            stream: Some(ReplicaStream::open(connection, LEASE_KEEP_ALIVE, headers)),
            end_marker,
            has_switched: false,
        }
    }
}

impl Drop for KeepAliveStream {
    fn drop(&mut self) {
        let Some(mut stream) = self.stream.take() else {
            return;
        };
        let shared = &self.client.shared;
        // Do not detach the leases if the client closed the stream: the client may be about to exit, and the
        // replica must then see the connection break.
        let detach_marker = (self.has_switched || shared.stopping.is_cancelled()).then_some(self.end_marker);
        let linger = async move {
            if let Some(id) = detach_marker {
                stream.send(&LeaseKeepAliveRequest { id });
                stream.half_close();
                // The replica confirms the detach by ending the stream with an error, and `drain` then
                // returns true.
                if stream.drain().await {
                    return;
                }
            }
            let _open = stream.connection.clone();
            drop(stream);
            sleep(LINGER).await;
        };
        let disconnect = self.client.upstream.disconnect.clone();
        shared.tasks.spawn(async move {
            tokio::select! {
                () = linger => {}
                () = disconnect.triggered() => {}
            }
        });
    }
}

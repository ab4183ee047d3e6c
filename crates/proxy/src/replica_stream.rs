//! A bidirectional gRPC stream to a replica.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http::HeaderMap;
use prost::Message;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

use crate::grpc::{self, LEASE_KEEP_ALIVE, Messages};
use crate::upstream::ReplicaConnection;

const REOPEN_DELAY: Duration = Duration::from_millis(100);
/// A renewal needs no more than a probe does, so it is late after this time if the probes pass meanwhile.
const RENEWAL_LATE_AFTER: Duration = Duration::from_millis(600);

pub(crate) struct ReplicaStream {
    pub(crate) connection: ReplicaConnection,
    /// Unbounded, so that sending never blocks reading. Each caller limits its own requests in flight.
    requests: Option<UnboundedSender<Bytes>>,
    responses: Messages,
    is_keep_alive: bool,
    renewals_in_flight: usize,
    /// Since when the next response to a renewal has been due.
    waiting_since: Instant,
}

/// Why a stream delivers nothing more.
pub(crate) enum StreamEnd {
    /// The proxy has switched to another replica. The stream is still open.
    ReplicaSwitched,
    /// The replica cannot serve the stream now.
    Unavailable,
    /// An error to forward to the client.
    Failed(Status),
}

impl ReplicaStream {
    pub(crate) fn open(connection: ReplicaConnection, path: &str, headers: HeaderMap) -> Self {
        let (requests, mut queued) = unbounded_channel();
        let body = grpc::request_body(stream::poll_fn(move |context| queued.poll_recv(context)));
        let responses = connection
            .http2
            .call(path, headers, body)
            .map(|response| match response {
                Ok(response) => grpc::responses(response),
                Err(status) => stream::iter([Err(status)]).boxed(),
            });
        Self {
            connection,
            requests: Some(requests),
            responses: responses.flatten_stream().boxed(),
            is_keep_alive: path == LEASE_KEEP_ALIVE,
            renewals_in_flight: 0,
            waiting_since: Instant::now(),
        }
    }

    /// Queues a request. If the stream has ended, the request is dropped and [`Self::next`] reports the end.
    pub(crate) fn send(&mut self, request: &impl Message) {
        if self.renewals_in_flight == 0 {
            self.waiting_since = Instant::now();
        }
        self.renewals_in_flight += usize::from(self.is_keep_alive);
        if let Some(requests) = &self.requests {
            let _ = requests.send(grpc::encode(request));
        }
    }

    pub(crate) fn half_close(&mut self) {
        self.requests = None;
    }

    /// Waits for the next response. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Bytes, StreamEnd> {
        let connection = &self.connection;
        let response = tokio::select! {
            biased;
            () = connection.wait_for_switch() => return Err(StreamEnd::ReplicaSwitched),
            // The lease policy needs each client's renewals on its own connection.
            () = connection.wait_for_own_connection(), if self.is_keep_alive => {
                return Err(StreamEnd::ReplicaSwitched);
            }
            response = self.responses.next() => response,
            never = report_late_renewal(connection, &mut self.waiting_since), if self.renewals_in_flight > 0 => {
                match never {}
            }
        };
        if self.renewals_in_flight > 0 {
            self.renewals_in_flight -= 1;
            self.waiting_since = Instant::now();
        }
        match response {
            Some(Ok(response)) => Ok(response),
            Some(Err(status)) if status.code() != Code::Unavailable => Err(StreamEnd::Failed(status)),
            Some(Err(_)) | None => Err(StreamEnd::Unavailable),
        }
    }

    /// Discards responses until the stream ends. Returns whether it ended with an error.
    pub(crate) async fn drain(&mut self) -> bool {
        while let Some(response) = self.responses.next().await {
            if response.is_err() {
                return true;
            }
        }
        false
    }
}

async fn report_late_renewal(connection: &ReplicaConnection, since: &mut Instant) -> Infallible {
    loop {
        sleep_until(*since + RENEWAL_LATE_AFTER).await;
        // Allow for congestion, and for a response that arrived while the proxy was paused.
        sleep(Duration::from_millis(20) + connection.http2.activity.round_trip_max() * 4).await;
        let now = Instant::now();
        connection.replicas.update(|selector| {
            if !selector.has_failed_since(*since) {
                selector.on_fault(&connection.target, "late_renewal", None, now);
            }
        });
        *since = now;
    }
}

impl StreamEnd {
    /// Returns when it is time to open the stream again, or fails with an error to forward to the client.
    pub(crate) async fn wait_before_reopening(self, connection: &ReplicaConnection) -> Result<(), Status> {
        match self {
            Self::ReplicaSwitched => {}
            Self::Unavailable => connection.sleep_unless_switched(REOPEN_DELAY).await,
            Self::Failed(status) => return Err(status),
        }
        Ok(())
    }
}

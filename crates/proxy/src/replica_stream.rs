//! A bidirectional gRPC stream to a replica.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http::HeaderMap;
use prost::Message;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::{Code, Status};

use crate::grpc::{self, Messages};
use crate::upstream::ReplicaConnection;

const REOPEN_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct ReplicaStream {
    pub(crate) connection: ReplicaConnection,
    /// Unbounded, so that sending never blocks reading. Each caller limits its own requests in flight.
    requests: Option<UnboundedSender<Bytes>>,
    responses: Messages,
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
        }
    }

    /// Queues a request. If the stream has ended, the request is dropped and [`Self::next`] reports the end.
    pub(crate) fn send(&self, request: &impl Message) {
        if let Some(requests) = &self.requests {
            let _ = requests.send(grpc::encode(request));
        }
    }

    pub(crate) fn half_close(&mut self) {
        self.requests = None;
    }

    /// Waits for the next response. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Bytes, StreamEnd> {
        tokio::select! {
            response = self.responses.next() => match response {
                Some(Ok(response)) => Ok(response),
                Some(Err(status)) if status.code() != Code::Unavailable => Err(StreamEnd::Failed(status)),
                Some(Err(_)) | None => Err(StreamEnd::Unavailable),
            },
            () = self.connection.wait_for_switch() => Err(StreamEnd::ReplicaSwitched),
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

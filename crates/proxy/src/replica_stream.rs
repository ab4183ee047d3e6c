//! A bidirectional gRPC stream to a replica.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http::HeaderMap;
use prost::Message;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::{Code, Status};

use crate::grpc::{self, Messages};
use crate::upstream::Link;

const REOPEN_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct ReplicaStream {
    /// The connection to the replica that the proxy used when this stream was opened.
    pub(crate) link: Link,
    /// Unbounded, so that sending never blocks reading. Each caller limits its own requests in flight.
    requests: Option<UnboundedSender<Bytes>>,
    responses: Messages,
}

/// Why a stream delivers nothing more.
pub(crate) enum Ended {
    /// The proxy has switched to another replica. The stream is still open.
    Replaced,
    /// The replica cannot serve the stream now.
    Unavailable,
    /// The client must get this error.
    Failed(Status),
}

impl ReplicaStream {
    pub(crate) fn open(link: Link, path: &str, headers: HeaderMap) -> Self {
        let (requests, mut queued) = unbounded_channel();
        let body = grpc::request_body(stream::poll_fn(move |context| queued.poll_recv(context)));
        let responses = link
            .connection
            .call(path, headers, body)
            .map(|response| match response {
                Ok(response) => grpc::responses(response),
                Err(status) => stream::iter([Err(status)]).boxed(),
            });
        Self {
            link,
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
    pub(crate) async fn next(&mut self) -> Result<Bytes, Ended> {
        tokio::select! {
            response = self.responses.next() => match response {
                Some(Ok(response)) => Ok(response),
                Some(Err(status)) if status.code() != Code::Unavailable => Err(Ended::Failed(status)),
                Some(Err(_)) | None => Err(Ended::Unavailable),
            },
            () = self.link.replaced() => Err(Ended::Replaced),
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

impl Ended {
    /// Returns when it is time to open the stream again, or fails with the client's error.
    pub(crate) async fn before_reopening(self, link: &Link) -> Result<(), Status> {
        match self {
            Self::Replaced => {}
            Self::Unavailable => link.pause(REOPEN_DELAY).await,
            Self::Failed(status) => return Err(status),
        }
        Ok(())
    }
}

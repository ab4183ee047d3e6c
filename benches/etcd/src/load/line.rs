//! Connections for calls with one answer.
//!
//! Promises: any number of clients share one, each with one call under way; an answer counts when its status is "ok". It speaks HTTP/2 by the
//! crate that tonic uses, and leaves out tonic's layers: they would take processor time from the servers, which share the machine.
//! Left out on purpose: dialling again, and anything but the status of a failed call.

use std::future::poll_fn;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Method, Request};
use prost::Message;
use quorate_bench::BenchError;
use quorate_host::{Network, Tcp};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

const CONNECT_PATIENCE: Duration = Duration::from_secs(2);
/// Of gRPC's frame: whether it is compressed, and a length of four bytes.
const PREFIX_BYTES: usize = 5;

/// See the module.
#[derive(Clone)]
pub(super) struct Line {
    requests: SendRequest<Bytes>,
    head: Request<()>,
}

impl Line {
    /// Dials a member for calls of one method. The connection is a task of `carriers`, and ends with its last clone.
    pub(super) async fn open(
        address: &str,
        method: &str,
        carriers: &mut JoinSet<()>,
    ) -> Result<Self, BenchError> {
        let refused = |why: &dyn std::fmt::Display| BenchError::Etcd(format!("{address}: {why}"));
        let dialled = timeout(CONNECT_PATIENCE, async {
            // Over this stream, small calls of one moment leave in one write, as those of Go's gRPC do; over a plain one each would by itself.
            let stream = Tcp.dial(address).await.map_err(|error| refused(&error))?;
            let shaken = Builder::new().handshake(stream).await;
            shaken.map_err(|error| refused(&error))
        });
        let (requests, connection) = dialled.await.map_err(|_| refused(&"does not answer"))??;
        // Why it ended is what its calls fail with.
        carriers.spawn(async move { drop(connection.await) });
        let head = Request::builder()
            .method(Method::POST)
            .uri(format!("http://{address}{method}"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"))
            .body(())
            .map_err(|error| refused(&error))?;
        Ok(Self { requests, head })
    }

    /// One call.
    pub(super) async fn call<A: Message + Default>(&mut self, request: &impl Message) -> Result<A, Status> {
        poll_fn(|context| self.requests.poll_ready(context))
            .await
            .map_err(broken)?;
        let (answer, mut body) = self
            .requests
            .send_request(self.head.clone(), false)
            .map_err(broken)?;
        body.send_data(frame(request)?, true).map_err(broken)?;
        let (head, mut body) = answer.await.map_err(broken)?.into_parts();
        let mut frame = Bytes::new();
        while let Some(part) = body.data().await {
            let part = part.map_err(broken)?;
            body.flow_control().release_capacity(part.len()).map_err(broken)?;
            frame = if frame.is_empty() {
                part
            } else {
                [frame, part].concat().into()
            };
        }
        let trailers = body.trailers().await.map_err(broken)?;
        // A call that fails at once has its status in the head.
        let status = Status::from_header_map(trailers.as_ref().unwrap_or(&head.headers));
        match status {
            Some(status) if status.code() == tonic::Code::Ok => {}
            Some(status) => return Err(status),
            None => return Err(Status::unknown("the answer has no status")),
        }
        let message = frame.get(PREFIX_BYTES..).unwrap_or_default();
        A::decode(message).map_err(|error| Status::internal(error.to_string()))
    }
}

fn frame(message: &impl Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    let encoded = message.encode(&mut frame);
    encoded.map_err(|error| Status::internal(error.to_string()))?;
    Ok(frame.freeze())
}

fn broken(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}

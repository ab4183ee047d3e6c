//! A minimal gRPC connection for unary calls.
//!
//! Any number of clients can share a connection, each with one call in flight. A call succeeds if its status
//! is OK. This uses the `h2` crate directly, because tonic's layers would take processor time from the
//! servers on the same machine. It does not reconnect, and reports only the status of a failed call.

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

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of a gRPC message prefix: a compression flag and a four-byte length.
const PREFIX_BYTES: usize = 5;

/// An HTTP/2 connection for calls of one method. Clones share it.
#[derive(Clone)]
pub(super) struct Connection {
    request_sender: SendRequest<Bytes>,
    head: Request<()>,
}

impl Connection {
    /// Connects to a member. The connection runs as a task in `connection_tasks`, and closes when its last
    /// clone is dropped.
    pub(super) async fn open(
        address: &str,
        method: &str,
        connection_tasks: &mut JoinSet<()>,
    ) -> Result<Self, BenchError> {
        let connect_error = |why: &dyn std::fmt::Display| BenchError::Etcd(format!("{address}: {why}"));
        let dialled = timeout(CONNECT_TIMEOUT, async {
            // This stream coalesces concurrent small requests into one write, as Go's gRPC does. A plain
            // socket would write each separately.
            let stream = Tcp.dial(address).await.map_err(|error| connect_error(&error))?;
            let handshake = Builder::new().handshake(stream).await;
            handshake.map_err(|error| connect_error(&error))
        });
        let (request_sender, connection) =
            dialled.await.map_err(|_| connect_error(&"does not respond"))??;
        // The connection's error is dropped here, because its calls fail with the same error.
        connection_tasks.spawn(async move { drop(connection.await) });
        let head = Request::builder()
            .method(Method::POST)
            .uri(format!("http://{address}{method}"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"))
            .body(())
            .map_err(|error| connect_error(&error))?;
        Ok(Self { request_sender, head })
    }

    pub(super) async fn call<Response: Message + Default>(
        &mut self,
        request: &impl Message,
    ) -> Result<Response, Status> {
        poll_fn(|context| self.request_sender.poll_ready(context))
            .await
            .map_err(unavailable)?;
        let (response, mut body) = self
            .request_sender
            .send_request(self.head.clone(), false)
            .map_err(unavailable)?;
        body.send_data(frame(request)?, true).map_err(unavailable)?;
        let (head, mut body) = response.await.map_err(unavailable)?.into_parts();
        let mut frame = Bytes::new();
        while let Some(chunk) = body.data().await {
            let chunk = chunk.map_err(unavailable)?;
            body.flow_control()
                .release_capacity(chunk.len())
                .map_err(unavailable)?;
            frame = if frame.is_empty() {
                chunk
            } else {
                [frame, chunk].concat().into()
            };
        }
        let trailers = body.trailers().await.map_err(unavailable)?;
        // A call that fails immediately has its status in the headers instead of the trailers.
        let status = Status::from_header_map(trailers.as_ref().unwrap_or(&head.headers));
        match status {
            Some(status) if status.code() == tonic::Code::Ok => {}
            Some(status) => return Err(status),
            None => return Err(Status::unknown("the response has no status")),
        }
        let message = frame.get(PREFIX_BYTES..).unwrap_or_default();
        Response::decode(message).map_err(|error| Status::internal(error.to_string()))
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

fn unavailable(error: h2::Error) -> Status {
    Status::unavailable(error.to_string())
}

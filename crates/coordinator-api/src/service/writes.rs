//! The `Writes` service: many writes in flight on one stream.
//!
//! Writes are proposed in arrival order. Those that arrive together do not wait for each other, so they share
//! an fsync, and each gets its response once it is applied. With [`WRITES_IN_FLIGHT_MAX`] in flight,
//! the server stops reading the stream, and HTTP/2 flow control blocks the client.
//!
//! A write that is malformed, is rejected or has an unknown outcome fails without affecting the others. If
//! this replica is not the leader, the stream ends with a redirect, and the client must resend all writes
//! that have no response. `grpc-timeout` applies to the stream; each write has a timeout of ten seconds.

use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use prost::Message;
use quorate_api::{encode_status, v1};
use quorate_host::request::{Fact, note};
use quorate_replica::Unavailable;
use quorate_server::WorkersOnly;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::Malformed;
use crate::convert::write::{StreamedWrite, parse_streamed};
use crate::limits::WRITES_IN_FLIGHT_MAX;
use crate::status;

/// How long a write waits while there is no leader.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Writes(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::writes_server::Writes for Writes {
    type WriteStream = ResponseStream<v1::WriteResponse>;

    async fn write(&self, request: Request<Streaming<v1::WriteRequest>>) -> RpcResult<Self::WriteStream> {
        self.0.check_leader()?;
        let stream = WriteStream {
            context: self.0.clone(),
            workers_only: request.extensions().get().copied(),
            requests: Some(request.into_inner()),
            in_flight: FuturesUnordered::new(),
            finished: false,
        };
        let messages = stream::unfold(stream, |mut stream| async move {
            let message = stream.next().await?;
            stream.finished = message.is_err();
            Some((message, stream))
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

/// The response to a write, or the error that ends the stream.
type WriteResult = Result<v1::WriteResponse, Status>;

type WriteFuture = Pin<Box<dyn Future<Output = WriteResult> + Send>>;

struct WriteStream {
    context: ServiceContext,
    workers_only: Option<WorkersOnly>,
    /// `None` once the client has closed its side of the stream.
    requests: Option<Streaming<v1::WriteRequest>>,
    in_flight: FuturesUnordered<WriteFuture>,
    finished: bool,
}

impl WriteStream {
    async fn next(&mut self) -> Option<WriteResult> {
        while !self.finished {
            let can_read = self.requests.is_some() && self.in_flight.len() < WRITES_IN_FLIGHT_MAX;
            if !can_read && self.in_flight.is_empty() {
                return None;
            }
            tokio::select! {
                // Propose every write that has arrived before sending the first response.
                biased;
                request = read(&mut self.requests), if can_read => match request {
                    Ok(Some(request)) => self.start_write(request).await,
                    Ok(None) => self.requests = None,
                    Err(broken) => return status::decode_error(&broken).map(Err),
                },
                Some(result) = self.in_flight.next(), if !self.in_flight.is_empty() => return Some(result),
                status = self.context.wait_for_stream_end() => return Some(Err(status)),
            }
        }
        None
    }

    /// Starts a write. Its first poll queues the proposal, so polling here preserves the arrival order.
    async fn start_write(&mut self, request: v1::WriteRequest) {
        let mut write: WriteFuture = Box::pin(execute(self.context.clone(), self.workers_only, request));
        let first = poll_fn(|cx| Poll::Ready(write.as_mut().poll(cx))).await;
        self.in_flight.push(match first {
            Poll::Ready(result) => Box::pin(ready(result)),
            Poll::Pending => write,
        });
    }
}

async fn read(
    requests: &mut Option<Streaming<v1::WriteRequest>>,
) -> Result<Option<v1::WriteRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await,
        None => Ok(None),
    }
}

async fn execute(
    context: ServiceContext,
    workers_only: Option<WorkersOnly>,
    request: v1::WriteRequest,
) -> WriteResult {
    let (tag, encoded, began) = (request.tag, request.encode_to_vec(), Instant::now());
    let (result, code) = match propose(&context, workers_only, request).await {
        Ok(response) => (response, Code::Ok),
        Err(WriteError::Request(status)) => (
            v1::write_response::Answer::Error(encode_status(&status)),
            status.code(),
        ),
        Err(WriteError::Stream(status)) => return Err(status),
    };
    note(Fact::StreamedWrite(&encoded, began.elapsed(), code));
    Ok(v1::WriteResponse {
        tag,
        answer: Some(result),
    })
}

enum WriteError {
    /// Only this write failed.
    Request(Status),
    /// The whole stream fails, and the client must resend its writes to another replica.
    Stream(Status),
}

impl From<Malformed> for WriteError {
    fn from(malformed: Malformed) -> Self {
        Self::Request(status::malformed(malformed))
    }
}

async fn propose(
    context: &ServiceContext,
    workers_only: Option<WorkersOnly>,
    request: v1::WriteRequest,
) -> Result<v1::write_response::Answer, WriteError> {
    let StreamedWrite {
        path,
        proposal,
        to_response,
    } = parse_streamed(request.write.ok_or_else(|| Malformed::missing("write"))?)?;
    if let Some(port) = workers_only {
        port.check(path).map_err(WriteError::Request)?;
    }
    context.check_leader().map_err(WriteError::Stream)?;
    let deadline = Instant::now() + WRITE_TIMEOUT;
    match context
        .replica()
        .propose(&proposal.command, proposal.request_id, deadline)
        .await
    {
        Ok(result) => {
            let reply = result
                .outcome
                .map_err(|rejection| WriteError::Request(status::rejected(rejection)))?;
            to_response(reply).ok_or_else(|| WriteError::Request(status::sequence_reused()))
        }
        Err(
            error @ (Unavailable::OutcomeUnknown
            | Unavailable::Overloaded { .. }
            | Unavailable::TooLarge { .. }),
        ) => Err(WriteError::Request(status::unavailable(error))),
        Err(error @ (Unavailable::NotLeader { .. } | Unavailable::TimedOut | Unavailable::Stopped)) => {
            Err(WriteError::Stream(status::unavailable(error)))
        }
    }
}

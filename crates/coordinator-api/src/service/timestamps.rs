//! The `Timestamps` service: allocates timestamps that increase across the whole cluster.
//!
//! A stream responds in request order, and requests that arrive together share one ReadIndex round. While
//! there is no leader, requests wait; on a stream, each batch waits up to ten seconds. If another replica
//! leads, the stream ends with a redirect. Requests need no ids: a retry gets new timestamps, and skipping
//! the first attempt's timestamps is harmless.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream;
use quorate_api::v1;
use quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::Malformed;
use crate::limits::TIMESTAMP_BATCH_MAX;
use crate::{deadline, status};

/// How long a stream's requests are held while there is no leader.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Timestamps(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::timestamps_server::Timestamps for Timestamps {
    type AllocTimestampStreamStream = ResponseStream<v1::AllocTimestampResponse>;

    async fn alloc_timestamp(
        &self,
        request: Request<v1::AllocTimestampRequest>,
    ) -> RpcResult<v1::AllocTimestampResponse> {
        let deadline = deadline::for_call(request.metadata());
        let counts = [count(request.get_ref())?];
        let mut allocated = allocate(&self.0, &counts, deadline).await?;
        let allocated = allocated
            .pop()
            .ok_or_else(|| Status::internal("no timestamp was allocated"))?;
        Ok(Response::new(allocated))
    }

    async fn alloc_timestamp_stream(
        &self,
        request: Request<Streaming<v1::AllocTimestampRequest>>,
    ) -> RpcResult<Self::AllocTimestampStreamStream> {
        self.0.check_leader()?;
        let stream = TimestampStream {
            context: self.0.clone(),
            requests: request.into_inner(),
            responses: VecDeque::new(),
            end: None,
        };
        let messages = stream::unfold(stream, |mut stream| async move {
            let message = stream.next().await?;
            Some((message, stream))
        });
        Ok(Response::new(Box::pin(messages)))
    }
}

fn count(request: &v1::AllocTimestampRequest) -> Result<u32, Status> {
    let count = request.count;
    if !(1..=TIMESTAMPS_PER_REQUEST_MAX).contains(&count) {
        let why = format!("is {count}; it must be from 1 to {TIMESTAMPS_PER_REQUEST_MAX}");
        return Err(status::malformed(Malformed::new("count", why)));
    }
    Ok(count)
}

async fn allocate(
    context: &ServiceContext,
    counts: &[u32],
    deadline: Instant,
) -> Result<Vec<v1::AllocTimestampResponse>, Status> {
    context.check_leader()?;
    let allocated = context.replica().take_timestamps(counts, deadline).await;
    let allocated = allocated
        .map_err(status::unavailable)?
        .map_err(status::timestamp_error)?;
    let responses = allocated.into_iter().zip(counts);
    let responses = responses.map(|(first, count)| v1::AllocTimestampResponse {
        first: first.0,
        count: *count,
    });
    Ok(responses.collect())
}

struct TimestampStream {
    context: ServiceContext,
    requests: Streaming<v1::AllocTimestampRequest>,
    responses: VecDeque<v1::AllocTimestampResponse>,
    /// How the stream ends once `responses` is empty.
    end: Option<Result<(), Status>>,
}

impl TimestampStream {
    async fn next(&mut self) -> Option<Result<v1::AllocTimestampResponse, Status>> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                return Some(Ok(response));
            }
            if let Some(end) = &mut self.end {
                return std::mem::replace(end, Ok(())).err().map(Err);
            }
            let context = self.context.clone();
            let served = tokio::select! {
                served = self.serve_batch() => served,
                status = context.wait_for_stream_end() => Err(status),
            };
            if let Err(status) = served {
                self.end = Some(Err(status));
            }
        }
    }

    /// Serves the next request, batched with all others that have already arrived.
    async fn serve_batch(&mut self) -> Result<(), Status> {
        let mut counts = Vec::new();
        let mut next = Some(self.requests.message().await);
        while let Some(request) = next.take() {
            match request.map(|request| request.as_ref().map(count).transpose()) {
                Ok(Ok(Some(count))) => counts.push(count),
                Ok(Ok(None)) => self.end = Some(Ok(())),
                Ok(Err(malformed)) => self.end = Some(Err(malformed)),
                // An undecodable request ends the stream with an error. A broken stream just ends.
                Err(broken) => self.end = Some(status::decode_error(&broken).map_or(Ok(()), Err)),
            }
            if self.end.is_none() && counts.len() < TIMESTAMP_BATCH_MAX {
                next = self.requests.message().now_or_never();
            }
        }
        if !counts.is_empty() {
            let deadline = Instant::now() + BATCH_TIMEOUT;
            self.responses
                .extend(allocate(&self.context, &counts, deadline).await?);
        }
        Ok(())
    }
}

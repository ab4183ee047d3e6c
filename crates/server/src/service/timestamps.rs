//! `Timestamps`: timestamps that rise over the whole cluster.
//!
//! Promises: the answers of a stream come in the order of its requests; what arrived together shares one proof of leadership. While
//! nobody leads, requests are held, those of a stream for ten seconds each time; when another replica leads, the stream ends with the
//! redirect. Left out on purpose: numbers for requests. One that is sent again takes other timestamps, and nobody misses the first.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream;
use quorate_api::v1;
use quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Messages};
use crate::convert::Malformed;
use crate::leader::Led;
use crate::limits::TIMESTAMP_REQUESTS_TOGETHER_MAX;
use crate::{deadline, status};

/// Requests of a stream are held this long while nobody leads.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Timestamps {
    pub(super) led: Led,
    pub(super) ending: CancellationToken,
}

#[tonic::async_trait]
impl v1::timestamps_server::Timestamps for Timestamps {
    type AllocTimestampStreamStream = Messages<v1::AllocTimestampResponse>;

    async fn alloc_timestamp(
        &self,
        request: Request<v1::AllocTimestampRequest>,
    ) -> Answer<v1::AllocTimestampResponse> {
        let deadline = deadline::of(request.metadata());
        let counts = [count(request.get_ref())?];
        let mut taken = take(&self.led, &counts, deadline).await?;
        let taken = taken
            .pop()
            .ok_or_else(|| Status::internal("no timestamp was allocated"))?;
        Ok(Response::new(taken))
    }

    async fn alloc_timestamp_stream(
        &self,
        request: Request<Streaming<v1::AllocTimestampRequest>>,
    ) -> Answer<Self::AllocTimestampStreamStream> {
        self.led.here()?;
        let stream = TakeStream {
            led: self.led.clone(),
            ending: self.ending.clone(),
            requests: request.into_inner(),
            answers: VecDeque::new(),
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

async fn take(
    led: &Led,
    counts: &[u32],
    deadline: Instant,
) -> Result<Vec<v1::AllocTimestampResponse>, Status> {
    led.here()?;
    let taken = led.replica().take_timestamps(counts, deadline).await;
    let taken = taken
        .map_err(|unavailable| status::unavailable(&unavailable))?
        .map_err(|why| status::no_timestamps(&why))?;
    let answers = taken.into_iter().zip(counts);
    let answers = answers.map(|(first, count)| v1::AllocTimestampResponse {
        first: first.0,
        count: *count,
    });
    Ok(answers.collect())
}

struct TakeStream {
    led: Led,
    ending: CancellationToken,
    requests: Streaming<v1::AllocTimestampRequest>,
    /// Those that have not left yet.
    answers: VecDeque<v1::AllocTimestampResponse>,
    /// How the stream ends once they have.
    end: Option<Result<(), Status>>,
}

impl TakeStream {
    async fn next(&mut self) -> Option<Result<v1::AllocTimestampResponse, Status>> {
        loop {
            if let Some(answer) = self.answers.pop_front() {
                return Some(Ok(answer));
            }
            if let Some(end) = &mut self.end {
                return std::mem::replace(end, Ok(())).err().map(Err);
            }
            let (led, ending) = (self.led.clone(), self.ending.clone());
            let served = tokio::select! {
                served = self.serve() => served,
                _ = led.elsewhere() => Err(status::stopping(&led.leadership())),
                () = ending.cancelled() => Err(status::stopping(&led.leadership())),
            };
            if let Err(status) = served {
                self.end = Some(Err(status));
            }
        }
    }

    /// Answers the next request and all that have arrived with it.
    async fn serve(&mut self) -> Result<(), Status> {
        let mut counts = Vec::new();
        let mut next = Some(self.requests.message().await);
        while let Some(request) = next.take() {
            match request.map(|request| request.as_ref().map(count).transpose()) {
                Ok(Ok(Some(count))) => counts.push(count),
                Ok(Ok(None)) => self.end = Some(Ok(())),
                Ok(Err(malformed)) => self.end = Some(Err(malformed)),
                Err(broken) => self.end = Some(status::unreadable(&broken).map_or(Ok(()), Err)),
            }
            if self.end.is_none() && counts.len() < TIMESTAMP_REQUESTS_TOGETHER_MAX {
                next = self.requests.message().now_or_never();
            }
        }
        if !counts.is_empty() {
            let deadline = Instant::now() + PATIENCE;
            self.answers.extend(take(&self.led, &counts, deadline).await?);
        }
        Ok(())
    }
}

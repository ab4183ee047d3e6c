//! The `Timestamps` service. [`crate::range_batcher`] batches all calls of a client onto two gRPC streams.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use quorate_api::v1;
use quorate_types::Timestamp;
use quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::call::{AttemptResult, Failure, Router, Target};
use crate::core::Core;
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::range_batcher::{RangeBatcher, RangeSource};
use crate::topology::Route;
use crate::transport::Transport;

/// The `Timestamps` service. A timestamp is larger than every timestamp that any client had received before
/// it was requested, even across leader changes. Concurrent calls are batched into shared requests.
#[derive(Debug, Clone)]
pub struct Timestamps {
    handle: Handle,
    batcher: Arc<OnceLock<RangeBatcher>>,
}

impl Timestamps {
    pub(crate) fn new(handle: Handle, batcher: Arc<OnceLock<RangeBatcher>>) -> Self {
        Self { handle, batcher }
    }

    /// Allocates one timestamp.
    pub async fn one(&self) -> Result<Timestamp, Error> {
        Ok(Timestamp(self.take(1).await?.start))
    }

    /// Allocates `count` (1 to 262,144) consecutive timestamps as raw numbers; [`Timestamp`] decodes them.
    /// Fails with [`Error::Invalid`] if `count` is out of range. Fails with [`Error::Refused`] if a replica
    /// runs a version without timestamps, or if the leader's clock is implausible. Fails with
    /// [`Error::Unavailable`] if the deadline expires; retrying is safe.
    pub async fn take(&self, count: u32) -> Result<Range<u64>, Error> {
        if !(1..=TIMESTAMPS_PER_REQUEST_MAX).contains(&count) {
            let message = format!("must be from 1 to {TIMESTAMPS_PER_REQUEST_MAX}, but is {count}");
            return Err(Error::invalid("count", message));
        }
        let core = self.handle.core();
        let batcher = self
            .batcher
            .get_or_init(|| RangeBatcher::start(core, || TimestampSource::new(core)));
        batcher.take("AllocTimestamp", count.into(), &self.handle).await
    }
}

/// One timestamp stream to the leader.
struct TimestampSource {
    core: Arc<Core>,
    router: Router,
    stream: Option<Stream>,
    /// Every timestamp that this source has returned is below this.
    next_min: u64,
}

struct Stream {
    connection_id: u64,
    requests: mpsc::Sender<v1::AllocTimestampRequest>,
    responses: Streaming<v1::AllocTimestampResponse>,
}

impl TimestampSource {
    fn new(core: &Arc<Core>) -> Self {
        Self {
            core: Arc::clone(core),
            router: Router::new(&core.topology, Target::Leader)
                .safe_to_resend()
                .urgent(true),
            stream: None,
            next_min: 0,
        }
    }

    /// Accepts an allocated range, unless the cluster's timestamps have gone backwards.
    fn check_monotonic(&mut self, first: u64, count: u64) -> Result<u64, Error> {
        if first < self.next_min {
            return Err(Error::protocol(format!(
                "the cluster returned timestamp {first} after {}: was it restored from a backup? Create \
                 a new client to continue",
                self.next_min - 1
            )));
        }
        self.next_min = first.saturating_add(count);
        Ok(first)
    }

    async fn handle_failure(&mut self, route: &Route, status: &Status) -> Result<(), Error> {
        match Failure::classify(status) {
            Failure::Redirected(hint) => self.router.on_redirect(route, hint, &self.core.topology),
            Failure::Overloaded { retry_after } => self.router.back_off(route, retry_after).await,
            Failure::Ambiguous => self.router.on_failure(route),
            // This follower lacks the method or sent an undecodable response, so try another replica.
            Failure::Protocol(_) if !route.is_leader => self.router.on_failure(route),
            Failure::Final(error) | Failure::Protocol(error) => return Err(error),
            Failure::ClientUnknown | Failure::ResultEvicted => {
                return Err(Error::protocol(
                    "AllocTimestamp has no request id, but the cluster rejected its request id as unknown",
                ));
            }
        }
        Ok(())
    }
}

impl RangeSource for TimestampSource {
    const PER_REQUEST_MAX: u64 = TIMESTAMPS_PER_REQUEST_MAX as u64;

    async fn allocate(&mut self, count: u64) -> Result<u64, Error> {
        loop {
            let Some(route) = self.router.next_route().await else {
                return Err(Error::closed(Outcome::NotExecuted));
            };
            let response = request_range(&mut self.stream, &route, count);
            // If the response is slow, check whether the leader has changed.
            let attempt = self.core.topology.probe_if_late(response);
            match self.router.run_attempt(&route, attempt).await {
                AttemptResult::Completed(Ok(first)) => {
                    self.router.reset_backoff();
                    return self.check_monotonic(first, count);
                }
                AttemptResult::Completed(Err(status)) => {
                    self.stream = None;
                    self.handle_failure(&route, &status).await?;
                }
                // The route changed. Drop the stream, or its late response would be taken for the next one.
                AttemptResult::Superseded => self.stream = None,
                AttemptResult::Closed => return Err(Error::closed(Outcome::NotExecuted)),
            }
        }
    }
}

/// Requests timestamps on the open stream, or on a new one if `route` uses another connection.
async fn request_range(stream: &mut Option<Stream>, route: &Route, count: u64) -> Result<u64, Status> {
    let ended = || Status::unavailable("the timestamp stream was closed");
    let request = v1::AllocTimestampRequest {
        count: u32::try_from(count).unwrap_or(u32::MAX),
    };
    let stream = match stream {
        Some(stream) if stream.connection_id == route.connection_id => {
            // The previous request has its response, so the queue has space.
            stream.requests.try_send(request).map_err(|_| ended())?;
            stream
        }
        stream => {
            let (requests, outgoing) = mpsc::channel(1);
            requests.try_send(request).map_err(|_| ended())?;
            let mut client =
                v1::timestamps_client::TimestampsClient::<Transport>::new(route.transport.clone());
            let responses = client
                .alloc_timestamp_stream(ReceiverStream::new(outgoing))
                .await?
                .into_inner();
            stream.insert(Stream {
                connection_id: route.connection_id,
                requests,
                responses,
            })
        }
    };
    let response = stream.responses.message().await?.ok_or_else(ended)?;
    if u64::from(response.count) != count {
        let message = format!(
            "requested {count} timestamps, but the cluster returned {}",
            response.count
        );
        return Err(Status::unknown(message));
    }
    Ok(response.first)
}

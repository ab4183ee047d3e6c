//! Serves one `LeaseKeepAlive` stream.
//!
//! Responses are in request order, but renewals run concurrently, so many leases on one stream are renewed as
//! fast as on separate streams. If a renewal times out, the stream ends with etcd's error, and the client
//! opens another. The number of renewals in flight is bounded. At the limit the stream is not read, so flow
//! control slows the client down.
//!
//! A stream with `hasleader` also ends when this replica has lost the leader ([`crate::require_leader`]),
//! even if it is idle. For etcd's Go client, the [`crate::gate`] ends the stream sooner, as soon as this
//! replica is cut off from the leader, so that the client moves to another replica.
//!
//! If leases are revoked early on disconnect, `tracked` records which leases the connection renews.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{Stream, StreamExt, stream};
use quorate_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::holders::TrackedStream;
use crate::auth::{AuthGuard, Credentials};
use crate::convert::lease as convert;
use crate::gate::CutOffGate;
use crate::limits::KEEPALIVES_IN_FLIGHT_MAX;
use crate::replica_api::ReplicaApi;
use crate::{deadline, error, require_leader};

pub(crate) type KeepAliveStream = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

pub(super) struct Renewer<R> {
    pub(super) replica: R,
    pub(super) guard: AuthGuard,
    pub(super) credentials: Credentials,
    /// The client sent `hasleader`.
    pub(super) requires_leader: bool,
    pub(super) gate: CutOffGate,
}

/// Responds to `requests` until they end, one of them fails, or the server shuts down.
pub(super) fn responses<R, S>(
    renewer: Renewer<R>,
    requests: S,
    shutdown: CancellationToken,
    tracked: Option<TrackedStream<R>>,
) -> KeepAliveStream
where
    R: ReplicaApi,
    S: Stream<Item = Result<LeaseKeepAliveRequest, Status>> + Send + 'static,
{
    let connection = tracked.as_ref().map_or(0, TrackedStream::connection);
    let has_request = tracked.as_ref().map(TrackedStream::request_flag);
    let leader_lost = renewer.requires_leader.then(|| renewer.replica.leader_lost());
    let rejection = renewer.gate.rejection();
    let renewer = Arc::new(renewer);
    let renewals = requests.map(move |request| {
        if let Some(has_request) = &has_request {
            has_request.store(true, Ordering::Relaxed);
        }
        let renewer = Arc::clone(&renewer);
        async move {
            let request = request.map_err(EndedBy::Client)?;
            renewer.renew(connection, request).await.map_err(EndedBy::Server)
        }
    });
    let responses = Box::pin(renewals.buffered(KEEPALIVES_IN_FLIGHT_MAX));
    let state = Some((responses, shutdown, leader_lost, rejection, tracked));
    Box::pin(stream::unfold(state, |state| async move {
        let (mut responses, shutdown, mut leader_lost, mut rejection, mut tracked) = state?;
        let response = loop {
            let tick = tracked.as_ref().map(TrackedStream::next_tick);
            tokio::select! {
                biased;
                response = responses.next() => break response?,
                () = shutdown.cancelled() => break Err(EndedBy::Server(error::stopped())),
                () = require_leader::wait_until_lost(&mut leader_lost) => break Err(EndedBy::Server(error::no_leader())),
                status = &mut rejection => break Err(EndedBy::Server(status)),
                () = async { sleep_until(tick.unwrap_or_else(Instant::now)).await }, if tick.is_some() => {
                    if let Some(tracked) = &mut tracked {
                        tracked.tick();
                    }
                }
            }
        };
        match (&response, &mut tracked) {
            (Ok(renewed), Some(tracked)) if renewed.ttl > 0 => tracked.record_renewal(renewed.id),
            (Err(EndedBy::Server(_)), tracked) => {
                if let Some(tracked) = tracked.take() {
                    tracked.close_by_server();
                }
            }
            _ => {}
        }
        let state = response
            .is_ok()
            .then_some((responses, shutdown, leader_lost, rejection, tracked));
        Some((response.map_err(Status::from), state))
    }))
}

enum EndedBy {
    /// The renewal failed or was denied, or the server ends the stream.
    Server(Status),
    /// The client's request could not be read or decoded.
    Client(Status),
}

impl From<EndedBy> for Status {
    fn from(failed: EndedBy) -> Self {
        match failed {
            EndedBy::Server(status) | EndedBy::Client(status) => status,
        }
    }
}

impl<R: ReplicaApi> Renewer<R> {
    async fn renew(
        &self,
        connection: u64,
        request: LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, Status> {
        let Self {
            replica,
            guard,
            credentials,
            ..
        } = self;
        let lease = request.id;
        if credentials.end_stream_lease == Some(lease) {
            return Err(error::stopped());
        }
        let deadline = Instant::now() + deadline::REQUEST_TIMEOUT_MAX;
        if !replica
            .read_stale()
            .is_ok_and(|image| credentials.has_secret_of(&image, lease))
        {
            let required = guard.require_for_keepalive(replica, credentials, lease, deadline);
            required.await.map_err(error::denied)?;
        }
        // Read the revision before renewing, as etcd does, so that it is from before any later revoke.
        let header = replica.header(replica.local_image()?.kv_revision());
        let time = replica.renew_lease(connection, lease, deadline).await;
        let time = time.map_err(error::unavailable)?;
        Ok(convert::keep_alive(header, lease, time))
    }
}

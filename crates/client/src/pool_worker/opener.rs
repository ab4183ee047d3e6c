//! Opens the streams of a pool worker's session at the leader: rules 4 and 10 of pool.proto.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_host::entropy;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status, Streaming};

use crate::call::{AttemptResult, Failure, Router};
use crate::deadline::lenient_timeout;
use crate::error::{Error, Outcome};
use crate::session::{CloseReason, Failover, close_reason, resume_delay};
use crate::status_text::describe_status;
use crate::timers::{TIMEOUT, renewal_late};
use crate::topology::{Route, Topology};

pub(super) const PREPARES_HEADER: &str = "quorate-prepares";
pub(super) const REPORTS_TAKEOVER_HEADER: &str = "quorate-reports-takeover";

pub(super) struct PoolStream {
    pub(super) route: Route,
    pub(super) requests: UnboundedSender<Option<RequestKind>>,
    pub(super) responses: Streaming<v1::JoinPoolResponse>,
    /// When the last `open` or keepalive was sent.
    pub(super) sent_at: Instant,
    pub(super) resume_within: Duration,
    /// The digest of the runs that the cluster has as ready, if the leader has sent it.
    pub(super) digest: Option<u64>,
}

pub(super) enum StreamEnd {
    Closed(CloseReason),
    Failed(Status),
}

/// `Ok` if the cluster has closed or fenced the session, and otherwise the final error.
pub(super) type SessionEnd = Result<(), Error>;

pub(super) struct Opener {
    pub(super) open: v1::OpenPoolSession,
    pub(super) metadata: MetadataMap,
    /// The last error, until the worker's first session is open.
    pub(super) joined: watch::Sender<Result<(), String>>,
}

impl Opener {
    /// Retries until a stream is open. `last` is the route of the previous one.
    pub(super) async fn open(
        &mut self,
        topology: &Topology,
        router: &mut Router,
        last: Option<&Route>,
        resume_within: Duration,
    ) -> Result<PoolStream, SessionEnd> {
        let ttl = Duration::from_millis(self.open.ttl_ms);
        let (mut leader_version, mut failures) = (last.map(|last| last.leader_version), 0_u32);
        let mut failover = Failover::start(resume_within, ttl);
        while let Some(route) = router.next_route().await {
            let is_new_version = leader_version.replace(route.leader_version) != Some(route.leader_version);
            if is_new_version {
                failures = 0;
            }
            let is_same_leader = last.is_some_and(|last| last.node == route.node);
            let has_standbys = self.metadata.contains_key(PREPARES_HEADER);
            let delay = if failures == 0 && (last.is_none() || is_same_leader && has_standbys) {
                Duration::ZERO
            } else if is_new_version || failures == 0 && !topology.knows_leader() {
                failover.delay(topology)
            } else {
                resume_delay(failures, ttl, entropy::random_fraction())
            };
            let AttemptResult::Completed(()) = router.delay_attempt(&route, delay).await else {
                continue;
            };
            failover.on_attempt();
            failures = failures.saturating_add(1);
            match router
                .run_attempt(&route, Box::pin(self.attempt(topology, &route, ttl)))
                .await
            {
                AttemptResult::Completed(Ok(stream)) => {
                    router.reset_backoff();
                    return Ok(stream);
                }
                AttemptResult::Completed(Err(end)) => self.on_end(topology, router, &route, end).await?,
                AttemptResult::Superseded | AttemptResult::Closed => {}
            }
        }
        Err(Err(Error::closed(Outcome::NotExecuted)))
    }

    /// Prepares `router` for the next attempt, unless the session is over.
    pub(super) async fn on_end(
        &self,
        topology: &Topology,
        router: &mut Router,
        route: &Route,
        end: StreamEnd,
    ) -> Result<(), SessionEnd> {
        let failure = match end {
            StreamEnd::Closed(CloseReason::Closed | CloseReason::Fenced) => return Err(Ok(())),
            StreamEnd::Closed(CloseReason::LeaderChanged(hint)) => Failure::Redirected(hint),
            StreamEnd::Failed(status) => {
                let why = format!("{}: {}", route.address, describe_status(&status));
                tracing::debug!(why, "a pool worker's stream failed");
                self.joined.send_modify(|joined| {
                    if let Err(last_error) = joined {
                        *last_error = why;
                    }
                });
                Failure::classify(&status)
            }
        };
        match failure {
            Failure::Redirected(hint) => router.on_redirect(route, hint, topology),
            Failure::Overloaded { retry_after } => router.back_off(route, retry_after).await,
            Failure::Final(error) if !is_temporary(&error) => return Err(Err(error)),
            Failure::Protocol(error) if route.is_leader && self.open.session_id == 0 => {
                return Err(Err(error));
            }
            _ => router.on_failure(route),
        }
        Ok(())
    }

    async fn attempt(
        &mut self,
        topology: &Topology,
        route: &Route,
        ttl: Duration,
    ) -> Result<PoolStream, StreamEnd> {
        let sent_at = Instant::now();
        let (requests, outgoing) = unbounded_channel();
        let _ = requests.send(Some(RequestKind::Open(self.open.clone())));
        let outgoing = UnboundedReceiverStream::new(outgoing).map(|kind| v1::JoinPoolRequest { kind });
        let mut outgoing = Request::from_parts(self.metadata.clone(), Extensions::new(), outgoing);
        outgoing.metadata_mut().insert("quorate-digest", 1.into());
        let mut client = v1::pools_client::PoolsClient::new(route.transport.clone());
        let opening = lenient_timeout(TIMEOUT, async {
            let mut responses = client
                .join_pool(outgoing)
                .await
                .map_err(StreamEnd::Failed)?
                .into_inner();
            Ok(match receive(&mut responses).await? {
                Some(ResponseKind::Order(digest)) => {
                    (Some(digest.token), receive(&mut responses).await?, responses)
                }
                first => (None, first, responses),
            })
        });
        let first = topology.report_if_overdue_after(renewal_late(ttl), opening).await;
        let (digest, first, responses) = first.ok_or_else(|| unavailable("no response in time"))??;
        let Some(ResponseKind::Opened(opened)) = first else {
            return Err(unavailable("the first response was not `opened`"));
        };
        (self.open.session_id, self.open.epoch) = (opened.session_id, opened.epoch);
        Ok(PoolStream {
            route: route.clone(),
            requests,
            responses,
            sent_at,
            digest,
            resume_within: Duration::from_millis(opened.resume_within_ms),
        })
    }
}

/// Cancel-safe.
pub(super) async fn receive(
    responses: &mut Streaming<v1::JoinPoolResponse>,
) -> Result<Option<ResponseKind>, StreamEnd> {
    let response = responses.message().await.map_err(StreamEnd::Failed)?;
    match response
        .ok_or_else(|| unavailable("the server closed the stream"))?
        .kind
    {
        Some(ResponseKind::Closed(closed)) => Err(StreamEnd::Closed(close_reason(&closed))),
        kind => Ok(kind),
    }
}

fn unavailable(why: &str) -> StreamEnd {
    StreamEnd::Failed(Status::unavailable(why))
}

fn is_temporary(error: &Error) -> bool {
    matches!(
        error.reason(),
        Some(v1::Reason::FeatureLevel | v1::Reason::SessionLimit)
    )
}

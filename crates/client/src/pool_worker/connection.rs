//! Keeps one session of a pool worker connected to the leader: rules 1, 4 and 10 of pool.proto.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::join_pool_request::Kind as RequestKind;
use quorate_api::v1::join_pool_response::Kind as ResponseKind;
use quorate_host::entropy;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status, Streaming};

use super::monitor::PoolWorkerMonitor;
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::error::{Error, Outcome};
use crate::session::{CloseReason, RESPONSE_TIMEOUT, close_reason, failover_delay, resume_delay};
use crate::status_text::describe_status;
use crate::topology::{KeepaliveTimer, Route, Topology};

pub(super) const PREPARES_HEADER: &str = "quorate-prepares";
pub(super) const REPORTS_TAKEOVER_HEADER: &str = "quorate-reports-takeover";

pub(super) enum Event {
    /// A new stream is open, and takes these requests.
    Opened(UnboundedSender<RequestKind>),
    /// The leader has renewed the session for a request that was sent at this time.
    Renewed(Instant),
    Order(v1::RunOrder),
    Drained,
    /// Why a stream, or an attempt to open one, has failed.
    Failed(String),
}

pub(super) struct Connection {
    open: v1::OpenPoolSession,
    metadata: MetadataMap,
    events: UnboundedSender<Event>,
    monitor: PoolWorkerMonitor,
    /// Kept until there is a new stream: a leader that is only slow would take its end for the worker's death.
    stream: Option<(UnboundedSender<RequestKind>, Streaming<v1::JoinPoolResponse>)>,
    resume_within: Duration,
    failures: u32,
}

impl Connection {
    pub(super) fn new(
        open: v1::OpenPoolSession,
        metadata: MetadataMap,
        events: UnboundedSender<Event>,
        monitor: PoolWorkerMonitor,
    ) -> Self {
        Self {
            open,
            metadata,
            events,
            monitor,
            stream: None,
            resume_within: Duration::ZERO,
            failures: 0,
        }
    }

    /// Opens a session, and returns when the cluster has closed or fenced it, or after a final error.
    pub(super) async fn run(mut self, topology: &Topology) -> Result<(), Error> {
        let mut router = Router::new(topology, Target::Leader).with_longer_pause();
        let (mut leader_version, mut served_by) = (None, None);
        while let Some(route) = router.next_route().await {
            let mut delay = if leader_version.replace(route.leader_version) == Some(route.leader_version) {
                resume_delay(self.failures, self.ttl(), entropy::random_fraction())
            } else {
                self.failures = 0;
                failover_delay(self.resume_within.min(self.ttl() / 3), entropy::random_fraction())
            };
            if self.failures == 0
                && served_by == Some(route.node)
                && self.metadata.contains_key(PREPARES_HEADER)
            {
                delay = Duration::ZERO;
            }
            if !matches!(
                router.delay_attempt(&route, delay).await,
                AttemptResult::Completed(())
            ) {
                continue;
            }
            self.failures = self.failures.saturating_add(1);
            let ended = router
                .run_attempt(&route, Box::pin(self.serve(topology, &route)))
                .await;
            if self.failures == 0 {
                served_by = Some(route.node);
                router.reset_backoff();
            }
            match ended {
                AttemptResult::Completed(Ok(CloseReason::Closed | CloseReason::Fenced)) => return Ok(()),
                AttemptResult::Completed(Ok(CloseReason::LeaderChanged(hint))) => {
                    router.on_redirect(&route, hint, topology)
                }
                AttemptResult::Completed(Err(status)) => {
                    let _ = self.events.send(Event::Failed(format!(
                        "{}: {}",
                        route.address,
                        describe_status(&status)
                    )));
                    match Failure::classify(&status) {
                        Failure::Redirected(hint) => router.on_redirect(&route, hint, topology),
                        Failure::Overloaded { retry_after } => router.back_off(&route, retry_after).await,
                        Failure::Final(error) if !is_temporary(&error) => return Err(error),
                        Failure::Protocol(error) if route.is_leader && self.stream.is_none() => {
                            return Err(error);
                        }
                        _ => router.on_failure(&route),
                    }
                }
                AttemptResult::Superseded | AttemptResult::Closed => {}
            }
        }
        Err(Error::closed(Outcome::NotExecuted))
    }

    fn ttl(&self) -> Duration {
        Duration::from_millis(self.open.ttl_ms)
    }

    /// Opens one stream, and serves it until it ends.
    async fn serve(&mut self, topology: &Topology, route: &Route) -> Result<CloseReason, Status> {
        let (ttl, mut sent_at) = (self.ttl(), Instant::now());
        let (requests, outgoing) = unbounded_channel();
        let _ = requests.send(RequestKind::Open(self.open.clone()));
        let outgoing =
            UnboundedReceiverStream::new(outgoing).map(|kind| v1::JoinPoolRequest { kind: Some(kind) });
        let outgoing = Request::from_parts(self.metadata.clone(), Extensions::new(), outgoing);
        let mut client = v1::pools_client::PoolsClient::new(route.transport.clone());
        let opening = timeout(RESPONSE_TIMEOUT, async {
            let mut responses = client.join_pool(outgoing).await?.into_inner();
            Ok::<_, Status>((receive(&mut responses).await?, responses))
        });
        let opening = topology.report_if_overdue(opening);
        let (opened, responses) = match opening.await.map_err(|_| no_response())?? {
            (Some(ResponseKind::Opened(opened)), responses) => (opened, responses),
            (Some(ResponseKind::Closed(closed)), _) => return Ok(close_reason(&closed)),
            _ => return Err(Status::unavailable("the first response was not `opened`")),
        };
        (self.open.session_id, self.open.epoch) = (opened.session_id, opened.epoch);
        (self.resume_within, self.failures) = (Duration::from_millis(opened.resume_within_ms), 0);
        let _connected = self.monitor.mark_connected();
        let emit = |event| drop(self.events.send(event));
        emit(Event::Renewed(sent_at));
        emit(Event::Opened(requests.clone()));
        let (requests, responses) = self.stream.insert((requests, responses));
        let (mut in_flight, mut heard_at) = (VecDeque::new(), Instant::now());
        let mut timer = KeepaliveTimer::default();
        loop {
            // A `kept_alive` can wait behind thousands of orders, so only silence breaks the stream.
            let silent_since = in_flight.front().map(|oldest| heard_at.max(*oldest));
            tokio::select! {
                biased;
                () = sleep_until(sent_at + ttl / 6) => {
                    sent_at = Instant::now();
                    in_flight.push_back(sent_at);
                    timer.on_sent();
                    let _ = requests.send(RequestKind::KeepAlive(v1::KeepAlive {}));
                }
                response = receive(responses) => match response.inspect(|_| heard_at = Instant::now())? {
                    Some(ResponseKind::KeptAlive(kept)) => {
                        timer.on_response();
                        self.resume_within = Duration::from_millis(kept.resume_within_ms);
                        if let Some(sent_at) = in_flight.pop_front() {
                            emit(Event::Renewed(sent_at));
                        }
                    }
                    Some(ResponseKind::Order(order)) => emit(Event::Order(order)),
                    Some(ResponseKind::Drained(_)) => emit(Event::Drained),
                    Some(ResponseKind::Closed(closed)) => return Ok(close_reason(&closed)),
                    Some(ResponseKind::Opened(_)) | None => {}
                },
                () = timer.overdue() => topology.report_overdue(),
                () = sleep_until(silent_since.unwrap_or(sent_at) + ttl / 3), if silent_since.is_some() => {
                    return Err(no_response());
                }
            }
        }
    }
}

async fn receive(responses: &mut Streaming<v1::JoinPoolResponse>) -> Result<Option<ResponseKind>, Status> {
    let response = responses.message().await?;
    Ok(response
        .ok_or_else(|| Status::unavailable("the server closed the stream"))?
        .kind)
}

fn no_response() -> Status {
    Status::unavailable("no response in time")
}

fn is_temporary(error: &Error) -> bool {
    matches!(
        error.reason(),
        Some(v1::Reason::FeatureLevel | v1::Reason::SessionLimit)
    )
}

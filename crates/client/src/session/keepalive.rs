//! The task that keeps one session alive.
//!
//! It sends a keepalive every third of the TTL. A stream counts as lost when it breaks, or has no response
//! for two thirds of the TTL. The task then resumes the session at the current leader, until the cluster
//! reports that the session has ended.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::{attach_request, attach_response};
use quorate_host::entropy;
use quorate_types::{NodeId, Term};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::attach::{AttachResult, CloseReason, SessionStream, attach, close_reason, request};
use super::state::{SessionState, SessionTracker, failover_delay, resume_delay};
use crate::assignments::SharedAssignments;
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::core::Core;
use crate::topology::{KeepaliveTimer, Leader};

/// A request to close the session. The task responds when the cluster has closed it.
pub(super) type CloseRequest = oneshot::Sender<()>;

pub(super) struct KeepaliveTask {
    pub(super) core: Arc<Core>,
    pub(super) worker: v1::Worker,
    pub(super) id: u64,
    pub(super) epoch: u64,
    pub(super) ttl: Duration,
    /// After a leader change, the session resumes at a random time within this window; zero if unset.
    pub(super) resume_window: Duration,
    pub(super) tracker: SessionTracker,
    pub(super) states: watch::Sender<SessionState>,
    pub(super) confirmed_until: watch::Sender<Instant>,
    pub(super) close_requests: mpsc::Receiver<CloseRequest>,
    pub(super) pending_close: Option<CloseRequest>,
    /// `None` if the session takes no assignments.
    pub(super) assignments: Option<Arc<SharedAssignments>>,
}

/// Counts the attempts to resume at the current leader, so that the backoff restarts with each new leader.
#[derive(Default)]
struct AttemptCounter {
    leader_version: u64,
    attempts: u32,
}

impl AttemptCounter {
    /// Counts an attempt, and returns the number of earlier attempts under this leader version.
    fn next(&mut self, leader_version: u64) -> u32 {
        if leader_version != self.leader_version {
            *self = Self {
                leader_version,
                attempts: 0,
            };
        }
        let failures = self.attempts;
        self.attempts = self.attempts.saturating_add(1);
        failures
    }
}

fn leader_term(core: &Core) -> Option<(Term, NodeId)> {
    let leaders = core.topology.watch_leader();
    let leader = leaders.borrow();
    leader.as_ref().map(|leader| (leader.term, leader.node))
}

enum StreamEnd {
    Lost(String),
    LeaderChanged(Option<Leader>),
    Fenced, // The cluster has ended the session.
    /// The cluster closed the session on request.
    Closed,
    /// The session's handle was dropped, or the client was closed.
    Abandoned,
}

impl KeepaliveTask {
    /// Runs until the session ends, its handle is dropped or the client is closed.
    pub(super) async fn run(mut self, attached: Box<SessionStream>) {
        let mut router = Router::new(&self.core.topology, Target::Leader).with_longer_pause();
        let mut next = Some(attached);
        while let Some(mut attached) = next {
            router.reset_backoff();
            let route = attached.route.clone();
            let leader_term = leader_term(&self.core);
            let serving = Box::pin(self.serve_stream(&mut attached));
            let end = match router.run_attempt(&route, serving).await {
                AttemptResult::Completed(end) => end,
                AttemptResult::Superseded => StreamEnd::Lost("the leader changed".to_owned()),
                AttemptResult::Closed => StreamEnd::Abandoned,
            };
            match end {
                StreamEnd::Lost(why) => {
                    tracing::debug!(session = self.id, why, "lost the session stream");
                    router.on_failure(&route);
                }
                StreamEnd::LeaderChanged(hint) => router.on_redirect(&route, hint, &self.core.topology),
                StreamEnd::Fenced => return self.mark_fenced(),
                StreamEnd::Closed | StreamEnd::Abandoned => return self.mark_closed(),
            }
            self.tracker.on_stream_lost(Instant::now());
            self.publish();
            // Keep the old stream until there is a new one. If the old leader is only slow, it would take a
            // closed stream for the worker's death and end the session.
            next = Box::pin(self.resume(&mut router, leader_term)).await;
            drop(attached);
        }
    }

    async fn serve_stream(&mut self, stream: &mut SessionStream) -> StreamEnd {
        let (mut close_sent, mut timer) = (false, KeepaliveTimer::default());
        self.resume_window = Duration::from_millis(stream.opened.resume_within_ms);
        let assignments = self.assignments.clone();
        if let Some(assignments) = &assignments {
            assignments.on_attached();
        }
        loop {
            if self.pending_close.is_some() && !close_sent {
                close_sent = true;
                let close = request(attach_request::Kind::Close(v1::CloseSession {}));
                if stream.requests.try_send(close).is_err() {
                    return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                }
            }
            let deadline = self.tracker.response_deadline();
            tokio::select! {
                biased;
                response = stream.responses.message() => match response {
                    Ok(Some(v1::AttachResponse { kind: Some(kind) })) => match kind {
                        attach_response::Kind::KeptAlive(kept) => {
                            timer.on_response();
                            self.tracker.on_keepalive_ack(Duration::from_millis(kept.ttl_ms));
                            self.resume_window = Duration::from_millis(kept.resume_within_ms);
                            self.publish();
                        }
                        attach_response::Kind::Closed(closed) => return match close_reason(&closed) {
                            CloseReason::Closed => StreamEnd::Closed,
                            CloseReason::Fenced => StreamEnd::Fenced,
                            CloseReason::LeaderChanged(hint) => StreamEnd::LeaderChanged(hint),
                        },
                        attach_response::Kind::Assignments(update) => if let Some(assignments) = &assignments {
                            assignments.on_assignments(update);
                        },
                        attach_response::Kind::Reported(reported) => if let Some(assignments) = &assignments {
                            assignments.on_reported(&reported);
                        },
                        // A second `Opened` is harmless.
                        attach_response::Kind::Opened(_) => {}
                    },
                    Ok(_) => return StreamEnd::Lost("the server closed the stream".to_owned()),
                    Err(status) => return match Failure::classify(&status) {
                        Failure::Redirected(hint) => StreamEnd::LeaderChanged(hint),
                        _ => StreamEnd::Lost(crate::status_text::describe_status(&status)),
                    },
                },
                close = self.close_requests.recv(), if self.pending_close.is_none() => match close {
                    Some(close) => self.pending_close = Some(close),
                    None => return StreamEnd::Abandoned,
                },
                () = sleep_until(self.tracker.next_keepalive_at()) => {
                    let keep_alive = request(attach_request::Kind::KeepAlive(v1::KeepAlive {}));
                    if stream.requests.try_send(keep_alive).is_err() {
                        return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                    }
                    self.tracker.on_keepalive_sent(Instant::now());
                    timer.on_sent();
                }
                () = timer.overdue() => self.core.topology.report_overdue(),
                report = next_request(assignments.as_deref()) => if stream.requests.try_send(request(report)).is_err() {
                    return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                },
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    return StreamEnd::Lost("keepalives got no response".to_owned());
                }
            }
        }
    }

    /// Resumes the session, or returns `None` if it ended. `leader_term` is the leader of the lost stream.
    async fn resume(
        &mut self,
        router: &mut Router,
        leader_term: Option<(Term, NodeId)>,
    ) -> Option<Box<SessionStream>> {
        let mut attempts = AttemptCounter::default();
        loop {
            let Some(attempt) = self.attempt(router, &mut attempts, leader_term).await else {
                self.mark_closed();
                return None;
            };
            match attempt {
                AttachResult::Opened(attached) if self.is_same_session(&attached.opened) => {
                    self.tracker.on_opened(
                        attached.open_sent_at,
                        Duration::from_millis(attached.opened.ttl_ms),
                    );
                    self.publish();
                    return Some(attached);
                }
                AttachResult::Opened(other) => {
                    // The cluster opened a new session instead of resuming this one, so close the new one.
                    let close = request(attach_request::Kind::Close(v1::CloseSession {}));
                    let _ = other.requests.try_send(close);
                    self.mark_fenced();
                    return None;
                }
                AttachResult::Fenced => {
                    self.mark_fenced();
                    return None;
                }
                AttachResult::ClientClosed => {
                    self.mark_closed();
                    return None;
                }
                AttachResult::Rejected(error) => {
                    tracing::warn!(session = self.id, %error, "cannot resume the session; retrying");
                }
                AttachResult::Retry(why) => {
                    tracing::debug!(session = self.id, why, "an attempt to resume the session failed")
                }
            }
        }
    }

    /// Makes one attempt to resume, after a jittered delay. Returns `None` if the session handle is gone.
    async fn attempt(
        &mut self,
        router: &mut Router,
        attempts: &mut AttemptCounter,
        leader_term: Option<(Term, NodeId)>,
    ) -> Option<AttachResult> {
        let open = v1::OpenSession {
            worker: Some(self.worker.clone()),
            ttl_ms: millis(self.ttl),
            session_id: self.id,
            epoch: self.epoch,
            takes_work: self
                .assignments
                .as_ref()
                .map(|assignments| assignments.subscribe_request()),
        };
        let (core, ttl, within) = (Arc::clone(&self.core), self.ttl, self.resume_window);
        let attempt = async {
            let Some(route) = router.next_route().await else {
                return AttachResult::ClientClosed;
            };
            let fraction = entropy::random_fraction();
            let delay = match attempts.next(route.leader_version) {
                // Spread out the reconnects only after a leader change. Otherwise reconnect quickly: the
                // leader has seen the stream break, and ends the session after a short grace period.
                0 if !within.is_zero() && self::leader_term(&core) != leader_term => {
                    failover_delay(within, fraction)
                }
                failures => resume_delay(failures, ttl, fraction),
            };
            attach(&core.topology, router, route, delay, open).await
        };
        let mut attempt = Box::pin(attempt);
        loop {
            tokio::select! {
                biased;
                attempt = &mut attempt => return Some(attempt),
                () = close_cancelled(&mut self.pending_close) => return None,
                close = self.close_requests.recv(), if self.pending_close.is_none() => {
                    self.pending_close = Some(close?);
                }
            }
        }
    }

    fn is_same_session(&self, opened: &v1::SessionOpened) -> bool {
        opened.resumed && opened.session_id == self.id && opened.epoch == self.epoch
    }

    fn mark_fenced(&mut self) {
        self.tracker.on_fenced();
        self.publish();
    }

    fn mark_closed(&mut self) {
        self.tracker.on_closed();
        self.publish();
        if let Some(close) = self.pending_close.take() {
            // The caller may have stopped waiting.
            let _ = close.send(());
        }
    }

    fn publish(&self) {
        self.confirmed_until.send_replace(self.tracker.confirmed_until());
        self.states.send_if_modified(|state| {
            let modified = *state != self.tracker.state();
            *state = self.tracker.state();
            modified
        });
    }
}

/// Waits for the next request about assignments. Never returns for a session without assignments.
async fn next_request(assignments: Option<&SharedAssignments>) -> attach_request::Kind {
    match assignments {
        Some(assignments) => assignments.next_request().await,
        None => std::future::pending().await,
    }
}

/// Returns when the caller of `close` stops waiting. Never returns if there is no such caller.
async fn close_cancelled(pending_close: &mut Option<CloseRequest>) {
    match pending_close {
        Some(pending_close) => pending_close.closed().await,
        None => std::future::pending().await,
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

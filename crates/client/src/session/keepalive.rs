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

use super::attach::{Attached, Attempt, CloseReason, attach, close_reason, request};
use super::state::{SessionState, SessionTracker, failover_delay, resume_delay};
use crate::assignments::SharedAssignments;
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::core::Core;
use crate::topology::Leader;

/// A request to close the session. The task responds when the cluster has closed it.
pub(super) type Close = oneshot::Sender<()>;

pub(super) struct KeepaliveTask {
    pub(super) core: Arc<Core>,
    pub(super) worker: v1::Worker,
    pub(super) id: u64,
    pub(super) epoch: u64,
    pub(super) ttl: Duration,
    /// After a leader change, the session resumes at a random time within this window; zero if unset.
    pub(super) resume_within: Duration,
    pub(super) tracker: SessionTracker,
    pub(super) states: watch::Sender<SessionState>,
    pub(super) confirmed: watch::Sender<Instant>, // The session is known to be alive until this time.
    pub(super) control: mpsc::Receiver<Close>,
    pub(super) closing: Option<Close>,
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
    let leaders = core.topology.leaders();
    let leader = leaders.borrow();
    leader.as_ref().map(|leader| (leader.term, leader.node))
}

enum StreamEnd {
    Lost(String),
    Moved(Option<Leader>), // The leader changed.
    Fenced,                // The cluster has ended the session.
    /// The cluster closed the session on request.
    Closed,
    /// The session's handle was dropped, or the client was closed.
    Abandoned,
}

impl KeepaliveTask {
    /// Runs until the session ends, its handle is dropped or the client is closed.
    pub(super) async fn run(mut self, attached: Box<Attached>) {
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
                    router.failed(&route);
                }
                StreamEnd::Moved(hint) => router.redirected(&route, hint, &self.core.topology),
                StreamEnd::Fenced => return self.fenced(),
                StreamEnd::Closed | StreamEnd::Abandoned => return self.closed(),
            }
            self.tracker.on_lost(Instant::now());
            self.publish();
            // Keep the old stream until there is a new one. If the old leader is only slow, it would take a
            // closed stream for the worker's death and end the session.
            next = Box::pin(self.resume(&mut router, leader_term)).await;
            drop(attached);
        }
    }

    async fn serve_stream(&mut self, stream: &mut Attached) -> StreamEnd {
        let mut close_sent = false;
        self.resume_within = Duration::from_millis(stream.opened.resume_within_ms);
        let assignments = self.assignments.clone();
        if let Some(assignments) = &assignments {
            assignments.on_attached();
        }
        loop {
            if self.closing.is_some() && !close_sent {
                close_sent = true;
                let close = request(attach_request::Kind::Close(v1::CloseSession {}));
                if stream.requests.try_send(close).is_err() {
                    return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                }
            }
            let overdue = self.tracker.overdue();
            tokio::select! {
                biased;
                response = stream.responses.message() => match response {
                    Ok(Some(v1::AttachResponse { kind: Some(kind) })) => match kind {
                        attach_response::Kind::KeptAlive(kept) => {
                            self.tracker.on_kept_alive(Duration::from_millis(kept.ttl_ms));
                            self.resume_within = Duration::from_millis(kept.resume_within_ms);
                            self.publish();
                        }
                        attach_response::Kind::Closed(closed) => return match close_reason(&closed) {
                            CloseReason::Closed => StreamEnd::Closed,
                            CloseReason::Fenced => StreamEnd::Fenced,
                            CloseReason::Moved(hint) => StreamEnd::Moved(hint),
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
                    Err(status) => return match Failure::of(&status) {
                        Failure::Redirected(hint) => StreamEnd::Moved(hint),
                        _ => StreamEnd::Lost(crate::status_text::describe_status(&status)),
                    },
                },
                close = self.control.recv(), if self.closing.is_none() => match close {
                    Some(close) => self.closing = Some(close),
                    None => return StreamEnd::Abandoned,
                },
                () = sleep_until(self.tracker.next_due()) => {
                    let keep_alive = request(attach_request::Kind::KeepAlive(v1::KeepAlive {}));
                    if stream.requests.try_send(keep_alive).is_err() {
                        return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                    }
                    self.tracker.on_sent(Instant::now());
                }
                report = next_request(assignments.as_deref()) => if stream.requests.try_send(request(report)).is_err() {
                    return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                },
                () = sleep_until(overdue.unwrap_or_else(Instant::now)), if overdue.is_some() => {
                    return StreamEnd::Lost("keepalives got no response".to_owned());
                }
            }
        }
    }

    /// Resumes the session. `leader_term` is the leader of the lost stream. Returns `None` if the session
    /// ended.
    async fn resume(
        &mut self,
        router: &mut Router,
        leader_term: Option<(Term, NodeId)>,
    ) -> Option<Box<Attached>> {
        let mut attempts = AttemptCounter::default();
        loop {
            let Some(attempt) = self.attempt(router, &mut attempts, leader_term).await else {
                self.closed();
                return None;
            };
            match attempt {
                Attempt::Attached(attached) if self.is_same_session(&attached.opened) => {
                    self.tracker
                        .on_opened(attached.sent, Duration::from_millis(attached.opened.ttl_ms));
                    self.publish();
                    return Some(attached);
                }
                Attempt::Attached(other) => {
                    // The cluster opened a new session instead of resuming this one, so close the new one.
                    let close = request(attach_request::Kind::Close(v1::CloseSession {}));
                    let _ = other.requests.try_send(close);
                    self.fenced();
                    return None;
                }
                Attempt::Fenced => {
                    self.fenced();
                    return None;
                }
                Attempt::Closed => {
                    self.closed();
                    return None;
                }
                Attempt::Rejected(error) => {
                    tracing::warn!(session = self.id, %error, "cannot resume the session; retrying");
                }
                Attempt::Retry(why) => {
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
    ) -> Option<Attempt> {
        let open = v1::OpenSession {
            worker: Some(self.worker.clone()),
            ttl_ms: millis(self.ttl),
            session_id: self.id,
            epoch: self.epoch,
            takes_work: self
                .assignments
                .as_ref()
                .map(|assignments| assignments.subscription()),
        };
        let (core, ttl, within) = (Arc::clone(&self.core), self.ttl, self.resume_within);
        let attempt = async {
            let Some(route) = router.next().await else {
                return Attempt::Closed;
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
                () = close_cancelled(&mut self.closing) => return None,
                close = self.control.recv(), if self.closing.is_none() => self.closing = Some(close?),
            }
        }
    }

    fn is_same_session(&self, opened: &v1::SessionOpened) -> bool {
        opened.resumed && opened.session_id == self.id && opened.epoch == self.epoch
    }

    fn fenced(&mut self) {
        self.tracker.on_fenced();
        self.publish();
    }

    fn closed(&mut self) {
        self.tracker.on_closed();
        self.publish();
        if let Some(close) = self.closing.take() {
            // The caller may have stopped waiting.
            let _ = close.send(());
        }
    }

    fn publish(&self) {
        self.confirmed.send_replace(self.tracker.confirmed_until());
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
async fn close_cancelled(closing: &mut Option<Close>) {
    match closing {
        Some(closing) => closing.closed().await,
        None => std::future::pending().await,
    }
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

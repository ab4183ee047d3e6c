//! The task that keeps one session alive.
//!
//! It sends a keepalive every third of the TTL. When the stream breaks, or is silent on a working connection, the task
//! resumes the session at the current leader, until the cluster reports that the session has ended.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::{attach_request, attach_response};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::attach::{CloseReason, SessionStream, close_reason, request};
use super::dropped::abandon;
use super::failover::is_urgent;
use super::resume::{SessionEnd, leader_term, resume};
use super::silence::SilenceTimer;
use super::state::{SessionState, SessionTracker, deadline_margin};
use crate::assignments::SharedAssignments;
use crate::call::{AttemptResult, Failure, Router, Target};
use crate::core::Core;
use crate::topology::Leader;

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
    pub(super) timer: SilenceTimer,
    pub(super) states: watch::Sender<SessionState>,
    pub(super) confirmed_until: watch::Sender<Instant>,
    pub(super) close_requests: mpsc::Receiver<CloseRequest>,
    pub(super) pending_close: Option<CloseRequest>,
    /// `None` if the session takes no assignments.
    pub(super) assignments: Option<Arc<SharedAssignments>>,
}

enum StreamEnd {
    /// The stream is still open, but needs a replacement.
    Silent,
    Lost(String),
    LeaderChanged(Option<Leader>),
    Session(SessionEnd),
}

impl KeepaliveTask {
    /// Runs until the session ends, its handle is dropped or the client is closed.
    pub(super) async fn run(mut self, mut stream: Box<SessionStream>) {
        let mut router = Router::new(&self.core.topology, Target::Leader)
            .with_longer_pause()
            .urgent(is_urgent(self.ttl));
        let end = loop {
            self.publish();
            match Box::pin(self.serve_and_replace(&mut router, &mut stream)).await {
                Ok(next) => stream = next,
                Err(end) => break end,
            }
            self.tracker
                .on_opened(stream.open_sent_at, Duration::from_millis(stream.opened.ttl_ms));
        };
        match end {
            SessionEnd::Fenced => self.mark_fenced(),
            SessionEnd::Closed | SessionEnd::Dropped => self.mark_closed(),
        }
        if matches!(end, SessionEnd::Dropped) {
            let send_empty = || drop(stream.requests.try_send(v1::AttachRequest { kind: None }));
            abandon(&self.core.topology, &mut stream.responses, send_empty).await;
        }
    }

    /// Serves a new stream until the next one is open.
    async fn serve_and_replace(
        &mut self,
        router: &mut Router,
        stream: &mut SessionStream,
    ) -> Result<Box<SessionStream>, SessionEnd> {
        let (topology, route) = (Arc::clone(&self.core.topology), stream.route.clone());
        let leader = leader_term(&topology);
        router.reset_backoff();
        self.timer.on_opened(stream.open_sent_at);
        self.hurry_if_urgent();
        self.resume_window = Duration::from_millis(stream.opened.resume_within_ms);
        if let Some(assignments) = &self.assignments {
            assignments.on_attached();
        }
        let end = match router.run_attempt(&route, self.serve_stream(stream)).await {
            AttemptResult::Completed(end) => end,
            AttemptResult::Superseded => StreamEnd::Lost("the leader changed".to_owned()),
            AttemptResult::Closed => StreamEnd::Session(SessionEnd::Closed),
        };
        match end {
            StreamEnd::Silent => tracing::debug!(session = self.id, "replacing a session stream"),
            StreamEnd::Lost(why) => {
                tracing::debug!(session = self.id, why, "lost the session stream");
                router.on_failure(&route);
            }
            StreamEnd::LeaderChanged(hint) => router.on_redirect(&route, hint, &topology),
            StreamEnd::Session(end) => return Err(end),
        }
        let resuming = Box::pin(resume(
            &topology,
            router,
            self.resume_request(),
            leader,
            self.resume_window,
        ));
        tokio::select! {
            biased;
            end = self.serve_while_resuming() => Err(end),
            resumed = resuming => resumed,
        }
    }

    async fn serve_while_resuming(&mut self) -> SessionEnd {
        self.tracker.on_stream_lost(Instant::now());
        self.publish();
        if self.pending_close.is_none() {
            self.pending_close = self.close_requests.recv().await;
        }
        let Some(pending_close) = &mut self.pending_close else {
            return SessionEnd::Dropped;
        };
        // The next stream sends the request, unless the caller stops waiting first.
        pending_close.closed().await;
        SessionEnd::Closed
    }

    async fn serve_stream(&mut self, stream: &mut SessionStream) -> StreamEnd {
        let mut close_sent = false;
        let assignments = self.assignments.clone();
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
                response = stream.responses.message() => match response.inspect(|_| self.timer.on_message()) {
                    Ok(Some(v1::AttachResponse { kind: Some(kind) })) => match kind {
                        attach_response::Kind::KeptAlive(kept) => {
                            self.timer.on_kept_alive();
                            self.tracker.on_keepalive_ack(Instant::now(), Duration::from_millis(kept.ttl_ms));
                            self.resume_window = Duration::from_millis(kept.resume_within_ms);
                            self.publish();
                        }
                        attach_response::Kind::Closed(closed) => return match close_reason(&closed) {
                            CloseReason::Closed => StreamEnd::Session(SessionEnd::Closed),
                            CloseReason::Fenced => StreamEnd::Session(SessionEnd::Fenced),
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
                    None => return StreamEnd::Session(SessionEnd::Dropped),
                },
                () = sleep_until(self.tracker.next_keepalive_at()) => {
                    let keep_alive = request(attach_request::Kind::KeepAlive(v1::KeepAlive {}));
                    if stream.requests.try_send(keep_alive).is_err() {
                        return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                    }
                    self.tracker.on_keepalive_sent(Instant::now());
                    self.timer.on_keepalive_sent();
                    self.hurry_if_urgent();
                }
                () = self.timer.needs_replacement(&self.core.topology, &stream.route) => return StreamEnd::Silent,
                report = next_request(assignments.as_deref()) => if stream.requests.try_send(request(report)).is_err() {
                    return StreamEnd::Lost("the stream no longer accepts requests".to_owned());
                },
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.tracker.on_unconfirmed(Instant::now());
                    self.publish();
                }
            }
        }
    }

    fn hurry_if_urgent(&self) {
        if is_urgent(self.ttl) {
            self.core.topology.hurry();
        }
    }

    fn resume_request(&self) -> v1::OpenSession {
        v1::OpenSession {
            worker: Some(self.worker.clone()),
            ttl_ms: millis(self.ttl),
            session_id: self.id,
            epoch: self.epoch,
            takes_work: self
                .assignments
                .as_ref()
                .map(|assignments| assignments.subscribe_request()),
        }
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
        let until = self.tracker.confirmed_until();
        let former = self.confirmed_until.send_replace(until);
        let margin = deadline_margin(&self.worker, self.ttl).unwrap_or_default();
        let pace = &self.core.topology.pace;
        pace.move_deadline(Some(former - margin), until - margin);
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

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

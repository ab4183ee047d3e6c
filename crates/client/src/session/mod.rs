//! Worker sessions, fenced by epochs. [`Session`] documents what a worker may do in each state.
//!
//! A session survives leader changes. When its stream breaks, the keepalive task resumes it on the current
//! leader with the same id and epoch, after a random delay because thousands of workers may reconnect at
//! once. The same stream carries the worker's assignments; see [`crate::Worker`].

mod attach;
mod dropped;
mod failover;
mod keepalive;
mod resume;
mod silence;
mod state;

use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use quorate_api::v1;
use quorate_host::entropy;
use quorate_types::Epoch;
use quorate_types::limits::{SESSION_TTL_MS_MAX, SESSION_TTL_MS_MIN};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::assignments::SharedAssignments;
use crate::call::{AttemptResult, Router, Target};
use crate::error::{Error, Outcome};
use crate::handle::Handle;
use crate::pages::all_pages;
use attach::{AttachResult, SessionStream, attach};
use keepalive::{CloseRequest, KeepaliveTask};
use state::SessionTracker;

pub(crate) use attach::{CloseReason, close_reason};
pub(crate) use dropped::abandon;
pub(crate) use failover::{Failover, is_urgent};
pub(crate) use keepalive::millis;
pub(crate) use silence::SilenceTimer;
pub use state::SessionState;
pub(crate) use state::{STRICT_CAPACITY, deadline_margin, resume_delay};

/// A session that is configured but not open yet; [`OpenSession::open`] opens it.
#[derive(Debug)]
pub struct OpenSession {
    handle: Handle,
    worker: v1::Worker,
    ttl: Duration,
    states: watch::Sender<SessionState>,
    assignments: Option<Arc<SharedAssignments>>,
}

/// An open worker session. The client keeps it alive and resumes it after a leader change.
///
/// Dropping it without [`Session::close`] looks like a crash, so the cluster ends the session after a short grace period.
/// The session of a worker that keeps a deadline, or one without a stream to the leader, lasts for up to its TTL.
///
/// # What a worker may do in each state
///
/// - `Connecting`: nothing, because there is no epoch yet.
/// - `Ready`: everything. Every effect outside the worker's memory must be guarded: in the cluster by the
///   epoch, and elsewhere by the assignment's [token](crate::Fence::token).
/// - `Jeopardy`: keep serving reads, finish started work, and retry reports. Nothing is lost if the session
///   is resumed; if it is not, the cluster rejects effects that carry its epoch. Do not start exclusive work
///   that no epoch guards: after a short grace period, the cluster may consider the worker dead and reassign
///   its work.
/// - `Fenced` or `Closed`: stop immediately and discard unfinished work, which is reassigned. Open a new
///   session to continue.
///
/// Only the cluster fences a session, by rejecting a resume or by reporting that a newer session replaced it.
/// If the TTL runs out while no leader is reachable, the session stays in `Jeopardy`, because a new leader
/// grants every session a full TTL. [`Session::confirmed_until`] returns the time before which the session
/// cannot expire from missed keepalives; it does not cover the grace period after a closed connection.
#[derive(Debug)]
pub struct Session {
    handle: Handle,
    id: u64,
    epoch: Epoch,
    states: watch::Receiver<SessionState>,
    pub(crate) confirmed_until: watch::Receiver<Instant>,
    close_sender: mpsc::Sender<CloseRequest>,
}

impl OpenSession {
    pub(crate) fn new(handle: Handle, worker: v1::Worker, ttl: Duration) -> Self {
        Self {
            handle,
            worker,
            ttl,
            states: watch::Sender::new(SessionState::Connecting),
            assignments: None,
        }
    }

    /// Makes the cluster assign work to this session. The work is tracked in `assignments`.
    pub(crate) fn with_assignments(mut self, assignments: Arc<SharedAssignments>) -> Self {
        self.assignments = Some(assignments);
        self
    }

    /// Subscribes to the session's state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<SessionState> {
        self.states.subscribe()
    }

    /// Opens the session. If an attempt succeeded but its response was lost, the retry replaces that session.
    /// Fails with [`Error::Invalid`] if the TTL is not between 1 second and 1 day. Fails with
    /// [`Error::Refused`] if the cluster rejects the session, for example because there are too many. Fails
    /// with [`Error::Unavailable`] if the client's deadline expires; a session that may have been opened
    /// expires automatically.
    pub async fn open(self) -> Result<Session, Error> {
        let allowed = Duration::from_millis(SESSION_TTL_MS_MIN)..=Duration::from_millis(SESSION_TTL_MS_MAX);
        if !allowed.contains(&self.ttl) {
            let message = format!("must be between 1 second and 1 day, but is {:?}", self.ttl);
            return Err(Error::invalid("ttl", message));
        }
        let call_timeout = self.handle.call_timeout();
        let mut last_error = String::new();
        let attached = match timeout(call_timeout, Box::pin(self.attach(&mut last_error))).await {
            Ok(attached) => attached?,
            Err(_) => {
                let topology = &self.handle.core().topology;
                let outcome = if last_error.is_empty() {
                    Outcome::NotExecuted
                } else {
                    Outcome::Unknown
                };
                return Err(Error::Unavailable {
                    outcome,
                    why: format!(
                        "could not open a session within {call_timeout:?}; {last_error}; now {}",
                        topology.describe()
                    ),
                });
            }
        };
        Ok(self.start_keepalive(attached))
    }

    /// Opens the session's `Attach` stream on the leader, and retries until it is accepted or rejected.
    async fn attach(&self, last_error: &mut String) -> Result<Box<SessionStream>, Error> {
        let core = self.handle.core();
        let mut router = Router::new(&core.topology, Target::Leader);
        let open = v1::OpenSession {
            worker: Some(self.worker.clone()),
            ttl_ms: millis(self.ttl),
            session_id: 0,
            epoch: 0,
            takes_work: self
                .assignments
                .as_ref()
                .map(|assignments| assignments.subscribe_request()),
        };
        for failures in 0.. {
            let Some(route) = router.next_route().await else {
                break;
            };
            let delay = match failures {
                0 => Duration::ZERO,
                _ => resume_delay(failures, self.ttl, entropy::random_fraction()),
            };
            *last_error = format!("{} has not responded yet", route.address);
            let AttemptResult::Completed(()) = router.delay_attempt(&route, delay).await else {
                continue;
            };
            match attach(&core.topology, &mut router, route, open.clone()).await {
                AttachResult::Opened(attached) => return Ok(attached),
                AttachResult::Retry(why) => *last_error = why,
                AttachResult::Rejected(error) => return Err(error),
                AttachResult::Fenced | AttachResult::ClientClosed => break,
            }
        }
        Err(Error::closed(Outcome::NotExecuted))
    }

    fn start_keepalive(self, attached: Box<SessionStream>) -> Session {
        let opened = attached.opened;
        let (close_sender, close_requests) = mpsc::channel(1);
        let (confirmed, confirmations) = watch::channel(attached.open_sent_at);
        let mut tracker = SessionTracker::new(attached.open_sent_at, self.handle.core().created_at);
        tracker.on_opened(attached.open_sent_at, Duration::from_millis(opened.ttl_ms));
        let session = Session {
            handle: self.handle,
            id: opened.session_id,
            epoch: Epoch(opened.epoch),
            states: self.states.subscribe(),
            confirmed_until: confirmations,
            close_sender,
        };
        confirmed.send_replace(tracker.confirmed_until());
        self.states.send_replace(tracker.state());
        let keepalive_task = KeepaliveTask {
            core: Arc::clone(session.handle.core()),
            worker: self.worker,
            id: opened.session_id,
            epoch: opened.epoch,
            ttl: self.ttl,
            resume_window: Duration::ZERO,
            tracker,
            timer: SilenceTimer::new(self.ttl),
            states: self.states,
            confirmed_until: confirmed,
            close_requests,
            pending_close: None,
            assignments: self.assignments,
        };
        session.handle.core().spawn(keepalive_task.run(attached));
        session
    }
}

impl Session {
    /// Returns the session id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the session's epoch. Each later session has a higher one, but work can move to an earlier session.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Subscribes to the session's state.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<SessionState> {
        self.states.clone()
    }

    /// Returns the time before which the session cannot expire from missed keepalives: one TTL after the last
    /// acknowledged keepalive was sent.
    #[must_use]
    pub fn confirmed_until(&self) -> Instant {
        *self.confirmed_until.borrow()
    }

    /// Ends the session, and the cluster reassigns its work. Finish or discard the work first. Fails with
    /// [`Error::Unavailable`] if no leader confirms the close before the deadline. The session then expires
    /// automatically.
    pub async fn close(self) -> Result<(), Error> {
        let (request, closed) = oneshot::channel();
        let confirmation = async {
            if self.close_sender.send(request).await.is_ok() {
                // The keepalive task drops the sender if the session had already ended.
                let _ = closed.await;
            }
        };
        let call_timeout = self.handle.call_timeout();
        timeout(call_timeout, confirmation)
            .await
            .map_err(|_| Error::Unavailable {
                outcome: Outcome::Unknown,
                why: format!(
                    "session {} was not closed within {call_timeout:?} and will expire automatically; {}",
                    self.id,
                    self.handle.core().topology.describe()
                ),
            })
    }
}

/// Lists the sessions of all workers.
#[derive(Debug, Clone)]
pub struct Sessions {
    handle: Handle,
}

impl Sessions {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Returns one page of the live sessions, with a linearizable read. See also [`Sessions::list_all`].
    pub async fn list(&self, request: v1::ListSessionsRequest) -> Result<v1::ListSessionsResponse, Error> {
        self.handle
            .call_leader("/quorate.v1.Sessions/ListSessions", request)
            .await
    }

    /// Streams all live sessions of one kind, or of all kinds. Each page is linearizable; the listing as a
    /// whole is not.
    pub fn list_all(
        &self,
        kind: Option<v1::WorkerKind>,
    ) -> impl Stream<Item = Result<v1::Session, Error>> + Send + use<> {
        let mut request = v1::ListSessionsRequest::default();
        request.set_kind(kind.unwrap_or(v1::WorkerKind::Unspecified));
        all_pages!(self.list(request).sessions)
    }
}

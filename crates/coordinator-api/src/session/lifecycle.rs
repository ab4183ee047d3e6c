//! The steps that all kinds of session stream share: renewing, committing, closing, and noticing a break.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::session_closed::Why;
use quorate_coordinator::LeaseId;
use quorate_host::Connection;
use quorate_machine::{Command, Outcome, Rejection};
use quorate_replica::{SessionGrant, Unavailable};
use quorate_types::Epoch;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::crashes::CrashDetector;
use super::notifier::Notifier;
use super::registry::Registration;
use crate::context::ServiceContext;
use crate::status;

pub(super) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of one attempt to open, renew or close a session, or to commit a command.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between retries after a transient error. Retries poll, because nothing signals that a new leader
/// has started serving or that an expiry has been committed.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(10);

/// A stream's last message, or the status with which it fails.
pub(super) type StreamEnd = Result<v1::SessionClosed, Status>;

/// Proposes an idempotent command, and retries until it has a result.
pub(super) async fn commit(context: &ServiceContext, command: &Command) -> Result<Outcome, StreamEnd> {
    loop {
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        match context.replica().propose(command, None, deadline).await {
            Ok(proposed) => return Ok(proposed.outcome),
            Err(Unavailable::Stopped) => return Err(Ok(shutdown_message(context))),
            Err(unavailable @ Unavailable::TooLarge { .. }) => {
                return Err(Err(status::unavailable(unavailable)));
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

/// Renews the session. Retries until there is a result, the replica stops, or `retry_deadline` passes.
/// The caller must watch for another replica becoming the leader.
pub(super) async fn renew(
    context: &ServiceContext,
    session: LeaseId,
    epoch: Epoch,
    retry_deadline: Option<Instant>,
) -> Result<Result<SessionGrant, Rejection>, Status> {
    loop {
        let deadline = retry_deadline.unwrap_or_else(|| Instant::now() + ATTEMPT_TIMEOUT);
        let sessions = context.replica().sessions();
        let unavailable = match sessions {
            Ok(sessions) => match sessions.renew(session, epoch, deadline).await {
                Ok(renewed) => return Ok(renewed),
                Err(unavailable) => unavailable,
            },
            Err(unavailable) => unavailable,
        };
        let is_late = retry_deadline.is_some_and(|limit| Instant::now() + RETRY_DELAY >= limit);
        if is_late || unavailable == Unavailable::Stopped {
            return Err(status::unavailable(unavailable));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Closes the session, and retries until the outcome is known. Closing twice is harmless.
pub(super) async fn close(context: &ServiceContext, session: LeaseId, epoch: Epoch) -> v1::SessionClosed {
    let mut may_have_closed = false;
    loop {
        let Ok(sessions) = context.replica().sessions() else {
            return shutdown_message(context);
        };
        match sessions
            .close(session, epoch, Instant::now() + ATTEMPT_TIMEOUT)
            .await
        {
            Ok(Ok(())) => return closed(Why::Closed),
            // The session has already ended, through an earlier attempt or for another reason.
            Ok(Err(_)) if may_have_closed => return closed(Why::Closed),
            Ok(Err(_)) => return closed(Why::Fenced),
            Err(Unavailable::Stopped) => return shutdown_message(context),
            Err(unavailable) => may_have_closed |= unavailable.outcome_unknown(),
        }
        sleep(RETRY_DELAY).await;
    }
}

/// The last message when this replica is about to stop. The session continues at the leader.
pub(super) fn shutdown_message(context: &ServiceContext) -> v1::SessionClosed {
    leader_changed(status::other_leader_hint(&context.leadership()))
}

pub(super) fn closed(why: Why) -> v1::SessionClosed {
    v1::SessionClosed {
        why: why.into(),
        leader: None,
    }
}

pub(super) fn leader_changed(leader: Option<v1::LeaderHint>) -> v1::SessionClosed {
    v1::SessionClosed {
        why: Why::LeaderChanged.into(),
        leader,
    }
}

/// Detects a broken stream by being dropped: HTTP/2 drops the response stream when the connection is gone.
pub(super) struct SessionGuard {
    pub(super) registration: Registration,
    pub(super) connection: Option<Connection>,
    /// `None` for a pool, and if the worker does not accept assignments.
    pub(super) notifier: Option<Notifier>,
    pub(super) context: ServiceContext,
    pub(super) crashes: Arc<CrashDetector>,
    pub(super) ended_cleanly: bool,
}

impl SessionGuard {
    /// Handles a request without a kind, with which a live process says that its worker has crashed.
    pub(super) fn abandon(&self) {
        if self.registration.unregister() {
            self.crashes.on_abandoned(self.registration.session);
        }
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let was_current = self.registration.unregister();
        // A replica that stops or loses leadership also breaks the streams of healthy workers.
        let is_serving = self.context.leadership().serving && !self.context.shutdown_token().is_cancelled();
        if was_current
            && is_serving
            && !self.ended_cleanly
            && let Some(connection) = self.connection.take()
        {
            self.crashes
                .on_stream_broken(self.registration.session, connection);
        }
    }
}

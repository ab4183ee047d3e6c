//! Opens, resumes, renews and closes worker sessions.
//!
//! A resumed session keeps its id and epoch. A session that is rejected as fenced has ended for good, and its
//! worker must stop working under that epoch.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use quorate_coordinator::{CoordinatorRejection, CoordinatorReply, LeaseId, OpenSession, Worker};
use quorate_machine::{Command, Rejection, Reply};
use quorate_types::Epoch;
use tokio::time::Instant;

use super::lessor::{Lessor, session_resume_time};
use crate::base::unavailable::Unavailable;
use crate::requests::proposer::Proposer;
use crate::requests::read_index::barrier::ReadBarrier;
use crate::state::applied::AppliedState;

/// The result of opening or renewing a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionGrant {
    /// The session.
    pub session: LeaseId,
    /// Its fencing epoch.
    pub epoch: Epoch,
    /// Renew at least this often.
    pub ttl: Duration,
    /// The time within which all sessions should resume after a leader change.
    pub resume_within: Duration,
}

/// The leader's handle for worker sessions; cheap to clone.
#[derive(Clone)]
pub struct Sessions {
    pub(crate) proposer: Proposer,
    pub(crate) barrier: ReadBarrier,
    pub(crate) applied_state: AppliedState,
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) grace: Duration,
    pub(crate) late_renewals: Counter,
}

impl Sessions {
    /// Opens a session, and fences (ends for good) any live session of the same worker. After an unknown
    /// outcome, open again: that fences the session that may have been opened.
    pub async fn open(
        &self,
        worker: Worker,
        ttl_ms: u64,
        deadline: Instant,
    ) -> Result<Result<SessionGrant, Rejection>, Unavailable> {
        let command = Command::from(OpenSession { worker, ttl_ms });
        let result = self.proposer.propose(&command, None, deadline).await?;
        let resume_within = session_resume_time(self.applied_state.image().counts().sessions);
        Ok(result.outcome.map(|reply| match reply {
            Reply::Coordinator(CoordinatorReply::SessionOpened { session, epoch, .. }) => SessionGrant {
                session,
                epoch,
                ttl: Duration::from_millis(ttl_ms),
                resume_within,
            },
            other => unreachable!("opening a session returns one, not {other:?}"),
        }))
    }

    /// Renews a session. This also resumes it after its stream broke. After an error, the session's state is
    /// unknown; retry at the leader.
    pub async fn renew(
        &self,
        session: LeaseId,
        epoch: Epoch,
        deadline: Instant,
    ) -> Result<Result<SessionGrant, Rejection>, Unavailable> {
        let arrived = Instant::now();
        self.barrier.wait(deadline).await?;
        // After the read barrier the state is current, so a session that is not in it has ended.
        let image = self.applied_state.image();
        if !image.session_is_live(session, epoch) {
            return Ok(Err(Rejection::Coordinator(CoordinatorRejection::SessionFenced {
                session,
                epoch,
            })));
        }
        if self.lessor.record_if_late(session, arrived) {
            self.late_renewals.inc();
        }
        match self.lessor.renew(session, arrived) {
            Some(ttl) => Ok(Ok(SessionGrant {
                session,
                epoch,
                ttl,
                resume_within: session_resume_time(image.counts().sessions),
            })),
            // The session exists but has no running timer: its expiry is proposed, or this leader has not
            // started its timers yet. It must not be renewed in either case, so the client retries.
            None => Err(Unavailable::NotLeader {
                term: quorate_types::Term(0),
                leader: None,
            }),
        }
    }

    /// Whether, within its last TTL, the session was not renewed for over half of that. The time in which the cluster
    /// could not renew it does not count, so the worker or its network is at fault.
    #[must_use]
    pub fn fell_silent(&self, session: LeaseId) -> bool {
        let lease = self.applied_state.image().lease(session);
        lease.is_some_and(|lease| {
            self.lessor
                .fell_silent(session, Duration::from_millis(lease.ttl_ms))
        })
    }

    /// Reports that the session's worker seems to have crashed. The session expires after the grace period unless it
    /// is renewed. Does nothing on a follower, or unless the worker allows an overlap.
    pub fn suspect(&self, session: LeaseId) {
        let image = self.applied_state.image();
        if image
            .any_session(session)
            .is_some_and(|session| session.worker.allows_overlap())
            && let Some(lease) = image.lease(session)
        {
            let grace = image
                .restart_grace_ms(session)
                .map_or(self.grace, Duration::from_millis);
            self.lessor.start_grace(lease, grace);
        }
    }

    /// Ends a session. Closing again is harmless.
    pub async fn close(
        &self,
        session: LeaseId,
        epoch: Epoch,
        deadline: Instant,
    ) -> Result<Result<(), Rejection>, Unavailable> {
        let command = Command::from(quorate_coordinator::CloseSession { session, epoch });
        let result = self.proposer.propose(&command, None, deadline).await?;
        Ok(result.outcome.map(|_| ()))
    }
}

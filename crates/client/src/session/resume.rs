//! Opens a new stream for an existing session at the current leader.

use std::time::Duration;

use quorate_api::v1;
use quorate_api::v1::attach_request;
use quorate_host::entropy;
use quorate_types::{NodeId, Term};

use super::attach::{AttachResult, SessionStream, attach, request};
use super::failover::Failover;
use super::state::resume_delay;
use crate::call::{AttemptResult, Router};
use crate::topology::Topology;

/// Why the client stops keeping a session alive.
pub(super) enum SessionEnd {
    /// The cluster has ended the session.
    Fenced,
    /// The session or the client was closed.
    Closed,
    /// The session's handle was dropped.
    Dropped,
}

pub(super) fn leader_term(topology: &Topology) -> Option<(Term, NodeId)> {
    let leaders = topology.watch_leader();
    let leader = leaders.borrow();
    leader.as_ref().map(|leader| (leader.term, leader.node))
}

/// Retries until the session is resumed or has ended. At another leader than `last_leader`, it starts at a random time
/// within `window`.
pub(super) async fn resume(
    topology: &Topology,
    router: &mut Router,
    open: v1::OpenSession,
    last_leader: Option<(Term, NodeId)>,
    window: Duration,
) -> Result<Box<SessionStream>, SessionEnd> {
    let (session, ttl) = (open.session_id, Duration::from_millis(open.ttl_ms));
    let (mut leader_version, mut failures) = (0, 0_u32);
    let mut failover = Failover::start(window, ttl);
    while let Some(route) = router.next_route().await {
        if route.leader_version != leader_version {
            (leader_version, failures) = (route.leader_version, 0);
        }
        // Spread out the reconnects only after a leader change. The same leader may have seen the connection close,
        // and then ends the session after a short grace period.
        let delay = if failures == 0 && !window.is_zero() && leader_term(topology) != last_leader {
            failover.delay(topology)
        } else {
            resume_delay(failures, ttl, entropy::random_fraction())
        };
        let AttemptResult::Completed(()) = router.delay_attempt(&route, delay).await else {
            continue;
        };
        failover.on_attempt();
        failures = failures.saturating_add(1);
        match attach(topology, router, route, open.clone()).await {
            AttachResult::Opened(stream) if is_same_session(&open, &stream.opened) => return Ok(stream),
            AttachResult::Opened(other) => {
                // The cluster opened a new session instead of resuming this one, so close the new one.
                let close = request(attach_request::Kind::Close(v1::CloseSession {}));
                let _ = other.requests.try_send(close);
                return Err(SessionEnd::Fenced);
            }
            AttachResult::Fenced => return Err(SessionEnd::Fenced),
            AttachResult::ClientClosed => break,
            AttachResult::Rejected(error) => {
                tracing::warn!(session, %error, "cannot resume the session; retrying")
            }
            AttachResult::Retry(why) => {
                tracing::debug!(session, why, "an attempt to resume the session failed")
            }
        }
    }
    Err(SessionEnd::Closed)
}

fn is_same_session(open: &v1::OpenSession, opened: &v1::SessionOpened) -> bool {
    opened.resumed && opened.session_id == open.session_id && opened.epoch == open.epoch
}

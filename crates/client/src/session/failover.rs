//! Decides when a session resumes at a new leader: "After a leader change" in docs/internals/client-protocol.md.

use std::time::Duration;

use quorate_host::entropy;
use tokio::time::Instant;

use super::state::failover_delay;
use crate::timers::{PATIENCE, keepalive};
use crate::topology::Topology;

/// Whether a session has no time to wait until the replicas have notified all their clients of a new leader.
pub(crate) fn is_urgent(ttl: Duration) -> bool {
    keepalive(ttl) < PATIENCE
}

/// Lasts from the end of a session's stream until the next one is open.
pub(crate) struct Failover {
    window: Duration,
    is_urgent: bool,
    /// `None` after the first attempt, whose redirect would bypass the replicas' stagger.
    waiting_since: Option<Instant>,
}

impl Failover {
    pub(crate) fn start(resume_within: Duration, ttl: Duration) -> Self {
        Self {
            window: resume_within.min(keepalive(ttl)),
            is_urgent: is_urgent(ttl),
            waiting_since: Some(Instant::now()),
        }
    }

    /// The delay before the first attempt at a new leader, or at another replica while no leader is known.
    pub(crate) fn delay(&self, topology: &Topology) -> Duration {
        let pause = failover_delay(self.window, entropy::random_fraction());
        let Some(since) = self.waiting_since.filter(|_| !self.is_urgent) else {
            return pause;
        };
        if !topology.knows_leader() {
            // The replicas notify their clients within this time, and the notification ends the delay.
            self.window.max(PATIENCE).saturating_sub(since.elapsed())
        } else if topology.is_hurried() {
            pause
        } else {
            pause.saturating_sub(since.elapsed())
        }
    }

    pub(crate) fn on_attempt(&mut self) {
        self.waiting_since = None;
    }
}

//! Checks that the cluster never ends the session of a live, reachable worker.
//!
//! Leader crashes, disk stalls and restarts must not cost a worker its session. A network fault may, because
//! the cluster cannot distinguish an unreachable worker from a dead one.

use std::time::Duration;

/// How long after a network fault a session may still end: the sum of its TTL, the grace period after a
/// disconnect, and the extension that a new leader gives it.
const EXPIRY_WINDOW: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(crate) struct SessionChecker {
    broken_at: Option<Duration>,
}

impl SessionChecker {
    /// Records that the network is broken now, or that replicas are without power.
    pub(crate) fn record_network_fault(&mut self, now: Duration) {
        self.broken_at = Some(now);
    }

    /// Checks a live worker's report that its session has ended.
    pub(crate) fn check_fenced(&self, worker: &str, now: Duration) -> Result<(), String> {
        match self.broken_at {
            Some(broken_at) if now <= broken_at + EXPIRY_WINDOW => Ok(()),
            _ => Err(format!(
                "the session of {worker} ended although it was alive and reachable"
            )),
        }
    }
}

/// Returns whether the checker gives the right results for a known history.
pub(crate) fn passes_self_test() -> bool {
    let second = Duration::from_secs;
    let mut sessions = SessionChecker::default();
    let fails_without_fault = sessions.check_fenced("a", second(9)).is_err();
    sessions.record_network_fault(second(10));
    let passes_within_window = sessions.check_fenced("a", second(12)).is_ok();
    let fails_after_window = sessions.check_fenced("a", second(20)).is_err();
    fails_without_fault && passes_within_window && fails_after_window
}

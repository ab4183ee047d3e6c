//! Keeps the time that openraft waits for the disk from counting towards an election timeout.
//!
//! openraft's task stalls while it syncs a vote, but its timers keep running. On a slow disk each election
//! would be replaced by the next before it could finish. So a replica neither requests nor grants a pre-vote
//! during such a wait, and shortly after it. A majority that is not waiting can still elect, so one stalled
//! disk blocks no election.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Records the waits of openraft's task. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct DiskWaitTracker {
    grace_max: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    is_waiting: bool,
    grace_until: Instant,
}

impl DiskWaitTracker {
    /// A wait is followed by a grace period of the same length, but at most `grace_max`. It gives the new
    /// leader's first heartbeat time to arrive.
    pub(crate) fn new(grace_max: Duration) -> Self {
        let state = State {
            is_waiting: false,
            grace_until: Instant::now(),
        };
        Self {
            grace_max,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Awaits `disk`. Only openraft's task calls this, so waits do not overlap.
    pub(crate) async fn wait<T>(&self, disk: impl Future<Output = T>) -> T {
        let began = Instant::now();
        self.state().is_waiting = true;
        let result = disk.await;
        let now = Instant::now();
        let mut state = self.state();
        state.is_waiting = false;
        state.grace_until = state.grace_until.max(now + (now - began).min(self.grace_max));
        result
    }

    /// Runs `pre_vote`. Returns `None` if it starts or ends during a disk wait or the following grace period.
    pub(crate) async fn run_unless_waiting<T>(&self, pre_vote: impl Future<Output = T>) -> Option<T> {
        if self.is_waiting_or_in_grace() {
            return None;
        }
        let response = pre_vote.await;
        (!self.is_waiting_or_in_grace()).then_some(response)
    }

    fn is_waiting_or_in_grace(&self) -> bool {
        let state = self.state();
        state.is_waiting || Instant::now() < state.grace_until
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

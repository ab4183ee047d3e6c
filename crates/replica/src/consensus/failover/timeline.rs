//! Records when each step of a failover first happened.
//!
//! Times are on the host's monotonic clock, so that `quorate bench failover` can combine the times of several
//! processes.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_host::Clock;

use crate::base::leadership::FailoverStep;

pub(crate) struct FailoverTimeline {
    clock: Arc<dyn Clock>,
    steps: Mutex<Vec<(FailoverStep, u64)>>,
}

impl FailoverTimeline {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            steps: Mutex::default(),
        })
    }

    /// Records that `step` happened now, unless it is already recorded.
    pub(crate) fn mark(&self, step: FailoverStep) {
        let now = self.clock.monotonic_ns();
        let mut steps = self.steps.lock();
        if !steps.iter().any(|(known, _)| *known == step) {
            steps.push((step, now));
        }
    }

    pub(crate) fn steps(&self) -> Vec<(FailoverStep, u64)> {
        self.steps.lock().clone()
    }

    pub(crate) fn clear(&self) {
        self.steps.lock().clear();
    }
}

//! Gives a worker the items that may crash it in batches: one at first, and more after each batch that it survives.

use quorate_types::LogTime;

const GROWTH: u64 = 4;
/// The time for a quick load, so that a batch has lasted before the next begins.
const LOAD_MS: u64 = 500;

/// The latest batch of a session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SuspectBatch {
    ends_at: LogTime,
    capacity: u64,
    count: u64,
}

impl SuspectBatch {
    pub(crate) fn has_ended(&self, now: LogTime) -> bool {
        now >= self.ends_at
    }

    pub(crate) fn has_room(&self) -> bool {
        self.count < self.capacity
    }

    pub(crate) fn add(&mut self, now: LogTime, run_ms: u64) {
        if self.has_ended(now) {
            (self.capacity, self.count) = (self.count * GROWTH, 0);
        }
        self.count += 1;
        self.ends_at = self.ends_at.max(LogTime(now.0.saturating_add(LOAD_MS + run_ms)));
    }
}

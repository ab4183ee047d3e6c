//! The times in which the leader was paused or too slow to plan. They count against no worker's deadline, because
//! orders and reports may have waited in the leader.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_types::LogTime;

/// This much of each pause counts, so that a leader that is always slow still finds a hang.
const COUNTED_MS: u64 = 100;
/// Older pauses extend no deadline.
const PAUSES_MAX: usize = 1_024;

/// While a deadline runs, the planner polls. So a long gap between two runs is a pause.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    last_run_at: Option<LogTime>,
    /// In log time, the latest first.
    gaps: VecDeque<Range<u64>>,
}

impl Pauses {
    pub(crate) fn record_run(&mut self, now: LogTime, gap_max_ms: u64) {
        let last = self.last_run_at.replace(now).unwrap_or(now);
        if now.0.saturating_sub(last.0) > gap_max_ms.max(COUNTED_MS) {
            self.gaps.push_front(last.0 + COUNTED_MS..now.0);
            self.gaps.truncate(PAUSES_MAX);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.gaps.clear();
    }

    fn paused_ms_since(&self, start: u64) -> u64 {
        let later = self.gaps.iter().take_while(|gap| gap.end > start);
        later.map(|gap| gap.end - gap.start.max(start)).sum()
    }

    /// The part that counts of a wait that has lasted for `waited_ms` until now.
    pub(crate) fn counted_ms(&self, waited_ms: u64, now: LogTime) -> u64 {
        waited_ms.saturating_sub(self.paused_ms_since(now.0.saturating_sub(waited_ms)))
    }

    /// When `allowed_ms` have counted since `start`, if no further pause comes.
    pub(crate) fn deadline(&self, start: LogTime, allowed_ms: u64) -> LogTime {
        LogTime(
            start
                .0
                .saturating_add(allowed_ms)
                .saturating_add(self.paused_ms_since(start.0)),
        )
    }
}

//! Finds out how much time the move of a data channel needs, if its workers report no progress.
//!
//! The channel is not served during an attempt, so a hung worker must not earn more time just by timing out. The
//! stored record of failures cannot help, because it is cleared when the channel has returned.

use std::collections::BTreeSet;

use quorate_coordinator::{CoordinatorState, WorkItemId, WorkerId};
use quorate_types::LogTime;

/// Timeouts alone raise a deadline no further than this.
const DOUBLED_MS_MAX: u64 = 1_200_000;
/// The same for a target that reports progress, which would have restarted the deadline if it were only slow.
const REPORTING_DOUBLED_MS_MAX: u64 = 60_000;

/// The attempts to move one channel that have timed out under this leader.
#[derive(Debug, Default)]
pub(crate) struct SlowMove {
    pub(crate) from: Option<WorkerId>,
    /// The names of the workers that have timed out.
    pub(crate) tried: BTreeSet<String>,
    last_deadline_ms: u64,
    returning_since: Option<LogTime>,
    /// How long `from` needed to take the channel back; `None` until it has.
    return_ms: Option<u64>,
}

impl SlowMove {
    pub(crate) fn record_timeout(&mut self, from: WorkerId, target: &str, deadline_ms: u64) {
        self.tried.insert(target.to_owned());
        (self.from, self.last_deadline_ms) = (Some(from), deadline_ms);
        (self.returning_since, self.return_ms) = (None, None);
    }

    /// Times the channel's return. Returns `false` once it has left for good.
    pub(crate) fn observe(&mut self, image: &CoordinatorState, work: WorkItemId, now: LogTime) -> bool {
        let Some(state) = image.work_state(work) else {
            return false;
        };
        if state.holder == self.from && self.return_ms.is_none() {
            let since = *self.returning_since.get_or_insert(now);
            self.return_ms = (state.failures == 0).then_some(now.0.saturating_sub(since.0));
        }
        state.holder == self.from || state.previous == self.from
    }

    /// The deadline grows only if the channel has nowhere else to go, or was slow on its working node too.
    pub(crate) fn next_deadline_ms(&self, is_last_option: bool, reports_progress: bool) -> u64 {
        let max_ms = if reports_progress {
            REPORTING_DOUBLED_MS_MAX
        } else {
            DOUBLED_MS_MAX
        };
        let needed_ms = self.return_ms.unwrap_or(0).saturating_mul(3);
        let least_ms = self
            .last_deadline_ms
            .saturating_mul(if is_last_option { 2 } else { 0 })
            .min(max_ms);
        // The return may have been slow because of an outage.
        needed_ms.clamp(least_ms, self.last_deadline_ms.saturating_mul(4))
    }
}

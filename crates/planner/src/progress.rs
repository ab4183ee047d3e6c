//! The progress that workers report between outcomes. Only the leader knows it, and a new leader restarts all
//! deadlines instead.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{Assignment, CoordinatorState, WorkItemId, WorkerId, WorkerProgress};
use quorate_types::{Epoch, LogTime};

/// The reports that have arrived since the last run.
pub(crate) type NewReports = BTreeMap<WorkerId, BTreeSet<WorkItemId>>;

/// What one worker has reported.
#[derive(Debug, Default)]
pub(crate) struct ReportedProgress {
    /// The part of the current wait for an outcome that is no stall. It is a duration, because that wait pauses
    /// while the worker is idle.
    pub(crate) excused_ms: u64,
    /// The last report that counted.
    pub(crate) last_at: Option<LogTime>,
    /// The last report on each pending item, and whether it was being released.
    steps: BTreeMap<(WorkItemId, bool), LogTime>,
    waited_ms: u64,
    /// Whether the last report that counted was the first on each of its items.
    has_only_begun: bool,
    /// Whether any item has had a second report.
    pub(crate) has_continued: bool,
}

impl ReportedProgress {
    /// Follows the worker's wait for an outcome, which becomes shorter when one arrives.
    pub(crate) fn observe(&mut self, waited_ms: u64) {
        self.excused_ms = self.excused_ms.min(waited_ms);
        // The wait also shrinks a little without an outcome: if a run comes between the stamp and the commit of
        // the entry that leaves the worker idle.
        if waited_ms < std::mem::replace(&mut self.waited_ms, waited_ms) / 2 {
            self.has_only_begun = false;
        }
    }

    /// Returns whether the worker has advanced. A hung worker can still begin one item after another, so that
    /// counts only once.
    pub(crate) fn record(
        &mut self,
        image: &CoordinatorState,
        (worker, epoch): (WorkerId, Epoch),
        items: &BTreeSet<WorkItemId>,
        now: LogTime,
    ) -> bool {
        let step = |work: &WorkItemId| {
            let assignment = image.assignment(worker, *work)?;
            assignment
                .is_pending(epoch)
                .then_some((*work, assignment.release))
        };
        self.steps.retain(|known, _| step(&known.0) == Some(*known));
        let (mut has_begun, mut has_continued) = (false, false);
        for step in items.iter().filter_map(step) {
            match self.steps.insert(step, now) {
                Some(_) => has_continued = true,
                None => has_begun = true,
            }
        }
        self.has_continued |= has_continued;
        let has_advanced = has_continued || (has_begun && !self.has_only_begun);
        if has_advanced {
            (self.last_at, self.has_only_begun) = (Some(now), !has_continued);
        }
        has_advanced
    }

    /// An assignment without a report of its own may be queued, so it advances with the others.
    pub(crate) fn advanced_at(&self, assignment: &Assignment) -> Option<LogTime> {
        let own = self.steps.get(&(assignment.work, assignment.release));
        own.copied().or(self.last_at)
    }
}

/// How long a worker has been busy since its last outcome.
pub(crate) fn waited_ms(progress: WorkerProgress, now: LogTime) -> u64 {
    let until = if progress.pending > 0 {
        now
    } else {
        progress.busy_since
    };
    until.0.saturating_sub(progress.advanced_at.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_that_commits_late_is_no_outcome() {
        let mut reported = ReportedProgress {
            has_only_begun: true,
            ..ReportedProgress::default()
        };
        for (waited_ms, is_outcome) in [(15_000, false), (14_990, false), (10, true)] {
            reported.observe(waited_ms);
            assert_eq!(reported.has_only_begun, !is_outcome, "{waited_ms}");
        }
    }
}

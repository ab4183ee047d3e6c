//! The progress that workers report between outcomes. Only the leader knows it, and a new leader restarts all
//! deadlines instead.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{Assignment, CoordinatorState, WorkItemId, WorkerId, WorkerProgress};
use quorate_types::{Epoch, LogTime};

/// The reports that have arrived since the last run.
pub(crate) type NewReports = BTreeMap<WorkerId, BTreeSet<WorkItemId>>;

/// An assignment that awaits an outcome. Loading and releasing one item are different tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    work: WorkItemId,
    is_release: bool,
}

impl Task {
    fn of(assignment: &Assignment) -> Self {
        Self {
            work: assignment.work,
            is_release: assignment.release,
        }
    }
}

/// What a report shows, the weaker first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Advance {
    /// It is the first report on its task.
    Began,
    Continued,
}

/// What one worker has reported.
#[derive(Debug, Default)]
pub(crate) struct ReportedProgress {
    /// The part of the current wait for an outcome that is no stall. It is a duration, because that wait pauses
    /// while the worker is idle.
    pub(crate) excused_ms: u64,
    /// When the last report counted.
    pub(crate) last_at: Option<LogTime>,
    /// What that report showed; `None` if an outcome has arrived since.
    last_advance: Option<Advance>,
    /// Whether any task has ever had a second report.
    pub(crate) has_continued: bool,
    /// The last report on each task, whether or not it counted.
    reported_at: BTreeMap<Task, LogTime>,
    /// The wait for an outcome at the previous run.
    waited_ms: u64,
}

impl ReportedProgress {
    /// Follows the worker's wait for an outcome, which becomes shorter when one arrives.
    pub(crate) fn observe(&mut self, waited_ms: u64) {
        // The wait also shrinks a little without an outcome: if a run comes between the stamp and the commit of
        // the entry that leaves the worker idle.
        let has_outcome = waited_ms < self.waited_ms / 2;
        if has_outcome {
            self.last_advance = None;
        }
        self.waited_ms = waited_ms;
        self.excused_ms = self.excused_ms.min(waited_ms);
    }

    /// Records reports on these items, and returns whether the worker has advanced.
    pub(crate) fn record(
        &mut self,
        image: &CoordinatorState,
        (worker, epoch): (WorkerId, Epoch),
        items: &BTreeSet<WorkItemId>,
        now: LogTime,
    ) -> bool {
        let current_task = |work: &WorkItemId| {
            let assignment = image.assignment(worker, *work)?;
            assignment.is_pending(epoch).then(|| Task::of(&assignment))
        };

        // Drop the tasks that have ended.
        self.reported_at
            .retain(|task, _| current_task(&task.work) == Some(*task));

        // Find the strongest of the new reports.
        let mut strongest = None;
        for task in items.iter().filter_map(current_task) {
            let advance = match self.reported_at.insert(task, now) {
                Some(_) => Advance::Continued,
                None => Advance::Began,
            };
            strongest = strongest.max(Some(advance));
        }

        strongest.is_some_and(|advance| self.count(advance, now))
    }

    /// Returns whether the advance counts. A hung worker can still begin one task after another.
    fn count(&mut self, advance: Advance, now: LogTime) -> bool {
        match advance {
            Advance::Began if self.last_advance == Some(Advance::Began) => return false,
            Advance::Began => {}
            Advance::Continued => self.has_continued = true,
        }
        self.last_advance = Some(advance);
        self.last_at = Some(now);
        true
    }

    /// Whether the worker has reported on this very order.
    pub(crate) fn has_begun(&self, assignment: &Assignment) -> bool {
        self.reported_at.get(&Task::of(assignment)) >= Some(&assignment.ordered_at)
    }

    /// An assignment without a report of its own may be queued, so it advances with the others.
    pub(crate) fn advanced_at(&self, assignment: &Assignment) -> Option<LogTime> {
        self.reported_at
            .get(&Task::of(assignment))
            .copied()
            .or(self.last_at)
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
            last_advance: Some(Advance::Began),
            ..ReportedProgress::default()
        };
        for (waited_ms, is_outcome) in [(15_000, false), (14_990, false), (10, true)] {
            reported.observe(waited_ms);
            assert_eq!(
                reported.count(Advance::Began, LogTime(1)),
                is_outcome,
                "{waited_ms}"
            );
        }
    }
}

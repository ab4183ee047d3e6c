//! The assignment state of one work item, and its transitions.
//!
//! An exclusive item is assigned to one worker at a time, and the next worker waits until the holder has
//! released it. Any other item stays with its holder until the next worker reports that it has loaded it. The
//! callers store the rows, and check that workers are live.

use quorate_types::LogTime;

use super::copy::{CopyFailures, WorkCopy};
use super::crashes::Crashes;
use super::failure::{Fault, Retry, WorkFailure};
use super::target::ItemTarget;
use crate::object_id::WorkerId;

/// An item is set aside when it has used up this many attempts.
pub(crate) const ATTEMPTS_MAX: u32 = 5;
const FAILED_ON_MAX: usize = 8;

/// The assignment state of a work item.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkState {
    /// The worker that the item is assigned to.
    pub holder: Option<WorkerId>,
    /// The worker that the item is moving to.
    pub next: Option<WorkerId>,
    /// The previous holder, which has yet to release the item.
    pub former: Option<WorkerId>,
    /// Whether the item is no longer needed. It is deleted once its last worker has released it.
    pub retired: bool,
    /// Rises when the item's content has changed and must be reloaded.
    pub generation: u32,
    /// The load that the item puts on a worker, in the unit of its kind.
    pub weight: u64,
    /// Items with a higher priority are placed first.
    pub priority: u32,
    /// The log time from which the item can be assigned: when it became unassigned, or when its backoff ends.
    pub free_at: LogTime,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The worker's message for the last failure.
    pub failure: String,
    /// After a manual move, the balancer leaves the item in place until this log time.
    pub stays_until: LogTime,
    /// The last few workers on which the item has failed, the latest last.
    pub failed_on: Vec<WorkFailure>,
    /// The time of the first failure while no worker served the item.
    pub failing_since: Option<LogTime>,
    /// How many failures since then were hangs. Below feature level 14, crashes count too.
    pub interruptions: u32,
    /// The attempts used up: only failures for which the item is to blame count.
    pub attempts: u32,
    /// The worker to which a data channel returns if its move fails.
    pub previous: Option<WorkerId>,
    /// Whether the holder of an exclusive item has timed out, and must release it.
    pub revoked: bool,
    /// Whether a move has begun, and the item has not been ready since.
    pub in_transit: bool,
    /// `None` without failures, and below feature level 13.
    pub retry: Option<Retry>,
    /// The copies of a pool's item. The holder has none.
    pub copies: Vec<WorkCopy>,
    /// `None` unless a copy has failed.
    pub copy_failures: Option<CopyFailures>,
    /// The id of the copy from which the holder's run began.
    pub promoted: Option<u64>,
    /// `None` unless a holder has crashed since the last lasting run, and below feature level 14.
    pub crashes: Option<Crashes>,
    /// Whether the holder runs an earlier payload.
    pub outdated: bool,
    /// Where the program wants a pool's item to run. Without a target, the planner chooses.
    pub target: Option<ItemTarget>,
    /// Whether the holder is not the target. That is so only if the target was set after the holder got the item.
    pub is_off_target: bool,
    /// Whether the holder must release the item, as for a move, although no next worker waits.
    pub is_stopping: bool,
}

/// Why a move is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MoveError {
    /// The item has another holder by now, is already moving, or is retired.
    Outdated,
}

impl WorkState {
    /// Whether the item is unassigned and not retired.
    pub fn needs_worker(&self) -> bool {
        self.holder.is_none() && !self.retired
    }

    /// Whether the item needs a worker that the planner chooses.
    pub(crate) fn is_queued(&self) -> bool {
        self.needs_worker() && self.target.is_none()
    }

    /// Whether the item is moving from one worker to another.
    pub fn is_moving(&self) -> bool {
        self.next.is_some() || self.former.is_some()
    }

    /// Whether the item fails on workers that can do other work, and so is rarely retried.
    pub fn is_set_aside(&self) -> bool {
        self.attempts >= ATTEMPTS_MAX && !self.retired
    }

    /// Whether the item is likely to fail again, so that a worker gets only a few of its like at once.
    pub fn is_throttled(&self) -> bool {
        let is_suspect = self.attempts > 0 || self.retry.is_none_or(|retry| retry.timeouts >= 2);
        self.is_set_aside() || self.loads_apart() || (self.interruptions >= 2 && is_suspect)
    }

    /// Whether its workers keep crashing before it is ready, so that it is retried apart from other such items.
    pub fn loads_apart(&self) -> bool {
        let loads = self.crashes.as_ref().and_then(|crashes| crashes.loads.as_ref());
        loads.is_some_and(|loads| loads.count > 1) && self.last_fault() == Some(Fault::Crashed)
    }

    /// The crashes of its holders since a run has lasted.
    pub fn run_crashes(&self) -> u32 {
        self.crashes.as_ref().map_or(0, |crashes| crashes.count)
    }

    /// The crashes of its holders, and of the workers that were preparing it.
    pub fn crash_count(&self) -> u32 {
        let of_copies = self.copy_failures.as_ref().map_or(0, |failures| failures.crashes);
        self.run_crashes().saturating_add(of_copies)
    }

    /// An item that is ready has disproved that it cannot be loaded.
    pub(crate) fn clear_load_crashes(&mut self) {
        if let Some(crashes) = &mut self.crashes {
            crashes.loads = None;
        }
        if self.is_set_aside() && self.last_fault() == Some(Fault::Crashed) {
            self.attempts = 0;
        }
    }

    /// A worker's copy of the item.
    pub fn copy_on(&self, worker: WorkerId) -> Option<WorkCopy> {
        self.copies.iter().find(|copy| copy.worker == worker).copied()
    }

    /// Whether the holder keeps serving because the target of a move is still preparing.
    pub fn awaits_copy(&self) -> bool {
        self.copies
            .iter()
            .any(|copy| Some(copy.worker) == self.next && !copy.ready)
    }

    /// Removes a copy, and cancels a move that waits for it.
    pub(crate) fn remove_copy(&mut self, worker: WorkerId) -> Option<WorkCopy> {
        if self.next == Some(worker) && self.awaits_copy() {
            self.cancel_move();
        }
        let at = self.copies.iter().position(|copy| copy.worker == worker)?;
        Some(self.copies.remove(at))
    }

    pub(crate) fn cancel_move(&mut self) {
        (self.next, self.previous, self.in_transit) = (None, None, false);
    }

    /// How the item failed last.
    pub fn last_fault(&self) -> Option<Fault> {
        self.failed_on.last().map(|failure| failure.fault)
    }

    /// The item's failures on the worker with this name.
    pub fn failure_on(&self, worker: &str) -> Option<&WorkFailure> {
        self.failed_on.iter().find(|failure| failure.worker == worker)
    }

    pub(crate) fn add_failure(&mut self, worker: &str, fault: Fault, why: &str, now: LogTime, alone: bool) {
        self.failures = self.failures.saturating_add(1);
        why.clone_into(&mut self.failure);
        let first_at = self.failure_on(worker).map_or(now, |failure| failure.first_at);
        self.failed_on.retain(|failure| failure.worker != worker);
        if self.failed_on.len() >= FAILED_ON_MAX {
            self.failed_on.remove(0);
        }
        self.failed_on.push(WorkFailure {
            worker: worker.to_owned(),
            fault,
            first_at,
            last_at: now,
            alone,
        });
    }

    pub(crate) fn clear_failures(&mut self) {
        (self.failures, self.interruptions, self.attempts) = (0, 0, 0);
        (self.retry, self.crashes) = (None, None);
        (self.failure, self.failed_on, self.failing_since) = (String::new(), Vec::new(), None);
    }

    pub(crate) fn can_be_deleted(&self) -> bool {
        self.retired && self.workers().next().is_none()
    }

    fn workers(&self) -> impl Iterator<Item = WorkerId> {
        [self.holder, self.next, self.former].into_iter().flatten()
    }

    /// The workers that have an assignment for the item, and whether each must release it. A worker that
    /// waits for an exclusive item has no assignment yet.
    pub(crate) fn assigned_workers(&self, exclusive: bool) -> impl Iterator<Item = (WorkerId, bool)> + use<> {
        let holder = self.holder.map(|worker| {
            (
                worker,
                self.retired
                    || self.revoked
                    || self.is_stopping
                    || (exclusive && self.next.is_some() && !self.awaits_copy()),
            )
        });
        let next = self
            .next
            .filter(|_| !exclusive)
            .map(|worker| (worker, self.retired));
        let former = self.former.map(|worker| (worker, true));
        [holder, next, former].into_iter().flatten()
    }

    /// Assigns the item to `to`, if `from` still holds it. The balancer leaves it there until `pinned_until`.
    pub(crate) fn assign(
        &mut self,
        from: Option<WorkerId>,
        to: WorkerId,
        pinned_until: LogTime,
    ) -> Result<(), MoveError> {
        if self.retired || self.is_moving() || self.is_stopping || self.holder != from || from == Some(to) {
            return Err(MoveError::Outdated);
        }
        match from {
            // `free_at` has no meaning now, and a zero saves space in millions of rows.
            None => (self.holder, self.free_at) = (Some(to), LogTime(0)),
            Some(_) => self.next = Some(to),
        }
        self.stays_until = pinned_until;
        Ok(())
    }

    /// Records that a worker holds the item. If the item was moving to that worker, it becomes the holder.
    pub(crate) fn record_held(&mut self, exclusive: bool, worker: WorkerId) {
        if !exclusive && self.next == Some(worker) {
            self.former = self.holder.replace(worker);
            self.next = None;
        }
        self.previous = None;
        self.in_transit &= self.next.is_some();
    }

    /// Records that a worker has released the item, or is gone. If it was the holder, the next or the former
    /// worker takes over, or else the item becomes unassigned.
    pub(crate) fn unassign(&mut self, worker: WorkerId, now: LogTime) {
        if self.next.or(self.holder) == Some(worker) {
            self.stays_until = LogTime(0);
        }
        for slot in [&mut self.next, &mut self.former] {
            if *slot == Some(worker) {
                *slot = None;
            }
        }
        if self.holder == Some(worker) {
            (self.holder, self.revoked) = (None, false);
            // A standby may be ready sooner than the target, so the planner chooses again.
            if self.awaits_copy() {
                self.cancel_move();
            }
            if self.next.is_none() && self.previous == Some(worker) {
                self.previous = None;
            }
            if !self.retired {
                self.choose_holder(now);
            }
        }
    }

    pub(crate) fn retire(&mut self, exclusive: bool) {
        self.retired = true;
        self.copies.clear();
        (self.target, self.is_off_target) = (None, false);
        if exclusive {
            self.next = None;
        }
    }

    /// Cancels the retirement.
    pub(crate) fn revive(&mut self, now: LogTime) {
        self.retired = false;
        if self.holder.is_none() {
            self.choose_holder(now);
        }
    }

    /// Makes the next, the former or the previous worker the holder. Without any, the item becomes unassigned.
    fn choose_holder(&mut self, now: LogTime) {
        // The previous worker would load the item again, so the planner chooses a ready standby.
        let has_standby = self.copies.iter().any(|copy| copy.ready);
        self.holder = self
            .next
            .take()
            .or(self.former.take())
            .or_else(|| self.previous.take().filter(|_| !has_standby));
        if self.holder.is_none() {
            let retry_at = self
                .retry
                .map(|retry| retry.at)
                .or_else(|| self.legacy_retry_at());
            self.free_at = retry_at.map_or(now, |retry_at| retry_at.max(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: WorkerId = WorkerId(1);
    const B: WorkerId = WorkerId(2);
    const C: WorkerId = WorkerId(3);

    type Step = fn(&mut WorkState);

    /// Formats the assignments as text. A is 1, B is 2, and an `x` marks a worker that must release the item.
    fn format_assignments(work_state: &WorkState, exclusive: bool) -> String {
        let mut parts: Vec<_> = work_state
            .assigned_workers(exclusive)
            .map(|(worker, must_release)| format!("{worker}{}", if must_release { "x" } else { "" }))
            .collect();
        parts.sort_unstable();
        if work_state.needs_worker() {
            parts.push(format!("free at {}", work_state.free_at.0));
        }
        if work_state.can_be_deleted() {
            parts.push("deletable".into());
        }
        parts.join(" ")
    }

    fn assign(from: Option<WorkerId>, to: WorkerId) -> impl Fn(&mut WorkState) {
        move |work_state| {
            work_state
                .assign(from, to, LogTime(7))
                .expect("the move is valid")
        }
    }

    #[test]
    fn exclusive_item_is_never_assigned_to_two_workers() {
        let cases: Vec<(&str, Vec<Step>, &str)> = vec![
            ("never assigned", vec![], "free at 0"),
            ("assigned to A", vec![|s| assign(None, A)(s)], "1"),
            (
                "moving from A to B",
                vec![|s| assign(None, A)(s), |s| assign(Some(A), B)(s)],
                "1x",
            ),
            (
                "A has released the moving item",
                vec![|s| assign(None, A)(s), |s| assign(Some(A), B)(s), |s| {
                    s.unassign(A, LogTime(9))
                }],
                "2",
            ),
            (
                "B is gone before A releases the item",
                vec![|s| assign(None, A)(s), |s| assign(Some(A), B)(s), |s| {
                    s.unassign(B, LogTime(9))
                }],
                "1",
            ),
            (
                "both workers are gone",
                vec![
                    |s| assign(None, A)(s),
                    |s| assign(Some(A), B)(s),
                    |s| s.unassign(B, LogTime(8)),
                    |s| s.unassign(A, LogTime(9)),
                ],
                "free at 9",
            ),
            ("retired", vec![|s| assign(None, A)(s), |s| s.retire(true)], "1x"),
            (
                "retired and released",
                vec![|s| assign(None, A)(s), |s| s.retire(true), |s| {
                    s.unassign(A, LogTime(9))
                }],
                "deletable",
            ),
            (
                "revived before A released the item",
                vec![|s| assign(None, A)(s), |s| s.retire(true), |s| {
                    s.revive(LogTime(9))
                }],
                "1",
            ),
            (
                "failed twice",
                vec![
                    |s| assign(None, A)(s),
                    |s| s.record_failure(A, "disk full", LogTime(1)),
                    |s| assign(None, B)(s),
                    |s| s.record_failure(B, "disk full", LogTime(1)),
                ],
                "free at 501",
            ),
        ];
        for (name, steps, want) in cases {
            let mut work_state = WorkState::default();
            steps.iter().for_each(|step| step(&mut work_state));
            assert_eq!(format_assignments(&work_state, true), want, "{name}");
        }
    }

    #[test]
    fn non_exclusive_item_stays_until_the_next_worker_holds_it() {
        let moving: [Step; 2] = [|s| assign(None, A)(s), |s| assign(Some(A), B)(s)];
        let cases: Vec<(&str, Vec<Step>, &str)> = vec![
            ("B is still loading", vec![], "1 2"),
            ("B holds the item", vec![|s| s.record_held(false, B)], "1x 2"),
            (
                "B holds the item, and A has released it",
                vec![|s| s.record_held(false, B), |s| s.unassign(A, LogTime(9))],
                "2",
            ),
            ("the target B is gone", vec![|s| s.unassign(B, LogTime(9))], "1"),
            ("the holder A is gone", vec![|s| s.unassign(A, LogTime(9))], "2"),
            (
                "B is gone after loading the item, so A keeps the item",
                vec![|s| s.record_held(false, B), |s| s.unassign(B, LogTime(9))],
                "1",
            ),
            (
                "A reports again that it holds the item",
                vec![|s| s.record_held(false, A)],
                "1 2",
            ),
            ("retired", vec![|s| s.retire(false)], "1x 2x"),
            (
                "retired, released by A, then revived",
                vec![|s| s.retire(false), |s| s.unassign(A, LogTime(8)), |s| {
                    s.revive(LogTime(9))
                }],
                "2",
            ),
        ];
        for (name, steps, want) in cases {
            let mut work_state = WorkState::default();
            moving.iter().chain(&steps).for_each(|step| step(&mut work_state));
            assert_eq!(format_assignments(&work_state, false), want, "{name}");
        }
    }

    #[test]
    fn outdated_move_is_rejected() {
        let mut work_state = WorkState::default();
        assert!(
            work_state.assign(Some(A), B, LogTime(0)).is_err(),
            "the item is unassigned"
        );
        assign(None, A)(&mut work_state);
        assert!(
            work_state.assign(None, B, LogTime(0)).is_err(),
            "the item is already assigned"
        );
        assert!(
            work_state.assign(Some(A), A, LogTime(0)).is_err(),
            "A already holds the item"
        );
        assign(Some(A), B)(&mut work_state);
        assert!(
            work_state.assign(Some(A), C, LogTime(0)).is_err(),
            "the item is already moving"
        );
        work_state.retire(false);
        assert!(
            work_state.assign(Some(A), C, LogTime(0)).is_err(),
            "the item is retired"
        );
    }

    #[test]
    fn manual_move_is_pinned_until_its_worker_leaves() {
        let cases: [(&str, Step, u64); 4] = [
            ("A releases the item", |s| s.unassign(A, LogTime(1)), 7),
            ("B holds the item", |s| s.record_held(false, B), 7),
            ("the target B is gone", |s| s.unassign(B, LogTime(1)), 0),
            ("the target B fails", |s| s.record_failure(B, "", LogTime(1)), 0),
        ];
        for (name, step, want) in cases {
            let mut work_state = WorkState::default();
            assign(None, A)(&mut work_state);
            assign(Some(A), B)(&mut work_state);
            step(&mut work_state);
            assert_eq!(work_state.stays_until, LogTime(want), "{name}");
        }
    }

    #[test]
    fn backoff_does_not_overflow() {
        let mut work_state = WorkState::default();
        for _ in 0..100 {
            work_state.record_failure(A, "", LogTime(0));
        }
        // A was not the holder, so its failures are counted but set no backoff.
        assert_eq!((work_state.failures, work_state.free_at), (100, LogTime(0)));
        assign(None, A)(&mut work_state);
        work_state.record_failure(A, "", LogTime(u64::MAX));
        assert_eq!(work_state.free_at, LogTime(u64::MAX));
    }
}

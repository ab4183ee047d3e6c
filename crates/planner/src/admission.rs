//! How far a worker is trusted. That limits what it takes from others, but only ranks it for work without an owner.

use quorate_coordinator::{Fault, WorkItemId, WorkKind, WorkState, backoff_end};
use quorate_types::LogTime;

use crate::workers::LiveWorker;

/// After its first success a worker may have a [`SHORT_QUEUE`] of items, and twice as many after each doubling time.
const DOUBLING_MS: u64 = 1_000;
/// The items of a draining worker will stop soon anyway, so a doubt about the next worker counts for less.
const DRAIN_DOUBLING_MS: u64 = 100;

/// So many loads are assumed to run at once on any worker.
pub(crate) const SHORT_QUEUE: u64 = 4;

impl LiveWorker {
    /// Whether an item would be out of service behind loads that no budget covers.
    pub(crate) fn has_queue(&self, kind: WorkKind) -> bool {
        kind == WorkKind::DataChannel && self.pending() >= self.arriving + SHORT_QUEUE
    }

    /// Whether the worker is a last resort for a worse reason than restarts.
    pub(crate) fn cannot_load(&self, kind: WorkKind) -> bool {
        self.is_last_resort(kind) && !self.only_restarts(kind)
    }

    pub(crate) fn has_free_slot(&self, kind: WorkKind) -> bool {
        self.count(kind)
            < if kind.is_task() {
                self.profile.slots
            } else {
                self.items_max
            }
    }

    /// Whether the worker has time for an item that is likely to fail. Each one that recovers makes room for more.
    pub(crate) fn admits_throttled(&self, state: &WorkState) -> bool {
        let window = if state.last_fault() == Some(Fault::Failed) {
            2
        } else {
            1
        };
        self.progress
            .is_none_or(|progress| progress.pending < window + 4 * progress.recovered)
    }

    /// Whether the worker may get an item that another worker could run. Until it is proven, it gets one trial.
    pub(crate) fn admits_move(&self, kind: WorkKind, now: LogTime) -> bool {
        self.admits(kind, now, DOUBLING_MS)
    }

    pub(crate) fn admits_move_from(&self, from: &Self, kind: WorkKind, now: LogTime) -> bool {
        self.admits(
            kind,
            now,
            if from.draining {
                DRAIN_DOUBLING_MS
            } else {
                DOUBLING_MS
            },
        )
    }

    fn admits(&self, kind: WorkKind, now: LogTime, doubling_ms: u64) -> bool {
        if !self.has_free_slot(kind) || self.is_silent {
            return false;
        }
        if self.is_proven(kind) {
            return self.count(kind) < SHORT_QUEUE << (self.working_ms(now) / doubling_ms).min(32);
        }
        self.arriving == 0
            && !(self.has_ready_trial(kind) && self.faults_in(kind).is_some())
            && self
                .doubted_until
                .is_none_or(|at| now >= at && self.count(kind) == 0)
            && self.faults_in(kind).is_none_or(|faults| now >= faults.retry_at())
    }

    /// Whether the item has timed out on this worker.
    pub(crate) fn has_timed_out(&self, state: &WorkState) -> bool {
        let failure = state.failure_on(&self.profile.name);
        failure.is_some_and(|failure| failure.fault == Fault::Hung)
    }

    /// Whether this run will clear the worker's record if it lasts. No optional move may end it.
    pub(crate) fn is_on_trial_with(&self, work: WorkItemId) -> bool {
        self.has_ready_trial(work.kind())
            && self
                .faults_in(work.kind())
                .is_some_and(|faults| faults.trial() == Some(work))
    }

    pub(crate) fn has_ready_trial(&self, kind: WorkKind) -> bool {
        self.trials.iter().any(|(tried, _)| *tried == kind)
    }

    /// When the item last failed on this worker. One crash says nothing about the two.
    pub(crate) fn last_failed(&self, state: &WorkState) -> Option<LogTime> {
        let failure = state.failure_on(&self.profile.name)?;
        (failure.fault != Fault::Crashed || state.failures > 1).then_some(failure.last_at)
    }

    /// Whether a move of the item to this worker has failed too recently to be tried again.
    pub(crate) fn has_just_failed(&self, state: &WorkState, now: LogTime) -> bool {
        // Crashes of its holders say nothing about a move of an item that has been ready since.
        if state.failures == state.run_crashes() && !state.loads_apart() {
            return false;
        }
        let max_ms = if state.last_fault() == Some(Fault::Failed) {
            8_000
        } else {
            60_000
        };
        self.last_failed(state)
            .is_some_and(|at| now < backoff_end(at, state.failures, 2_000, max_ms))
    }
}

//! Decides how much work a worker may get now, given its failures.

use quorate_coordinator::{Fault, WorkKind, WorkState, backoff_end};
use quorate_types::LogTime;

use crate::workers::{LiveWorker, WorkerPool};

/// The limit on a failing worker's pending assignments is this, halved for each item that it has failed.
const FAILING_PENDING_MAX: u64 = 16;
/// The limit for other workers during an outage, so that the first one to recover does not get everything.
const OUTAGE_PENDING_MAX: u64 = 64;
const OUTAGE_ENDS_AFTER_MS: u64 = 5_000;
/// Moves wait this long for a new worker's first item, instead of going to fuller workers and moving again.
const FIRST_TRIAL_WAIT_MS: u64 = 5_000;
/// A move that must happen waits this long for an unproven worker's other item.
const BLOCKED_AFTER_MS: u64 = 20_000;

/// The kinds of work that at least half of the workers have just failed.
pub(crate) fn outages(pool: &WorkerPool, now: LogTime) -> Vec<WorkKind> {
    let is_outage = |kind: &WorkKind| {
        let workers = || pool.live.iter().filter(|worker| worker.accepts(*kind));
        let failing = pool
            .live
            .iter()
            .filter_map(|worker| worker.faults_in(*kind))
            .filter(|faults| !faults.sick && now.0.saturating_sub(faults.failed_at.0) < OUTAGE_ENDS_AFTER_MS)
            .count();
        failing > 0 && 2 * failing >= workers().count()
    };
    WorkKind::ALL.iter().copied().filter(is_outage).collect()
}

impl LiveWorker {
    /// Whether work that is not being served should avoid this worker, because a failure is likely or costly.
    pub(crate) fn is_last_resort(&self, kind: WorkKind) -> bool {
        self.faults_in(kind)
            .is_some_and(|faults| faults.sick || faults.fault != Fault::Failed)
    }

    pub(crate) fn has_free_slot(&self, kind: WorkKind) -> bool {
        !kind.is_task() || self.count(kind) < self.profile.slots
    }

    /// Whether the worker may get an item that has no worker.
    pub(crate) fn admits_new(&self, kind: WorkKind, now: LogTime, is_outage: bool) -> bool {
        self.has_free_slot(kind)
            && match self.faults_in(kind) {
                None => !is_outage || self.pending() < OUTAGE_PENDING_MAX,
                Some(faults) if faults.sick || faults.is_widespread() => {
                    self.pending() == 0 && now >= faults.urgent_retry_at()
                }
                Some(faults) => self.pending() < FAILING_PENDING_MAX >> faults.items.len(),
            }
    }

    /// Whether the worker may get an item that another worker holds. Until it is proven, it gets one at a time.
    pub(crate) fn admits_move(&self, kind: WorkKind, now: LogTime) -> bool {
        self.is_proven(kind) || (self.pending() == 0 && self.is_retry_due(kind, now))
    }

    /// Whether the worker may get an item that must leave another worker, although it is not idle. Work that hangs
    /// everywhere could keep it busy and unproven for ever. The moved item is served meanwhile.
    pub(crate) fn admits_move_beside_hang(&self, kind: WorkKind, now: LogTime) -> bool {
        !kind.is_exclusive()
            && !self.is_target
            && self.is_retry_due(kind, now)
            && self.progress.is_some_and(|progress| {
                progress.pending == 1 && now.0.saturating_sub(progress.busy_since.0) >= BLOCKED_AFTER_MS
            })
    }

    pub(crate) fn is_retry_due(&self, kind: WorkKind, now: LogTime) -> bool {
        self.faults_in(kind).is_none_or(|faults| now >= faults.retry_at())
    }

    pub(crate) fn is_worth_waiting_for(&self, now: LogTime) -> bool {
        let busy_ms = self
            .progress
            .map(|progress| now.0.saturating_sub(progress.busy_since.0));
        self.faults.is_empty() && busy_ms.is_some_and(|busy_ms| busy_ms < FIRST_TRIAL_WAIT_MS)
    }

    /// When the item last failed on this worker, unless the worker seems to have been repaired since.
    pub(crate) fn last_failed(&self, kind: WorkKind, state: &WorkState) -> Option<LogTime> {
        let failure = state.failure_on(&self.profile.name)?;
        let succeeded_at = self.progress.and_then(|progress| progress.succeeded_at(kind));
        let is_repaired =
            failure.fault == Fault::Failed && state.attempts == 0 && succeeded_at > Some(failure.last_at);
        (!is_repaired).then_some(failure.last_at)
    }

    /// Whether a move of the item to this worker has failed too recently to be tried again.
    pub(crate) fn has_just_failed(&self, state: &WorkState, now: LogTime) -> bool {
        state.failure_on(&self.profile.name).is_some_and(|failure| {
            let max_ms = match failure.fault {
                Fault::Failed => 8_000,
                Fault::Hung | Fault::Crashed => 60_000,
            };
            now < backoff_end(failure.last_at, state.failures, 2_000, max_ms)
        })
    }
}

//! The delays and thresholds of feature levels below 14. Old log entries depend on them, so they never change.

use quorate_types::LogTime;

use super::copy::{CopyFailures, WorkCopy};
use super::failure::{Fault, LASTED_MS, Retry, backoff_end, proof_ms};
use super::faults::WorkerFaults;
use super::item::{WorkItemId, WorkKind};
use super::state::{ATTEMPTS_MAX, WorkState};
use crate::object_id::WorkerId;

/// The delay before a failed work item is assigned again. It doubles with each further failure.
const BACKOFF_MS: u64 = 250;
const BACKOFF_MS_MAX: u64 = 60_000;
/// The longest delay after an error that may be due to an outage.
const OUTAGE_BACKOFF_MS_MAX: u64 = 2_000;
const ITEMS_MAX: usize = 4;

impl Retry {
    pub(crate) fn add_run(&mut self, age_ms: u64, stay_ms: u64) {
        if self.longest_ms == 0 || age_ms < self.shortest_ms {
            self.shortest_ms = age_ms;
        }
        (self.longest_ms, self.stay_ms) = (self.longest_ms.max(age_ms), stay_ms);
    }

    /// How long a worker must have run other items for its crash to be evidence against this one. The more the
    /// item's runs vary, the longer a worker can survive by chance.
    pub(crate) fn witness_ms(&self) -> u64 {
        let spread_ms = self.longest_ms.saturating_sub(self.shortest_ms).min(LASTED_MS);
        proof_ms(self.longest_ms.max(self.stay_ms)) + 2 * spread_ms
    }
}

impl WorkState {
    /// The hangs and crashes that chance does not explain. Workers also die for other reasons, and the longer an item
    /// runs between two crashes, the likelier that is.
    pub fn strikes(&self) -> u32 {
        let excused = self.retry.map_or(0, |retry| retry.longest_ms / 4_000).min(8);
        self.interruptions.saturating_sub(excused as u32)
    }

    /// If the item is suspected of crashing workers: how many suspects may run on one worker, itself included.
    pub fn batch_max(&self) -> Option<u64> {
        Some(self.retry?.batch_max).filter(|count| *count > 0)
    }

    /// Whether the item may be what hangs or crashes its workers. Only a worker with nothing else to do can tell.
    pub fn needs_idle_worker(&self) -> bool {
        self.interruptions >= 2
    }

    /// When the backoff ends. Even an item that is set aside is retried, because that verdict can be wrong.
    pub(super) fn legacy_retry_at(&self) -> Option<LogTime> {
        let last = self.failing_since.and(self.failed_on.last())?;
        let times_set_aside = self.attempts.saturating_sub(ATTEMPTS_MAX - 1);
        let (failures, first_ms, max_ms) = match (last.fault, self.is_set_aside()) {
            (Fault::Hung | Fault::Crashed, true) if self.interruptions > 2 => {
                (times_set_aside.min(self.interruptions - 2), 600_000, 86_400_000)
            }
            (_, true) => (times_set_aside, 8_000, BACKOFF_MS_MAX),
            (Fault::Crashed, false) => (self.interruptions, BACKOFF_MS, BACKOFF_MS_MAX),
            (Fault::Failed | Fault::Hung, false) => (self.failures, BACKOFF_MS, OUTAGE_BACKOFF_MS_MAX),
        };
        Some(backoff_end(last.last_at, failures, first_ms, max_ms))
    }

    /// Records a failure below feature level 11. If the item becomes unassigned, it waits for a backoff.
    pub(crate) fn record_failure(&mut self, worker: WorkerId, failure: &str, now: LogTime) {
        self.failures = self.failures.saturating_add(1);
        failure.clone_into(&mut self.failure);
        self.unassign(
            worker,
            backoff_end(now, self.failures, BACKOFF_MS, BACKOFF_MS_MAX),
        );
    }
}

impl CopyFailures {
    pub(crate) fn add_at_level_13(&mut self, copy: &WorkCopy, fault: Fault, now: LogTime) {
        self.count_on(copy.worker, now);
        if fault == Fault::Crashed {
            let unit_ms = 250 + copy.id % 32 * 4;
            self.retry_at = backoff_end(now, self.count.saturating_mul(3), unit_ms, 1_000 * unit_ms);
        }
    }
}

impl WorkerFaults {
    pub(crate) fn add(&mut self, work: WorkItemId, fault: Fault, why: &str, now: LogTime) {
        self.items.retain(|item| *item != work);
        self.items.insert(0, work);
        self.items.truncate(ITEMS_MAX);
        if now >= self.urgent_retry_at() {
            (self.rounds, self.failed_at) = (self.rounds.saturating_add(1), now);
        }
        (self.fault, self.why) = (fault, why.to_owned());
    }

    /// Whether so many items have failed that bad work is an unlikely cause.
    pub fn is_widespread(&self) -> bool {
        self.items.len() >= 3
    }

    /// When the worker may be tried again with work that no healthy worker can take.
    pub fn urgent_retry_at(&self) -> LogTime {
        backoff_end(self.failed_at, self.rounds, 250, 2_000)
    }

    /// When the worker may be tried again with any other work.
    pub(super) fn legacy_retry_at(&self) -> LogTime {
        // A trial interrupts a data channel: briefly if it ends with an error, and otherwise for seconds.
        let (first_ms, max_ms) = match (self.kind, self.fault) {
            (WorkKind::DataChannel, Fault::Hung | Fault::Crashed) if self.sick => (60_000, 600_000),
            (WorkKind::DataChannel, Fault::Hung) => (30_000, 30_000),
            // An index is incomplete while a trial hangs, so the other nodes need time between trials to finish it.
            (WorkKind::IndexTask, Fault::Hung) if self.sick => (15_000, 300_000),
            (WorkKind::IndexTask, Fault::Hung) => (5_000, 5_000),
            _ if self.sick => (1_000, 60_000),
            _ => return self.urgent_retry_at(),
        };
        backoff_end(self.failed_at, self.rounds, first_ms, max_ms)
    }
}

//! The ways in which an assignment fails.

use quorate_format::v1;
use quorate_state::{coded_enum, stored_struct};
use quorate_types::LogTime;

coded_enum! {
    /// How an assignment failed: with an error, without a report in time, or with the worker's process.
    Fault {
        Failed = 1 => "fails",
        Hung = 2 => "hangs",
        Crashed = 3 => "crashes",
    }
}

/// The end of one run or session.
pub(crate) struct Failure<'a> {
    pub(crate) worker: &'a str,
    pub(crate) fault: Fault,
    pub(crate) why: &'a str,
    pub(crate) at: LogTime,
    /// How long it had worked.
    pub(crate) age_ms: u64,
    pub(crate) alone: bool,
}

/// The failures of one work item on one worker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkFailure {
    /// The worker's name, which outlasts a crash, unlike its id.
    pub worker: String,
    pub fault: Fault,
    pub first_at: LogTime,
    pub last_at: LogTime,
    /// Whether no other item can have caused the last one.
    pub alone: bool,
}

/// How an item that has failed is tried again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retry {
    pub(crate) at: LogTime,
    /// How long it may wait for a worker on which the next crash would tell it from other items.
    pub wait_ms: u64,
    /// How long a run must last to clear the failures, and when the current one will have.
    pub(crate) proof_ms: u64,
    pub(crate) review_at: Option<LogTime>,
    /// The number of missed deadlines.
    pub timeouts: u32,
    /// The longest and shortest times for which it was ready between two crashes. Only level 13 sets the second.
    pub(crate) longest_ms: u64,
    pub(crate) shortest_ms: u64,
    /// How long it had been on its worker at the last crash, including its load. Only level 13 sets it.
    pub(crate) stay_ms: u64,
    /// How many suspects may run together with it, itself included; 0 unless it is suspected of a crash.
    pub batch_max: u64,
}

impl Retry {
    /// Clears what the search of feature level 13 has left.
    pub(crate) fn leave_search(&mut self) {
        (self.batch_max, self.wait_ms) = (0, 0);
    }

    /// Clears only the wait of that search.
    pub(crate) fn end_wait(&mut self) {
        self.wait_ms = 0;
    }

    /// Whether the item was not ready when it last failed.
    pub fn was_loading(&self) -> bool {
        self.proof_ms == proof_ms(0)
    }
}

/// A run that has been ready for this long has lasted, whatever came before.
pub(crate) const LASTED_MS: u64 = 90_000;

/// How long a run must last to disprove a failure that came after `age_ms`.
pub(crate) fn proof_ms(age_ms: u64) -> u64 {
    (age_ms.min(LASTED_MS) * 3 / 2 + 2_000).min(LASTED_MS)
}

pub(crate) fn after(time: LogTime, ms: u64) -> LogTime {
    LogTime(time.0.saturating_add(ms))
}

pub(crate) fn elapsed_ms(since: LogTime, now: LogTime) -> u64 {
    now.0.saturating_sub(since.0)
}

stored_struct! {
    Retry <=> v1::WorkRetry { wait_ms, proof_ms, timeouts, longest_ms, shortest_ms, stay_ms, batch_max; at_ms: at, review_at_ms: review_at }
    WorkFailure <=> v1::WorkFailure { worker, fault, alone; first_at_ms: first_at, last_at_ms: last_at }
}

/// The end of a delay that is `first_ms` after one failure, and doubles with each further one up to `max_ms`.
pub fn backoff_end(failed_at: LogTime, failures: u32, first_ms: u64, max_ms: u64) -> LogTime {
    let delay_ms = first_ms << failures.saturating_sub(1).min(16);
    LogTime(failed_at.0.saturating_add(delay_ms.min(max_ms)))
}

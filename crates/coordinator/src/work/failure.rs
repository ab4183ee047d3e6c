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

/// The failures of one work item on one worker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkFailure {
    /// The worker's name, which outlasts a crash, unlike its id.
    pub worker: String,
    pub fault: Fault,
    pub first_at: LogTime,
    pub last_at: LogTime,
}

stored_struct! {
    WorkFailure <=> v1::WorkFailure { worker, fault; first_at_ms: first_at, last_at_ms: last_at }
}

/// The end of a delay that is `first_ms` after one failure, and doubles with each further one up to `max_ms`.
pub fn backoff_end(failed_at: LogTime, failures: u32, first_ms: u64, max_ms: u64) -> LogTime {
    let delay_ms = first_ms << failures.saturating_sub(1).min(16);
    LogTime(failed_at.0.saturating_add(delay_ms.min(max_ms)))
}

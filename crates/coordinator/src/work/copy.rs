//! Copies: the items of a pool that workers prepare without owning them, as standbys or ahead of a move.
//!
//! A copy has no token, so it can be removed without waiting for its worker. Whenever a worker becomes the holder of
//! an item of which it has a copy, that copy is promoted to the run.

use quorate_format::v1;
use quorate_state::{coded_enum, stored_struct};
use quorate_types::LogTime;

use super::failure::{Fault, backoff_end};
use crate::object_id::WorkerId;

pub(crate) const STANDBYS_MAX: u64 = 2;
const FAILED_WORKERS_MAX: usize = 8;

/// One worker's copy of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
#[non_exhaustive]
pub struct WorkCopy {
    pub worker: WorkerId,
    /// Ids come from the counter of the tokens, so none equals a token.
    pub id: u64,
    pub ordered_at: LogTime,
    pub ready: bool,
}

/// The failures of an item's copies. They say nothing about its run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyFailures {
    /// The number since a copy last became ready.
    pub count: u32,
    /// The earliest time of the next copy. The planner adds a delay for crashes.
    pub retry_at: LogTime,
    /// Where copies have failed, the latest last.
    pub workers: Vec<WorkerId>,
    /// How many of `count` were crashes; 0 below feature level 14.
    pub crashes: u32,
    /// The last error among them; empty below feature level 14.
    pub why: String,
}

impl CopyFailures {
    pub(crate) fn add(&mut self, worker: WorkerId, fault: Fault, why: &str, now: LogTime) {
        self.count_on(worker, now);
        why.clone_into(&mut self.why);
        if fault == Fault::Crashed {
            self.crashes = self.crashes.saturating_add(1);
            self.retry_at = now;
        }
    }

    pub(super) fn count_on(&mut self, worker: WorkerId, now: LogTime) {
        self.count = self.count.saturating_add(1);
        self.retry_at = backoff_end(now, self.count, 500, 30_000);
        self.workers.retain(|failed| *failed != worker);
        if self.workers.len() == FAILED_WORKERS_MAX {
            self.workers.remove(0);
        }
        self.workers.push(worker);
    }
}

coded_enum! {
    /// What the planner does to a copy.
    CopyAction {
        Add = 1 => "add",
        Remove = 2 => "remove",
        TimeOut = 3 => "time out",
    }
}

stored_struct! {
    WorkCopy <=> v1::WorkCopy { worker, id, ready; ordered_at_ms: ordered_at }
    CopyFailures <=> v1::CopyFailures { count, workers, crashes, why; retry_at_ms: retry_at }
}

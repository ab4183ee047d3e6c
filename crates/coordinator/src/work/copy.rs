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
    /// The earliest time of the next copy.
    pub retry_at: LogTime,
    /// Where copies have failed, the latest last.
    pub workers: Vec<WorkerId>,
}

impl CopyFailures {
    pub(crate) fn add(&mut self, copy: &WorkCopy, fault: Fault, now: LogTime) {
        self.count = self.count.saturating_add(1);
        self.retry_at = match fault {
            // The copy may be the cause. Different delays separate it from those that were loading beside it.
            Fault::Crashed => backoff_end(
                now,
                self.count.saturating_mul(3),
                250 + copy.id % 32 * 8,
                86_400_000,
            ),
            Fault::Failed | Fault::Hung => backoff_end(now, self.count, 500, 30_000),
        };
        self.workers.retain(|worker| *worker != copy.worker);
        if self.workers.len() == FAILED_WORKERS_MAX {
            self.workers.remove(0);
        }
        self.workers.push(copy.worker);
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
    CopyFailures <=> v1::CopyFailures { count, workers; retry_at_ms: retry_at }
}

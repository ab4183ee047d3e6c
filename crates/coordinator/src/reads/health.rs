//! Reads of sick workers, and of work that is set aside.

use quorate_types::LogTime;

use crate::object_id::WorkerId;
use crate::state::CoordinatorState;
use crate::vector::index::progress::has_failed;
use crate::work::failure::Fault;
use crate::work::faults::{self, WorkerFaults};
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::policy::{self, Policy};
use crate::work::row::{CRASHED, IN_TRANSIT, OUTDATED, REVIEWS, keys};
use crate::{session, work};

/// A live worker that fails work of a kind that others can do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct SickWorker {
    pub worker: WorkerId,
    pub work_kind: WorkKind,
    pub fault: Fault,
    /// The last error.
    pub why: String,
    /// The number of failures in a row. Those that come together count once.
    pub failures: u32,
    pub since: LogTime,
    /// The earliest time of its next trial.
    pub retry_at: LogTime,
}

/// A work item that fails on workers that can do other work.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct SetAsideWork {
    pub work: WorkItemId,
    pub failures: u32,
    /// The last error.
    pub why: String,
}

impl CoordinatorState {
    /// The policy of a kind of work.
    pub fn policy(&self, kind: WorkKind) -> Policy {
        policy::get(&self.metadata.rows, kind)
    }

    /// The items that have not been ready since a move began, each with the worker that is to run it, or 0.
    pub fn work_in_transit(&self) -> impl Iterator<Item = (WorkerId, WorkItemId)> + use<'_> {
        keys(&self.metadata.rows, IN_TRANSIT.table_prefix())
    }

    /// The items that were in crashes, each after its [count](crate::WorkState::crash_count), the highest first.
    pub fn crashed_work(&self) -> impl Iterator<Item = (u32, WorkItemId)> + use<'_> {
        keys(&self.metadata.rows, CRASHED.table_prefix())
            .map(|(rank, work): (u32, _)| (u32::MAX - rank, work))
    }

    /// The first of those that is not set aside.
    pub fn most_crashed_work(&self) -> Option<(u32, WorkItemId)> {
        self.crashed_work()
            .find(|(_, work)| !work::row::SET_ASIDE.has(&self.metadata.rows, *work))
    }

    /// The items whose holders run an earlier payload, resuming after `after`.
    pub fn outdated_work(&self, after: Option<WorkItemId>) -> impl Iterator<Item = WorkItemId> + use<'_> {
        work::row::keys_after(
            &self.metadata.rows,
            OUTDATED.table_prefix(),
            after.map(|work| OUTDATED.key(work)),
        )
    }

    /// When the next run of an item that has failed will have lasted.
    pub fn next_review_at(&self) -> Option<LogTime> {
        keys(&self.metadata.rows, REVIEWS.table_prefix())
            .next()
            .map(LogTime)
    }

    /// When a worker's trial will have lasted; `None` unless one is ready.
    pub fn proven_at(&self, faults: &WorkerFaults) -> Option<LogTime> {
        faults.proven_at(&self.metadata.rows)
    }

    /// The records of the workers that have crashed, and have not returned under their names.
    pub fn departed_workers(&self, now: LogTime) -> impl Iterator<Item = WorkerFaults> + use<'_> {
        let rows = &self.metadata.rows;
        faults::all(rows).filter(move |faults| {
            faults.crashes > 0
                && !faults.has_expired(now)
                && !session::BY_WORKER.has(rows, (faults.kind.worker_kind(), &faults.name))
        })
    }

    /// The live workers that have failed in a kind of work since their last lasting run, whatever the cause.
    pub fn worker_faults(&self, now: LogTime) -> impl Iterator<Item = (WorkerId, WorkerFaults)> + use<'_> {
        let rows = &self.metadata.rows;
        faults::all(rows)
            .filter(move |faults| !faults.has_expired(now))
            .filter_map(move |faults| {
                let session = session::of_worker(rows, faults.kind.worker_kind(), &faults.name)?;
                Some((session.work_as?, faults))
            })
    }

    /// The sick workers, by kind of work and name.
    pub fn sick_workers(&self) -> impl Iterator<Item = SickWorker> + use<'_> {
        let sick = self
            .worker_faults(self.log_time())
            .filter(|(_, faults)| faults.sick);
        sick.map(|(worker, faults)| SickWorker {
            worker,
            work_kind: faults.kind,
            fault: faults.fault,
            failures: faults.rounds,
            since: faults.since,
            retry_at: faults.retry_at(),
            why: faults.why,
        })
    }

    /// The index builds that are not set aside, but have failed for so long that they are reported as failed. Reads
    /// all unfinished builds.
    pub fn failed_builds(&self) -> impl Iterator<Item = SetAsideWork> + use<'_> {
        work::row::of_kind(&self.metadata.rows, WorkKind::IndexTask)
            .filter(|(_, task)| has_failed(task) && !task.is_set_aside() && !task.retired)
            .map(|(work, task)| SetAsideWork {
                work,
                failures: task.failures,
                why: task.failure,
            })
    }

    /// The work that is set aside, ordered by work item.
    pub fn set_aside_work(&self) -> impl Iterator<Item = SetAsideWork> + use<'_> {
        work::row::set_aside(&self.metadata.rows).filter_map(|work| {
            let state = self.work_state(work)?;
            Some(SetAsideWork {
                work,
                failures: state.failures,
                why: state.failure,
            })
        })
    }
}

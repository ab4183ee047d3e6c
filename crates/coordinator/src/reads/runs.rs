//! Says since when an item of a pool is in its state, and why a run stops or has ended.
//!
//! The state has no record of past runs. But the change that deletes an assignment also has the item's and the worker's
//! rows from just before, and those show the cause.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_state::{Change, FixedKey, Scope, TableTag};
use quorate_types::LogTime;

use crate::object_id::WorkerId;
use crate::session;
use crate::work::failure::Fault;
use crate::work::item::WorkItemId;
use crate::work::row::{ASSIGNMENTS, Assignment, WORK_ITEMS};
use crate::work::state::WorkState;
use crate::work::worker::{self, WorkerState};

/// A run that a worker of a pool no longer has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct EndedRun {
    pub work: WorkItemId,
    pub worker: WorkerId,
    /// `None` if it never became ready.
    pub ready_at: Option<LogTime>,
    pub cause: Cow<'static, str>,
}

impl EndedRun {
    /// The runs that one revision has ended.
    pub fn all_in(changes: &[Change]) -> Vec<Self> {
        let deleted =
            || rows_of_pools(changes, TableTag::Assignment).filter(|(_, change)| change.after.is_none());
        if deleted().next().is_none() {
            return Vec::new();
        }
        // An id is unique in the whole cluster, so the keys need no pool.
        let items = BTreeMap::from_iter(
            rows_of_pools(changes, TableTag::Work)
                .filter_map(|row @ (key, _)| Some((WorkItemId::read(&key[1..])?.0, row))),
        );
        let workers = BTreeMap::from_iter(
            rows_of_pools(changes, TableTag::Worker)
                .filter_map(|(key, change)| worker::decode_row(key, &change.before.as_ref()?.value))
                .map(|worker| (worker.id, worker)),
        );
        let ended = |(key, change): (&[u8], &Change)| {
            let ((id, work), _) = <(WorkerId, WorkItemId)>::read(&key[1..])?;
            let run = ASSIGNMENTS.decode(key, &change.before.as_ref()?.value)?;
            let (key, item) = items.get(&work)?;
            let [before, after] =
                [&item.before, &item.after].map(|row| WORK_ITEMS.decode(key, &row.as_ref()?.value));
            Some(Self {
                work,
                worker: id,
                ready_at: run.was_confirmed().then_some(run.ready_at),
                cause: end_cause(&before?, &after?, workers.get(&id)?, &run),
            })
        };
        deleted().filter_map(ended).collect()
    }

    /// The workers of pools whose sessions one revision has ended, with their names, which the state then forgets.
    pub fn departures_in(changes: &[Change]) -> impl Iterator<Item = (WorkerId, String)> {
        rows_of_pools(changes, TableTag::Session).filter_map(|(key, change)| {
            let before = change.before.as_ref().filter(|_| change.after.is_none())?;
            let session = session::decode_row(key, &before.value)?;
            Some((session.work_as?, session.worker.name))
        })
    }
}

/// The changes of one table in any pool, each with its key in that pool.
fn rows_of_pools(changes: &[Change], table: TableTag) -> impl Iterator<Item = (&[u8], &Change)> {
    changes.iter().filter_map(move |change| {
        let (_, key) = Scope::split(&change.key)?;
        (TableTag::of(key) == Some(table)).then_some((key, change))
    })
}

fn end_cause(
    before: &WorkState,
    after: &WorkState,
    worker: &WorkerState,
    run: &Assignment,
) -> Cow<'static, str> {
    let new_fault = after.last_fault().filter(|_| after.failed_on != before.failed_on);
    if worker.crash.is_some() {
        "its worker has crashed or lost its session".into()
    } else if worker.session.is_none() {
        "its worker has left".into()
    } else if new_fault == Some(Fault::Failed) {
        format!("it has failed: {}", after.failure).into()
    } else if run.release {
        before.stop_cause(worker, run)
    } else if after.promoted.is_some() {
        "a standby has taken it over, because its worker was disconnected or did not respond".into()
    } else {
        "its worker has stopped it without an order, as at its deadline".into()
    }
}

impl WorkState {
    /// Why `owner` has been ordered to stop its `run` of this item.
    pub fn stop_cause(&self, owner: &WorkerState, run: &Assignment) -> Cow<'static, str> {
        match &self.target {
            _ if self.retired => "it was deleted".into(),
            _ if self.revoked && self.last_fault() == Some(Fault::Hung) && !run.was_confirmed() => {
                "its load has missed the deadline".into()
            }
            _ if self.revoked && self.is_set_aside() => "it was set aside".into(),
            _ if self.revoked => "it has a new payload".into(),
            Some(target) if target.worker.is_empty() => {
                format!("it must wait: {}", target.wait_reason).into()
            }
            Some(target) => format!("it has the new target {}", target.worker).into(),
            None if self.outdated => "it has a new payload".into(),
            None if self.next.is_none() => "its target has changed".into(),
            None if owner.draining => "its worker is being drained".into(),
            None => "it moves to balance the pool".into(),
        }
    }

    /// Since when an item without a holder has had none.
    pub fn waiting_since(&self) -> LogTime {
        // After a failure, `free_at` is the end of the backoff.
        let backs_off = self.retry.is_some_and(|retry| retry.at == self.free_at);
        let failure = self.failed_on.last().filter(|_| backs_off);
        failure.map_or(self.free_at, |failure| failure.last_at)
    }
}

//! The health of a worker in one kind of work: four states, and the function that moves between them.

use quorate_types::LogTime;

use super::failure::{Failure, Fault, backoff_end, proof_ms};
use super::faults::{self, WorkerFaults};
use super::item::{WorkItemId, WorkKind};
use crate::session;
use crate::txn::Txn;

/// Workers that change their names leave a record at each crash.
const DEPARTED_MAX: usize = 64;

/// What is known about a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum WorkerHealth {
    /// A run has lasted since its last failure, if it had any.
    Healthy,
    /// It has failed, and the cause may be the work or an outage.
    Failing,
    /// Another worker runs what it failed, as also happens when an outage ends.
    Suspect,
    /// That has happened again since.
    Sick,
}

impl WorkerFaults {
    /// The state that this record stands for. A healthy worker has no record.
    pub fn health(&self) -> WorkerHealth {
        match self.suspected_at {
            _ if self.sick => WorkerHealth::Sick,
            Some(_) => WorkerHealth::Suspect,
            None => WorkerHealth::Failing,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Event<'a> {
    Failed(&'a Failure<'a>),
    /// It has failed work that also fails elsewhere, which is no fair trial.
    FailedLikeOthers(&'a Failure<'a>),
    /// Another worker runs what it failed at this time; true if no other item can have caused that failure.
    RunsElsewhere(LogTime, bool),
    Ready(WorkItemId),
    Lasted,
    Rejoined,
}

pub(crate) fn transition(txn: &mut Txn<'_>, kind: WorkKind, name: &str, event: Event<'_>) {
    let (now, before) = (txn.log_time, faults::get(txn, kind, name));
    let mut record = match (&before, event) {
        (Some(record), _) => record.clone(),
        (None, Event::Failed(_) | Event::FailedLikeOthers(_)) => {
            prune(txn);
            WorkerFaults {
                next_trial_at: Some(now),
                proof_ms: proof_ms(0),
                ..WorkerFaults::new(kind, name, now)
            }
        }
        (None, _) => return,
    };
    match (record.health(), event) {
        (_, Event::Lasted) => return faults::clear(txn, kind, name),
        (_, Event::Failed(failure) | Event::FailedLikeOthers(failure)) => {
            let is_fair = matches!(event, Event::Failed(_));
            if is_fair || before.is_none() {
                (record.fault, record.why) = (failure.fault, failure.why.to_owned());
            }
            if now >= backoff_end(record.failed_at, record.rounds, 250, 2_000) {
                (record.rounds, record.failed_at) = (record.rounds.saturating_add(1), now);
            }
            if is_fair {
                delay_trial(&mut record, failure.age_ms, now);
            }
        }
        (_, Event::RunsElsewhere(at, _)) if at < record.since || record.is_one_restart() => {}
        (WorkerHealth::Failing, Event::RunsElsewhere(..)) => record.suspected_at = Some(now),
        (WorkerHealth::Suspect, Event::RunsElsewhere(at, true)) => {
            record.sick = Some(at) > record.suspected_at
        }
        (_, Event::Ready(work)) if record.proven_at(txn).is_none() => {
            (record.trial, record.trial_ready_at) = (Some(work), now)
        }
        // A restart is the usual repair for errors. Hangs and crashes cause restarts themselves.
        (_, Event::Rejoined) if record.fault == Fault::Failed => record.next_trial_at = Some(now),
        _ => {}
    }
    if before.as_ref() != Some(&record) {
        faults::put(txn, &record);
    }
}

fn delay_trial(record: &mut WorkerFaults, age_ms: u64, now: LogTime) {
    if record.fault == Fault::Crashed {
        (record.crashes, record.proof_ms) = (record.crashes.saturating_add(1), 0);
    }
    record.proof_ms = record.proof_ms.max(proof_ms(age_ms));
    if now < record.retry_at() {
        return;
    }
    // The more a failed trial interrupts, the rarer trials are.
    let (first_ms, max_ms) = match (record.fault, record.kind) {
        (Fault::Hung, WorkKind::DataChannel) => (30_000, 600_000),
        (Fault::Hung, WorkKind::IndexTask) => (5_000, 300_000),
        (Fault::Crashed, WorkKind::DataChannel) => (2_000, 300_000),
        _ => (500, 60_000),
    };
    record.failed_trials = record.failed_trials.saturating_add(1);
    let max_ms = if record.sick { max_ms } else { max_ms / 15 };
    record.next_trial_at = Some(backoff_end(now, record.failed_trials, first_ms, max_ms));
}

fn prune(txn: &mut Txn<'_>) {
    faults::delete_expired(txn);
    let mut departed: Vec<_> = faults::all(txn)
        .filter(|record| !session::BY_WORKER.has(txn, (record.kind.worker_kind(), &record.name)))
        .collect();
    departed.sort_by_key(|record| record.failed_at);
    for record in departed.iter().rev().skip(DEPARTED_MAX) {
        faults::clear(txn, record.kind, &record.name);
    }
}

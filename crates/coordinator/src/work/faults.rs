//! Each worker's failures since its last lasting run. They are stored by name, so that they outlast a crash.

use quorate_format::v1;
use quorate_state::{Rows, ScopedName, Table, TableTag, stored_row};
use quorate_types::LogTime;

use super::failure::{Fault, after};
use super::item::{WorkItemId, WorkKind};
use super::row::ASSIGNMENTS;
use crate::session;
use crate::txn::Txn;

pub(crate) const FAULTS: Table<ScopedName<WorkKind>, WorkerFaults> = Table::new(TableTag::WorkerFaults);

/// Failures expire, because there may be no work with which a repaired worker can prove itself.
const EXPIRY_MS: u64 = 900_000;

/// A worker's failures in one kind of work since its last lasting run of that kind.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkerFaults {
    pub kind: WorkKind,
    pub name: String,
    /// The last few distinct items that failed.
    pub items: Vec<WorkItemId>,
    pub fault: Fault,
    pub why: String,
    /// The number of failures. Those that come together count once.
    pub rounds: u32,
    pub since: LogTime,
    /// When the last round began.
    pub failed_at: LogTime,
    /// When another worker was found to hold what this one failed.
    pub suspected_at: Option<LogTime>,
    /// Whether it has failed again since then, which the end of an outage does not explain.
    pub sick: bool,
    pub crashes: u32,
    /// Whether the session of the last crash had loaded something, and had no other fault.
    pub had_worked: bool,
    /// The rounds in which it failed work that was not known to fail elsewhere.
    pub(crate) failed_trials: u32,
    pub(crate) next_trial_at: Option<LogTime>,
    /// The run that clears this record if it lasts for `proof_ms`.
    pub(crate) trial: Option<WorkItemId>,
    pub(crate) trial_ready_at: LogTime,
    pub proof_ms: u64,
}

impl WorkerFaults {
    pub(crate) fn new(kind: WorkKind, name: &str, now: LogTime) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            items: Vec::new(),
            fault: Fault::Failed,
            why: String::new(),
            rounds: 1,
            since: now,
            failed_at: now,
            suspected_at: None,
            sick: false,
            crashes: 0,
            had_worked: false,
            failed_trials: 0,
            next_trial_at: None,
            trial: None,
            trial_ready_at: LogTime(0),
            proof_ms: 0,
        }
    }

    /// The earliest time of the worker's next trial.
    pub fn retry_at(&self) -> LogTime {
        self.next_trial_at.unwrap_or_else(|| self.legacy_retry_at())
    }

    /// Whether the only failure is one lost session, which every healthy worker has now and then.
    pub fn is_one_restart(&self) -> bool {
        self.crashes == 1 && self.failed_trials <= 1
    }

    /// The item of the worker's latest trial.
    pub fn trial(&self) -> Option<WorkItemId> {
        self.trial
    }

    /// When the current trial will have lasted; `None` unless it still runs.
    pub(crate) fn proven_at(&self, rows: &impl Rows) -> Option<LogTime> {
        let work = self.trial?;
        let session = session::of_worker(rows, self.kind.worker_kind(), &self.name)?;
        let run = ASSIGNMENTS.get(rows, (session.work_as?, work))?;
        (run.is_served(session.epoch) && run.ready_at <= self.trial_ready_at)
            .then(|| after(self.trial_ready_at, self.proof_ms))
    }

    pub(crate) fn has_expired(&self, now: LogTime) -> bool {
        // From feature level 13 on, a hang outlasts the longest attempt that can follow it.
        let is_hang = self.fault == Fault::Hung && self.next_trial_at.is_some();
        now.0.saturating_sub(self.failed_at.0) >= EXPIRY_MS << u32::from(is_hang)
    }
}

stored_row! {
    WorkerFaults <=> v1::WorkerFaultsRow {
        items, fault, why, rounds, sick, crashes, had_worked, failed_trials, trial, proof_ms;
        next_trial_at_ms: next_trial_at, trial_ready_at_ms: trial_ready_at,
        since_ms: since, failed_at_ms: failed_at, suspected_at_ms: suspected_at
    }
    key ScopedName<WorkKind> = ScopedName(kind, name) => [kind, name];
}

pub(crate) fn get(txn: &Txn<'_>, kind: WorkKind, name: &str) -> Option<WorkerFaults> {
    FAULTS
        .get(txn, (kind, name))
        .filter(|faults| !faults.has_expired(txn.log_time))
}

pub(crate) fn put(txn: &mut Txn<'_>, faults: &WorkerFaults) {
    FAULTS.put(txn, (faults.kind, &faults.name), faults);
}

pub(crate) fn clear(txn: &mut Txn<'_>, kind: WorkKind, name: &str) {
    if FAULTS.has(txn, (kind, name)) {
        FAULTS.delete(txn, (kind, name));
    }
}

/// All rows, including the expired ones.
pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = WorkerFaults> + use<'_, R> {
    FAULTS
        .scan(rows, FAULTS.table_prefix(), None)
        .map(|(_, faults)| faults)
}

pub(crate) fn delete_expired(txn: &mut Txn<'_>) {
    let expired: Vec<_> = all(txn)
        .filter(|faults| faults.has_expired(txn.log_time))
        .collect();
    for faults in expired {
        clear(txn, faults.kind, &faults.name);
    }
}

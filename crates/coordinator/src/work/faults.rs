//! Each worker's failures since its last success. They are stored by name, so that they outlast a crash.

use quorate_format::v1;
use quorate_state::{Rows, ScopedName, Table, TableTag, stored_row};
use quorate_types::LogTime;

use super::failure::{Fault, backoff_end};
use super::item::{WorkItemId, WorkKind};
use crate::txn::Txn;

pub(crate) const FAULTS: Table<ScopedName<WorkKind>, WorkerFaults> = Table::new(TableTag::WorkerFaults);

/// Failures expire, because there may be no work with which a repaired worker can prove itself.
const EXPIRY_MS: u64 = 900_000;
const ITEMS_MAX: usize = 4;

/// A worker's failures in one kind of work since its last success in that kind.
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
        }
    }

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
    pub fn retry_at(&self) -> LogTime {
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

    pub(crate) fn has_expired(&self, now: LogTime) -> bool {
        now.0.saturating_sub(self.failed_at.0) >= EXPIRY_MS
    }
}

stored_row! {
    WorkerFaults <=> v1::WorkerFaultsRow {
        items, fault, why, rounds, sick;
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

//! The workers that take work, and how much each was given.
//!
//! Promises: a worker that is started again while its session lives keeps its id, and with it what it was given; one whose
//! session has ended stays in the table until everything it was given is taken back.

use quorate_format::v1;

use super::{Work, WorkKind, row};
use crate::domain::session::{self, Session, WorkerKind};
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;
use crate::stored::{stored_row, stored_struct};
use crate::table::{Rows, Table, TableTag};
use crate::txn::Txn;

const WORKERS: Table<WorkerId, WorkerState> = Table::new(TableTag::Worker);

/// A worker that takes work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerState {
    /// Its id.
    pub id: WorkerId,
    /// Its live session; `None`: it is gone, and what it was given is to be placed anew.
    pub session: Option<LeaseId>,
    /// What it does.
    pub kind: WorkerKind,
    /// It is to be emptied and gets nothing more.
    pub draining: bool,
    /// What it was given, by kind; none that is nothing.
    pub loads: Vec<WorkLoad>,
}

/// How much of a kind a worker was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkLoad {
    /// Of what.
    pub kind: WorkKind,
    /// How many.
    pub count: u64,
    /// The sum of their weights.
    pub weight: u64,
}

impl WorkerState {
    /// How much of a kind it was given.
    #[must_use]
    pub fn load(&self, kind: WorkKind) -> WorkLoad {
        let none = WorkLoad {
            kind,
            count: 0,
            weight: 0,
        };
        self.loads
            .iter()
            .find(|load| load.kind == kind)
            .copied()
            .unwrap_or(none)
    }

    /// Whether it may be given something.
    #[must_use]
    pub fn takes(&self, kind: WorkKind) -> bool {
        self.session.is_some() && !self.draining && self.kind == kind.worker()
    }

    fn is_forgotten(&self) -> bool {
        self.session.is_none() && self.loads.is_empty()
    }

    fn change(&mut self, kind: WorkKind, change: impl Fn(u64, u64) -> (u64, u64)) {
        let at = match self.loads.binary_search_by_key(&kind, |load| load.kind) {
            Ok(at) => at,
            Err(at) => {
                self.loads.insert(at, self.load(kind));
                at
            }
        };
        let load = &mut self.loads[at];
        (load.count, load.weight) = change(load.count, load.weight);
        if load.count == 0 {
            self.loads.remove(at);
        }
    }
}

stored_row! {
    WorkerState <=> v1::WorkerRow { kind, draining, loads; session_id: session }
    key WorkerId = id => [id];
}

stored_struct! {
    WorkLoad <=> v1::WorkLoad { kind, count, weight }
}

fn put(txn: &mut Txn<'_>, worker: &WorkerState) {
    if worker.is_forgotten() {
        WORKERS.delete(txn, worker.id);
    } else {
        WORKERS.put(txn, worker.id, worker);
    }
}

/// A worker's session began; it may be the second one of the same worker, which is no longer drained then.
pub(crate) fn join(txn: &mut Txn<'_>, id: WorkerId, session: &Session) {
    let loads = get(txn, id).map_or_else(Vec::new, |worker| worker.loads);
    let worker = WorkerState {
        id,
        session: Some(session.id),
        kind: session.worker.kind,
        draining: false,
        loads,
    };
    put(txn, &worker);
}

/// A worker's session ended, and no other of the same worker took its place.
pub(crate) fn leave(txn: &mut Txn<'_>, id: WorkerId) {
    if let Some(mut worker) = get(txn, id) {
        worker.session = None;
        put(txn, &worker);
    }
}

/// Empties a worker, or lets it take work again; whether there is such a worker.
pub(super) fn drain(txn: &mut Txn<'_>, id: WorkerId, draining: bool) -> bool {
    let Some(mut worker) = get(txn, id).filter(|worker| worker.session.is_some()) else {
        return false;
    };
    worker.draining = draining;
    put(txn, &worker);
    true
}

/// A worker was given something.
pub(super) fn gave(txn: &mut Txn<'_>, id: WorkerId, kind: WorkKind, weight: u64) {
    let mut worker = get(txn, id).expect("work is given to a worker in the table");
    worker.change(kind, |count, sum| (count + 1, sum.saturating_add(weight)));
    put(txn, &worker);
}

/// Something was taken from a worker.
pub(super) fn took(txn: &mut Txn<'_>, id: WorkerId, kind: WorkKind, weight: u64) {
    let mut worker = get(txn, id).expect("a worker stays in the table while it has work");
    worker.change(kind, |count, sum| (count - 1, sum.saturating_sub(weight)));
    put(txn, &worker);
}

/// A worker by its id.
pub(crate) fn get(rows: &impl Rows, id: WorkerId) -> Option<WorkerState> {
    WORKERS.get(rows, id)
}

/// A worker's live session.
pub(crate) fn session(rows: &impl Rows, id: WorkerId) -> Option<Session> {
    session::get(rows, get(rows, id)?.session?)
}

/// A row as the worker that it is.
pub(super) fn read(key: &[u8], value: &[u8]) -> Option<WorkerState> {
    WORKERS.decode(key, value)
}

/// All workers by id: those that are there, and those that have left something.
pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = WorkerState> + use<'_, R> {
    WORKERS
        .scan(rows, WORKERS.start(), None)
        .map(|(_, worker)| worker)
}

/// What a worker was told and has said of a work; `None` when it does not have it.
pub(crate) fn assignment(rows: &impl Rows, id: WorkerId, work: Work) -> Option<row::Assignment> {
    row::ASSIGNMENTS.get(rows, (id, work))
}

/// What a worker was given, by work.
pub(crate) fn assignments<R: Rows>(
    rows: &R,
    id: WorkerId,
) -> impl Iterator<Item = row::Assignment> + use<'_, R> {
    let table = row::ASSIGNMENTS;
    table
        .scan(rows, table.prefix(id), None)
        .map(|(_, assignment)| assignment)
}

/// The same after `after`.
pub(crate) fn assignments_after<R: Rows>(
    rows: &R,
    id: WorkerId,
    after: Option<Work>,
) -> impl Iterator<Item = row::Assignment> + use<'_, R> {
    let table = row::ASSIGNMENTS;
    let after = after.map(|work| table.key((id, work)));
    table
        .scan(rows, table.prefix(id), after.as_deref())
        .map(|(_, assignment)| assignment)
}

/// What a worker was given of a kind, or of that about one collection, by work.
pub(crate) fn assignments_of_kind<R: Rows>(
    rows: &R,
    id: WorkerId,
    kind: WorkKind,
    collection: Option<CollectionId>,
) -> impl Iterator<Item = row::Assignment> + use<'_, R> {
    let table = row::ASSIGNMENTS;
    let prefix = match collection {
        Some(collection) => table.prefix((id, (kind, collection))),
        None => table.prefix((id, kind)),
    };
    table.scan(rows, prefix, None).map(|(_, assignment)| assignment)
}

/// Workers by id, in pages.
pub(crate) fn list(rows: &impl Rows, page: &PageRequest) -> Result<Page<WorkerState>, Refusal> {
    page.read(WORKERS, rows, WORKERS.start(), |worker| worker)
}

/// What a worker was given, by work, in pages.
pub(crate) fn list_assignments(
    rows: &impl Rows,
    id: WorkerId,
    page: &PageRequest,
) -> Result<Page<row::Assignment>, Refusal> {
    let table = row::ASSIGNMENTS;
    page.read(table, rows, table.prefix(id), |assignment| assignment)
}

//! Stores the workers that accept assignments, and the count and total weight of each one's assignments.
//!
//! A worker that restarts while its session is live keeps its id, and so its assignments. A worker whose
//! session has ended stays in the table until all its assignments are reclaimed.

use quorate_format::v1;
use quorate_state::{Page, PageRequest, Rows, Table, TableTag, feature, stored_row, stored_struct};
use quorate_types::LogTime;

use super::copy::WorkCopy;
use super::item::{WorkItemId, WorkKind};
use super::lost_session::Crash;
use super::progress::WorkerProgress;
use super::row::{ASSIGNMENTS, Assignment};
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::{Session, WorkerKind};
use crate::txn::Txn;
use crate::{lease, session};

const WORKERS: Table<WorkerId, WorkerState> = Table::new(TableTag::Worker);

/// A worker that accepts assignments.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkerState {
    pub id: WorkerId,
    /// The live session. `None` means that the worker is gone, and its assignments must be reclaimed.
    pub session: Option<LeaseId>,
    pub kind: WorkerKind,
    /// Whether its assignments are being moved away. It gets no new ones.
    pub draining: bool,
    /// The worker's load for each kind of work that is assigned to it.
    pub loads: Vec<WorkLoad>,
    /// `None` without a live session, and below feature level 11.
    pub progress: Option<WorkerProgress>,
    pub(crate) crash: Option<Crash>,
    pub copies: u64,
    /// How many of the copies are not ready, and when one last became ready.
    pub preparing: u64,
    pub prepared_at: LogTime,
    /// Whether its standbys were promoted, and it has not resumed its session since. It gets no new assignments.
    pub disconnected: bool,
    /// The lease of its fenced session. `None` if that lease has the worker's own id, as it has before any restart.
    pub(crate) fenced_lease: Option<LeaseId>,
}

/// A worker's load of one kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkLoad {
    pub kind: WorkKind,
    pub count: u64,
    /// The total weight of the assignments.
    pub weight: u64,
}

impl WorkerState {
    /// The worker's load of one kind.
    pub fn load(&self, kind: WorkKind) -> WorkLoad {
        let zero_load = WorkLoad {
            kind,
            count: 0,
            weight: 0,
        };
        self.loads
            .iter()
            .find(|load| load.kind == kind)
            .copied()
            .unwrap_or(zero_load)
    }

    /// Whether the worker can get new assignments of this kind.
    pub fn accepts(&self, kind: WorkKind) -> bool {
        self.session.is_some() && !self.draining && !self.disconnected && self.kind == kind.worker_kind()
    }

    fn can_be_deleted(&self) -> bool {
        self.session.is_none() && self.loads.is_empty() && self.copies == 0
    }

    fn update_load(&mut self, kind: WorkKind, change: impl Fn(u64, u64) -> (u64, u64)) {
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
    WorkerState <=> v1::WorkerRow {
        kind, draining, loads, progress, crash, copies, preparing, disconnected;
        session_id: session, prepared_at_ms: prepared_at, fenced_lease_id: fenced_lease
    }
    key WorkerId = id => [id];
}

stored_struct! {
    WorkLoad <=> v1::WorkLoad { kind, count, weight }
}

pub(crate) fn put(txn: &mut Txn<'_>, worker: &WorkerState) {
    if worker.can_be_deleted() {
        WORKERS.delete(txn, worker.id);
    } else {
        WORKERS.put(txn, worker.id, worker);
    }
}

/// Records a worker's new session. A worker that has restarted keeps its load, and stops draining.
pub(crate) fn record_new_session(txn: &mut Txn<'_>, id: WorkerId, session: &Session) {
    let loads = get(txn, id).map_or_else(Vec::new, |worker| worker.loads);
    let mut progress = WorkerProgress::default();
    progress.add_pending(
        loads.iter().map(|load| load.count.cast_signed()).sum(),
        txn.log_time,
    );
    let worker = WorkerState {
        id,
        session: Some(session.id),
        kind: session.worker.kind,
        draining: false,
        crash: None,
        copies: 0,
        preparing: 0,
        prepared_at: LogTime(0),
        disconnected: false,
        fenced_lease: None,
        loads,
        progress: (txn.counters.feature_level >= feature::WORKER_HEALTH).then_some(progress),
    };
    put(txn, &worker);
}

/// Records that a worker's session has ended, and that no new session replaces it.
pub(crate) fn record_session_end(txn: &mut Txn<'_>, id: WorkerId) {
    if let Some(mut worker) = get(txn, id) {
        (worker.session, worker.progress) = (None, None);
        put(txn, &worker);
    }
}

/// Keeps a worker's assignments until `lease` has ended. Returns whether it has any.
pub(crate) fn await_lease(txn: &mut Txn<'_>, id: WorkerId, lease: LeaseId) -> bool {
    let Some(mut worker) = get(txn, id) else {
        return false;
    };
    if lease.0 != id.0 {
        worker.fenced_lease = Some(lease);
        put(txn, &worker);
    }
    true
}

/// Starts or stops draining a worker. Returns whether it has a live session.
pub(crate) fn drain(txn: &mut Txn<'_>, id: WorkerId, draining: bool) -> bool {
    let Some(mut worker) = get(txn, id).filter(|worker| worker.session.is_some()) else {
        return false;
    };
    worker.draining = draining;
    put(txn, &worker);
    true
}

/// Updates a worker's load and progress when an assignment, given with its weight, is added, changed or removed.
pub(crate) fn count_assignment(
    txn: &mut Txn<'_>,
    id: WorkerId,
    before: Option<(Assignment, u64)>,
    after: Option<(Assignment, u64)>,
) {
    if before == after {
        return;
    }
    let mut worker = get(txn, id).expect("a worker is in the table while it has work");
    // Subtracting and adding the same weight could change a sum that has saturated.
    let changes_load = before.map(|(_, weight)| weight) != after.map(|(_, weight)| weight);
    if changes_load && let Some((assignment, weight)) = before {
        worker.update_load(assignment.work.kind(), |count, sum| {
            (count - 1, sum.saturating_sub(weight))
        });
    }
    if changes_load && let Some((assignment, weight)) = after {
        worker.update_load(assignment.work.kind(), |count, sum| {
            (count + 1, sum.saturating_add(weight))
        });
    }
    if let (Some(progress), Some(session)) = (&mut worker.progress, worker.session) {
        let is_pending = |(assignment, _): (Assignment, u64)| {
            !assignment.was_confirmed()
                || session::epoch_of(txn, session).is_some_and(|epoch| assignment.is_pending(epoch))
        };
        let change = i64::from(after.is_some_and(is_pending)) - i64::from(before.is_some_and(is_pending));
        progress.add_pending(change, txn.log_time);
    }
    put(txn, &worker);
}

/// Adds a copy to its worker's counts (1), or removes it (-1).
pub(super) fn count_copy(txn: &mut Txn<'_>, copy: &WorkCopy, change: i64) {
    let mut worker = get(txn, copy.worker).expect("a worker is in the table while it has copies");
    worker.copies = worker.copies.saturating_add_signed(change);
    if !copy.ready {
        worker.preparing = worker.preparing.saturating_add_signed(change);
    } else if change > 0 {
        worker.prepared_at = txn.log_time;
    }
    put(txn, &worker);
}

/// Changes a worker's progress, if it is tracked.
pub(crate) fn update_progress(txn: &mut Txn<'_>, id: WorkerId, change: impl FnOnce(&mut WorkerProgress)) {
    if let Some(mut worker) = get(txn, id)
        && let Some(progress) = &mut worker.progress
    {
        change(progress);
        put(txn, &worker);
    }
}

/// Derives the progress of all live workers from their assignments, when the cluster reaches level 11.
pub(crate) fn start_tracking_progress(txn: &mut Txn<'_>) {
    for mut worker in all(txn).collect::<Vec<_>>() {
        let Some(session) = session(txn, worker.id) else {
            continue;
        };
        let progress = worker.progress.insert(WorkerProgress::default());
        for assignment in assignments(txn, worker.id) {
            if assignment.is_pending(session.epoch) {
                progress.add_pending(1, txn.log_time);
            } else {
                progress.record_success(assignment.work.kind(), txn.log_time);
            }
        }
        put(txn, &worker);
    }
}

pub(crate) fn get(rows: &impl Rows, id: WorkerId) -> Option<WorkerState> {
    WORKERS.get(rows, id)
}

pub(crate) fn exists(rows: &impl Rows, id: WorkerId) -> bool {
    WORKERS.has(rows, id)
}

pub(crate) fn session(rows: &impl Rows, id: WorkerId) -> Option<Session> {
    session::get(rows, get(rows, id)?.session?)
}

/// Whether a worker's assignments can be reclaimed: its session has ended, and so has that session's lease.
pub(crate) fn is_gone(rows: &impl Rows, id: WorkerId) -> bool {
    get(rows, id).is_some_and(|worker| {
        worker.session.is_none() && lease::get(rows, worker.fenced_lease.unwrap_or(LeaseId(id.0))).is_none()
    })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<WorkerState> {
    WORKERS.decode(key, value)
}

/// All workers in id order, including departed ones that still have assignments.
pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = WorkerState> + use<'_, R> {
    let found = WORKERS.scan(rows, WORKERS.table_prefix(), None);
    found.map(|(_, worker)| worker)
}

pub(crate) fn assignment(rows: &impl Rows, id: WorkerId, work: WorkItemId) -> Option<Assignment> {
    ASSIGNMENTS.get(rows, (id, work))
}

pub(crate) fn assignments<R: Rows>(rows: &R, id: WorkerId) -> impl Iterator<Item = Assignment> + use<'_, R> {
    let found = ASSIGNMENTS.scan(rows, ASSIGNMENTS.prefix(id), None);
    found.map(|(_, assignment)| assignment)
}

pub(crate) fn assignments_after<R: Rows>(
    rows: &R,
    id: WorkerId,
    after: Option<WorkItemId>,
) -> impl Iterator<Item = Assignment> + use<'_, R> {
    let table = ASSIGNMENTS;
    let after = after.map(|work| table.key((id, work)));
    table
        .scan(rows, table.prefix(id), after.as_deref())
        .map(|(_, assignment)| assignment)
}

pub(crate) fn assignments_of_kind<R: Rows>(
    rows: &R,
    id: WorkerId,
    kind: WorkKind,
    collection: Option<CollectionId>,
) -> impl Iterator<Item = Assignment> + use<'_, R> {
    let table = ASSIGNMENTS;
    let prefix = match collection {
        Some(collection) => table.prefix((id, (kind, collection))),
        None => table.prefix((id, kind)),
    };
    table.scan(rows, prefix, None).map(|(_, assignment)| assignment)
}

pub(crate) fn list(rows: &impl Rows, page: &PageRequest) -> Result<Page<WorkerState>, Rejection> {
    page.read(WORKERS, rows, WORKERS.table_prefix(), |worker| worker)
}

pub(crate) fn list_assignments(
    rows: &impl Rows,
    id: WorkerId,
    page: &PageRequest,
) -> Result<Page<Assignment>, Rejection> {
    page.read(ASSIGNMENTS, rows, ASSIGNMENTS.prefix(id), |assignment| assignment)
}

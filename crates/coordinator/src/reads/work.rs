//! Reads of work items (channels, segments and index tasks), workers, and the assignments between them.

use quorate_state::{Page, PageRequest};
use quorate_types::LogTime;

use crate::object_id::{CollectionId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::Session;
use crate::state::CoordinatorState;
use crate::work;
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::job::{self, Job};
use crate::work::row::{Assignment, UnassignedWork};
use crate::work::state::WorkState;
use crate::work::worker::WorkerState;

impl CoordinatorState {
    /// The assignment state of a work item; `None` if the item does not exist.
    pub fn work_state(&self, work: WorkItemId) -> Option<WorkState> {
        work::work_state(&self.metadata.rows, work)
    }

    /// All work items of a kind in a collection, in key order, each with its assignment state.
    pub fn work_items(
        &self,
        kind: WorkKind,
        collection: CollectionId,
    ) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_> {
        work::of_collection(&self.metadata.rows, kind, collection)
    }

    /// Like [`Self::work_items`], for one `scope`: a replica id for query work, a segment id for index tasks.
    pub fn work_items_of_scope(
        &self,
        kind: WorkKind,
        collection: CollectionId,
        scope: u64,
    ) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_> {
        work::of_scope(&self.metadata.rows, kind, collection, scope)
    }

    /// The unassigned items of a kind, highest priority first, each with the time when it becomes assignable.
    pub fn unassigned_work(&self, kind: WorkKind) -> impl Iterator<Item = (LogTime, WorkItemId)> + use<'_> {
        self.unassigned_work_after(kind, None)
            .map(|item| (item.free_at, item.work))
    }

    /// Like [`Self::unassigned_work`], with priorities, and starting after `after`, which need not be
    /// unassigned any more.
    pub fn unassigned_work_after(
        &self,
        kind: WorkKind,
        after: Option<UnassignedWork>,
    ) -> impl Iterator<Item = UnassignedWork> + use<'_> {
        work::unassigned(&self.metadata.rows, kind, after)
    }

    /// A worker that accepts assignments, by its id.
    pub fn worker(&self, id: WorkerId) -> Option<WorkerState> {
        work::worker::get(&self.metadata.rows, id)
    }

    /// All workers that can have assignments, in id order. One that has left stays until it holds none.
    pub fn workers(&self) -> impl Iterator<Item = WorkerState> + use<'_> {
        work::worker::all(&self.metadata.rows)
    }

    /// A worker's assignments, ordered by work item.
    pub fn assignments(&self, worker: WorkerId) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments(&self.metadata.rows, worker)
    }

    /// Like [`Self::assignments`], but resumes after the item `after`, for reading in batches.
    pub fn assignments_after(
        &self,
        worker: WorkerId,
        after: Option<WorkItemId>,
    ) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments_after(&self.metadata.rows, worker, after)
    }

    /// A worker's assignments of one kind, optionally in one collection, ordered by work item.
    pub fn assignments_of_kind(
        &self,
        worker: WorkerId,
        kind: WorkKind,
        collection: Option<CollectionId>,
    ) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments_of_kind(&self.metadata.rows, worker, kind, collection)
    }

    /// A worker's assignment of one work item; `None` if the item is not assigned to that worker.
    pub fn assignment(&self, worker: WorkerId, work: WorkItemId) -> Option<Assignment> {
        work::worker::assignment(&self.metadata.rows, worker, work)
    }

    /// The fencing token of a live session for a work item; `None` unless its worker is the item's holder.
    pub fn token(&self, session: &Session, work: WorkItemId) -> Option<u64> {
        work::row::token(&self.metadata.rows, session, work)
    }

    /// Whether a worker's assignments can be reclaimed.
    pub fn worker_is_gone(&self, id: WorkerId) -> bool {
        work::worker::is_gone(&self.metadata.rows, id)
    }

    /// Lists the workers that accept assignments, in id order.
    pub fn list_workers(&self, page: &PageRequest) -> Result<Page<WorkerState>, Rejection> {
        work::worker::list(&self.metadata.rows, page)
    }

    /// Lists a worker's assignments, ordered by work item.
    pub fn list_assignments(
        &self,
        worker: WorkerId,
        page: &PageRequest,
    ) -> Result<Page<Assignment>, Rejection> {
        work::worker::list_assignments(&self.metadata.rows, worker, page)
    }

    /// The unfinished background jobs.
    pub fn jobs(&self) -> impl Iterator<Item = Job> + use<'_> {
        job::all(&self.metadata.rows)
    }
}

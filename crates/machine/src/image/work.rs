//! Reads of work items, workers and their assignments.

use quorate_types::LogTime;

use super::Image;
use crate::object_id::{CollectionId, WorkerId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;
use crate::work::{self, Assignment, Chore, FreeWork, Holding, Work, WorkKind, WorkerState};

impl Image {
    /// The assignment state of a work item; `None` if the item does not exist.
    #[must_use]
    pub fn holding(&self, work: Work) -> Option<Holding> {
        work::holding(&self.state.meta, work)
    }

    /// All work items of a kind in a collection, in key order, each with its assignment state.
    pub fn works(
        &self,
        kind: WorkKind,
        collection: CollectionId,
    ) -> impl Iterator<Item = (Work, Holding)> + use<'_> {
        work::of_collection(&self.state.meta, kind, collection)
    }

    /// Like [`Self::works`], for one scope of [`Work::parts`]: a query replica, or a segment that is being
    /// indexed.
    pub fn works_of_scope(
        &self,
        kind: WorkKind,
        collection: CollectionId,
        scope: u64,
    ) -> impl Iterator<Item = (Work, Holding)> + use<'_> {
        work::of_scope(&self.state.meta, kind, collection, scope)
    }

    /// The unassigned work items of a kind, in placement order, each with the earliest log time at which it
    /// may be assigned.
    pub fn free_works(&self, kind: WorkKind) -> impl Iterator<Item = (LogTime, Work)> + use<'_> {
        self.free_works_after(kind, None)
            .map(|free| (free.free_at, free.work))
    }

    /// Like [`Self::free_works`], with priorities, and starting after `after`, which need not be unassigned
    /// any more.
    pub fn free_works_after(
        &self,
        kind: WorkKind,
        after: Option<FreeWork>,
    ) -> impl Iterator<Item = FreeWork> + use<'_> {
        work::free(&self.state.meta, kind, after)
    }

    /// A worker that accepts assignments, by its id.
    #[must_use]
    pub fn worker(&self, id: WorkerId) -> Option<WorkerState> {
        work::worker::get(&self.state.meta, id)
    }

    /// All workers that accept assignments, in id order, including departed ones whose assignments are not
    /// cleaned up yet.
    pub fn workers(&self) -> impl Iterator<Item = WorkerState> + use<'_> {
        work::worker::all(&self.state.meta)
    }

    /// A worker's assignments, ordered by work item.
    pub fn assignments(&self, worker: WorkerId) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments(&self.state.meta, worker)
    }

    /// A worker's assignments after `after`, for reading them in batches.
    pub fn assignments_after(
        &self,
        worker: WorkerId,
        after: Option<Work>,
    ) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments_after(&self.state.meta, worker, after)
    }

    /// A worker's assignments of one kind, optionally in one collection, ordered by work item.
    pub fn assignments_of_kind(
        &self,
        worker: WorkerId,
        kind: WorkKind,
        collection: Option<CollectionId>,
    ) -> impl Iterator<Item = Assignment> + use<'_> {
        work::worker::assignments_of_kind(&self.state.meta, worker, kind, collection)
    }

    /// A worker's assignment of one work item, with its last report; `None` if the item is not assigned to
    /// it.
    #[must_use]
    pub fn assignment(&self, worker: WorkerId, work: Work) -> Option<Assignment> {
        work::worker::assignment(&self.state.meta, worker, work)
    }

    /// Lists the workers that accept assignments, in id order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid.
    pub fn list_workers(&self, page: &PageRequest) -> Result<Page<WorkerState>, Refusal> {
        work::worker::list(&self.state.meta, page)
    }

    /// Lists a worker's assignments, ordered by work item.
    ///
    /// # Errors
    /// A rejection if the page request is invalid.
    pub fn list_assignments(
        &self,
        worker: WorkerId,
        page: &PageRequest,
    ) -> Result<Page<Assignment>, Refusal> {
        work::worker::list_assignments(&self.state.meta, worker, page)
    }

    /// The unfinished background jobs.
    pub fn chores(&self) -> impl Iterator<Item = Chore> + use<'_> {
        work::chore::all(&self.state.meta)
    }
}

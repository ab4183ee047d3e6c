//! Builds the responses of the `Workers` service: workers, their assignments, and placement explanations.

use quorate_api::v1;
use quorate_replica::machine::{
    Assignment, CollectionId, Image, Refusal, Work, WorkKind, WorkLoad, WorkerId, WorkerState,
};
use quorate_replica::planner::{AssignmentState, Explanation, explain};
use quorate_types::{Epoch, LogTime};

use super::assignment::{kind, work};
use super::read::{Read, position};
use super::selector::WhichWork;
use super::{Malformed, page, session};

/// Converts a worker and its session. The caller sets `suspect`, which is not part of the replicated state.
pub(crate) fn worker(image: &Image, worker: WorkerState) -> v1::WorkerInfo {
    let load = |load: &WorkLoad| v1::WorkLoad {
        kind: kind(load.kind).into(),
        count: load.count,
        weight: load.weight,
    };
    let session = worker.session.and_then(|session| image.session(session));
    v1::WorkerInfo {
        worker_id: worker.id.0,
        kind: session::kind_to_proto(worker.kind).into(),
        session: session.map(session::to_proto),
        draining: worker.draining,
        loads: worker.loads.iter().map(load).collect(),
        suspect: false,
    }
}

/// Converts an assignment. `epoch` is that of the worker's live session.
pub(crate) fn assignment(assignment: Assignment, epoch: Epoch) -> v1::WorkAssignment {
    v1::WorkAssignment {
        held: assignment.is_held(epoch),
        release: assignment.release,
        work: Some(work(assignment.work)),
    }
}

/// Converts the planner's explanation of a work item's placement.
pub(crate) fn explanation(image: &Image, explanation: Explanation) -> v1::Explanation {
    use v1::explanation::Standing as ProtoStanding;
    let standing = match explanation.state {
        AssignmentState::Absent => ProtoStanding::Absent,
        AssignmentState::Unassigned => ProtoStanding::Free,
        AssignmentState::AwaitingRetry => ProtoStanding::Resting,
        AssignmentState::Assigned => ProtoStanding::Given,
        AssignmentState::Held => ProtoStanding::Held,
        AssignmentState::Moving => ProtoStanding::Moving,
        AssignmentState::Retiring => ProtoStanding::Leaving,
    };
    let name = |worker: Option<WorkerId>| {
        let session = image.worker(worker?)?.session?;
        Some(image.session(session)?.worker.name)
    };
    v1::Explanation {
        work: Some(work(explanation.work)),
        standing: standing.into(),
        holder: name(explanation.holder).unwrap_or_default(),
        next: name(explanation.next).unwrap_or_default(),
        sentences: explanation.sentences,
    }
}

/// Explains the placement of every selected work item.
pub(crate) fn explained(
    image: &Image,
    now: LogTime,
    which: &WhichWork,
) -> Result<v1::ExplainResponse, Refusal> {
    let items = which.find(image)?;
    let explained = explain(image, now, &items);
    let whole_collection = items.first().filter(|_| which.is_all());
    let (waiting, first_waiting) =
        whole_collection.map_or((0, None), |work| waiting(image, work.collection()));
    Ok(v1::ExplainResponse {
        explanations: explained.into_iter().map(|one| explanation(image, one)).collect(),
        position: position(image),
        waiting,
        first_waiting: first_waiting.map(work),
    })
}

/// Counts a collection's unassigned segments and index tasks, and returns the first. Scans the unassigned
/// work of the whole cluster, but no assigned work.
fn waiting(image: &Image, collection: CollectionId) -> (u64, Option<Work>) {
    let kinds = [WorkKind::QuerySegment, WorkKind::IndexTask].into_iter();
    let free = kinds.flat_map(|kind| image.free_works(kind));
    let mut in_collection = free
        .map(|(_, work)| work)
        .filter(|work| work.collection() == collection);
    let first = in_collection.next();
    (u64::from(first.is_some()) + in_collection.count() as u64, first)
}

impl Read for v1::ListWorkersRequest {
    type Response = v1::ListWorkersResponse;

    fn check(&self) -> Result<(), Malformed> {
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| image.list_workers(page);
        let (workers, next_token) = page::read(self.page.as_ref(), list, |row| worker(image, row))?;
        Ok(v1::ListWorkersResponse {
            workers,
            next_token,
            position: position(image),
        })
    }
}

/// Describes a worker, with one page of its assignments.
pub(crate) fn described(
    image: &Image,
    id: WorkerId,
    page: Option<&v1::Page>,
) -> Result<v1::DescribeWorkerResponse, Refusal> {
    let state = image.worker(id).ok_or(Refusal::WorkerNotFound { id })?;
    let session = state.session.and_then(|session| image.session(session));
    // A worker that is gone holds nothing, so use an epoch that no assignment can match.
    let epoch = session.map_or(Epoch(u64::MAX), |session| session.epoch);
    let list = |page: &_| image.list_assignments(id, page);
    let (assignments, next_token) = page::read(page, list, |row| assignment(row, epoch))?;
    Ok(v1::DescribeWorkerResponse {
        worker: Some(worker(image, state)),
        assignments,
        next_token,
        position: position(image),
    })
}

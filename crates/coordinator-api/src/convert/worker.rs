//! Builds the responses of the `Workers` service: workers, their assignments, and placement explanations.

use quorate_api::v1;
use quorate_coordinator::{
    Assignment, CollectionId, CoordinatorRejection, WorkItemId, WorkKind, WorkLoad, WorkerId, WorkerState,
};
use quorate_machine::{Rejection, StateImage};
use quorate_planner::{AssignmentState, Explanation, explain};
use quorate_types::{Epoch, LogTime};

use super::proto::{IntoProto, proto_enums, proto_messages};
use super::read::{impl_reads, position};
use super::vector::assignment::work_to_proto;
use super::vector::selector::WorkSelector;
use super::{Malformed, page};

// The planner's names are on the left of `<=>`, and the API's names for the same states on the right.
proto_enums! {
    AssignmentState <=> v1::explanation::Standing {
        Absent, Held, Moving;
        Unassigned <=> Free, AwaitingRetry <=> Resting, Assigned <=> Given, Retiring <=> Leaving,
    }
}

proto_messages! {
    self; // Names the converted value. The listed fields are copied under the same name.

    WorkLoad => v1::WorkLoad { kind, count, weight }
}

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the entry below.

    ListWorkersRequest -> ListWorkersResponse {
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_workers(page);
        let (workers, next_token) = page::read_with(self.page.as_ref(), list, |item| worker(image, item))?;
        respond { workers, next_token }
    }
}

/// Converts a worker. The caller sets `suspect` (the worker has no stream to the leader) from local state.
fn worker(image: &StateImage, worker: WorkerState) -> v1::WorkerInfo {
    v1::WorkerInfo {
        worker_id: worker.id.0,
        kind: worker.kind.into_proto(),
        session: worker.session.and_then(|id| image.session(id)).into_proto(),
        draining: worker.draining,
        loads: worker.loads.into_proto(),
        suspect: false,
    }
}

/// Converts an assignment. It is `held` if the worker confirmed it in its live session, which has `epoch`.
fn assignment(assignment: Assignment, epoch: Epoch) -> v1::WorkAssignment {
    v1::WorkAssignment {
        held: assignment.is_held(epoch),
        release: assignment.release,
        work: Some(work_to_proto(assignment.work)),
    }
}

pub(crate) fn explanation(image: &StateImage, explanation: Explanation) -> v1::Explanation {
    let name = |worker: Option<WorkerId>| {
        let session = image.worker(worker?)?.session?;
        Some(image.session(session)?.worker.name)
    };
    v1::Explanation {
        work: Some(work_to_proto(explanation.work)),
        standing: explanation.state.into_proto(),
        holder: name(explanation.holder).unwrap_or_default(),
        next: name(explanation.next).unwrap_or_default(),
        sentences: explanation.sentences,
    }
}

pub(crate) fn explain_response(
    image: &StateImage,
    now: LogTime,
    selector: &WorkSelector,
) -> Result<v1::ExplainResponse, Rejection> {
    let items = selector.resolve(image)?;
    let explained = explain(image, now, &items);
    let whole_collection = items.first().filter(|_| selector.selects_all_channels());
    let (waiting, first_waiting) =
        whole_collection.map_or((0, None), |work| count_unassigned(image, work.collection()));
    Ok(v1::ExplainResponse {
        explanations: explained
            .into_iter()
            .map(|item| explanation(image, item))
            .collect(),
        position: position(image),
        waiting,
        first_waiting: first_waiting.map(work_to_proto),
    })
}

/// Counts a collection's unassigned segments and index tasks, and returns the first. Scans the unassigned
/// work of the whole cluster, but no assigned work.
fn count_unassigned(image: &StateImage, collection: CollectionId) -> (u64, Option<WorkItemId>) {
    let kinds = [WorkKind::QuerySegment, WorkKind::IndexTask].into_iter();
    let unassigned = kinds.flat_map(|kind| image.unassigned_work(kind));
    let mut in_collection = unassigned
        .map(|(_, work)| work)
        .filter(|work| work.collection() == collection);
    let first = in_collection.next();
    (u64::from(first.is_some()) + in_collection.count() as u64, first)
}

pub(crate) fn describe_response(
    image: &StateImage,
    id: WorkerId,
    page: Option<&v1::Page>,
) -> Result<v1::DescribeWorkerResponse, Rejection> {
    let state = image
        .worker(id)
        .ok_or(Rejection::Coordinator(CoordinatorRejection::WorkerNotFound {
            id,
        }))?;
    let session = state.session.and_then(|session| image.session(session));
    // A worker without a session has confirmed nothing, so use an epoch that no assignment can match.
    let epoch = session.map_or(Epoch(u64::MAX), |session| session.epoch);
    let list = |page: &_| image.list_assignments(id, page);
    let (assignments, next_token) = page::read_with(page, list, |item| assignment(item, epoch))?;
    Ok(v1::DescribeWorkerResponse {
        worker: Some(worker(image, state)),
        assignments,
        next_token,
        position: position(image),
    })
}

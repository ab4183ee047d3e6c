//! Finds the workers that currently serve a work item, such as a segment or a channel.

use std::collections::BTreeMap;

use quorate_state::{FixedKey, Page, PageRequest, Rows};
use quorate_types::Epoch;

use super::item::{WorkItemId, WorkKind};
use super::row::{ASSIGNMENTS, WORK_ITEMS};
use super::state::WorkState;
use super::worker;
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session;

/// A cache of each worker's live epoch: the epoch of its current session, which changes at a restart.
#[derive(Default)]
pub(crate) struct LiveEpochs(BTreeMap<WorkerId, Option<Epoch>>);

impl LiveEpochs {
    /// The worker that has confirmed an item in its live epoch. A worker that is reloading the item still
    /// counts, because it serves the old content meanwhile.
    pub(crate) fn serving_worker(&mut self, rows: &impl Rows, work: WorkItemId) -> Option<WorkerId> {
        let work_state = WORK_ITEMS.get(rows, work)?;
        let mut assigned = work_state.assigned_workers(work.kind().is_exclusive());
        let server = assigned.find(|(worker, _)| {
            let live = self.live_epoch(rows, *worker);
            let assignment = ASSIGNMENTS.get(rows, (*worker, work));
            assignment.is_some_and(|assignment| Some(assignment.held_epoch) == live)
        });
        server.map(|(worker, _)| worker)
    }

    fn live_epoch(&mut self, rows: &impl Rows, worker: WorkerId) -> Option<Epoch> {
        let look_up = || worker::session(rows, worker).map(|session| session.epoch);
        *self.0.entry(worker).or_insert_with(look_up)
    }
}

/// Whether a worker has ever confirmed an assignment. It may have died or restarted since, which a caller
/// notices when it contacts the worker.
pub(crate) fn has_reported_held(rows: &impl Rows, worker: WorkerId, work: WorkItemId) -> bool {
    let assignment = ASSIGNMENTS.get(rows, (worker, work));
    assignment.is_some_and(|assignment| assignment.was_confirmed())
}

/// The segments of a collection that live workers serve, sorted by replica and segment. This scans the
/// workers' assignments, which is much faster than [`LiveEpochs::serving_worker`] for each segment.
pub(crate) fn served_segments(
    rows: &impl Rows,
    collection: CollectionId,
) -> Vec<(QueryReplicaId, SegmentId)> {
    let mut held = Vec::new();
    for worker in worker::all(rows) {
        let Some(session) = worker.session.and_then(|session| session::get(rows, session)) else {
            continue;
        };
        let assigned = worker::assignments_of_kind(rows, worker.id, WorkKind::QuerySegment, Some(collection));
        let confirmed = assigned.filter(|assigned| assigned.held_epoch == session.epoch);
        held.extend(confirmed.map(|assigned| {
            let (_, replica, segment) = assigned.work.parts();
            (QueryReplicaId(replica), SegmentId(segment))
        }));
    }
    held.sort_unstable();
    held
}

/// The collection's replica that a worker serves. A worker serves at most one replica of a collection.
pub(crate) fn replica_served_by(
    rows: &impl Rows,
    worker: WorkerId,
    collection: CollectionId,
) -> Option<QueryReplicaId> {
    [WorkKind::QueryChannel, WorkKind::QuerySegment]
        .into_iter()
        .find_map(|kind| {
            let prefix = ASSIGNMENTS.prefix((worker, (kind, collection)));
            let (_, first) = ASSIGNMENTS.scan(rows, prefix, None).next()?;
            let (_, replica, _) = first.work.parts();
            Some(QueryReplicaId(replica))
        })
}

/// The segments with ids above `after` that a replica serves or is releasing.
pub(crate) fn replica_segments<R: Rows>(
    rows: &R,
    collection: CollectionId,
    replica: QueryReplicaId,
    after: SegmentId,
) -> impl Iterator<Item = (SegmentId, WorkState)> + use<'_, R> {
    let after = WorkItemId::QuerySegment {
        collection,
        replica,
        segment: after,
    };
    let after = WORK_ITEMS.key(after);
    WORK_ITEMS
        .scan(rows, replica_prefix(collection, replica), Some(&after))
        .map(|(key, work_state)| (SegmentId(decode_key(&key).local_id()), work_state))
}

pub(crate) fn segments_page<T>(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    page: &PageRequest,
    mut convert: impl FnMut(WorkItemId, WorkState) -> T,
) -> Result<Page<T>, Rejection> {
    let prefix = replica_prefix(collection, replica);
    let after = page.after(&prefix)?;
    let found = WORK_ITEMS.scan(rows, prefix, after.as_deref());
    page.collect(found.map(|(key, work_state)| (key.to_vec(), convert(decode_key(&key), work_state))))
}

fn replica_prefix(collection: CollectionId, replica: QueryReplicaId) -> Vec<u8> {
    WORK_ITEMS.prefix((WorkKind::QuerySegment, (collection, replica.0)))
}

fn decode_key(key: &[u8]) -> WorkItemId {
    let (work, _) = WorkItemId::read(&key[1..]).expect("a stored row decodes");
    work
}

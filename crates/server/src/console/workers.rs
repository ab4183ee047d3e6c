//! The web console's table of workers (data, query and index nodes). No scan reads all assignments.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{CollectionId, Session, SickWorker, WorkKind, WorkerKind, WorkerState};
use quorate_machine::StateImage;
use quorate_state::PageRequest;
use serde_json::{Value, json};

/// The maximum number of workers shown of each kind, so that one kind does not hide the others.
const WORKERS_MAX: u32 = 50;
/// How many assignments of each kind are read to find a worker's collections.
const ASSIGNMENTS_MAX: usize = 32;
const COLLECTIONS_MAX: usize = 3;
/// Unassigned work items of each kind are counted up to this number.
const UNASSIGNED_MAX: usize = 1_000;

/// The sessions that the table shows, by kind and name.
pub(super) fn listed_sessions(image: &StateImage) -> Vec<Session> {
    let page = PageRequest {
        rows: WORKERS_MAX,
        token: String::new(),
    };
    let pages = WorkerKind::ALL
        .iter()
        .filter_map(|kind| image.list_sessions(Some(*kind), &page).ok());
    pages.flat_map(|page| page.items).collect()
}

/// `disconnected` lists the sessions without a stream to the leader, or `None` if no leader has reported.
pub(super) fn table(image: &StateImage, disconnected: Option<&[u64]>, hides_names: bool) -> Value {
    let mut names = BTreeMap::new();
    let mut rows = Vec::new();
    let sick: Vec<_> = image.sick_workers().collect();
    // An error can contain names and addresses.
    let sickness = |sick: &SickWorker| {
        let why = (!hides_names).then_some(&sick.why);
        json!({ "kind": sick.work_kind.to_string(), "fault": sick.fault.to_string(), "why": why })
    };
    for session in listed_sessions(image) {
        let state = image.worker(session.worker_or_session_id());
        let loads = state.iter().flat_map(|state| &state.loads);
        let counts = loads.map(|load| json!({ "kind": load.kind.to_string(), "count": load.count }));
        let faults = sick
            .iter()
            .filter(|sick| sick.worker == session.worker_or_session_id());
        let mut row = json!({
            "id": session.worker_or_session_id().0,
            "kind": session.worker.kind.to_string(),
            "connected": disconnected.map(|disconnected| !disconnected.contains(&session.id.0)),
            "draining": state.as_ref().is_some_and(|state| state.draining),
            "sick": faults.map(sickness).collect::<Vec<_>>(),
            "holds": counts.collect::<Vec<_>>(),
        });
        if !hides_names {
            let (ids, has_more) = state.map(|state| collections(image, &state)).unwrap_or_default();
            let name = |id: CollectionId| {
                let describe = || {
                    image
                        .describe_collection_by_id(id)
                        .ok()
                        .map(|collection| collection.name)
                };
                names.entry(id).or_insert_with(describe).clone()
            };
            row["collections"] = ids.into_iter().filter_map(name).collect();
            row["more_collections"] = has_more.into();
            row["name"] = session.worker.name.into();
            row["address"] = session.worker.address.into();
            row["zone"] = session.worker.zone.into();
        }
        rows.push(row);
    }
    let unassigned = WorkKind::ALL.iter().filter_map(|kind| {
        let count = image.unassigned_work(*kind).take(UNASSIGNED_MAX).count();
        (count > 0)
            .then(|| json!({ "kind": kind.to_string(), "count": count, "or_more": count == UNASSIGNED_MAX }))
    });
    let in_pools = image
        .pools()
        .map(|pool| pool.workers().filter(|worker| worker.session.is_some()).count() as u64);
    let total = image.counts().sessions - in_pools.sum::<u64>();
    json!({ "total": total, "rows": rows, "unassigned": unassigned.collect::<Vec<_>>() })
}

/// The first collections in which the worker has assignments, and whether there may be more.
fn collections(image: &StateImage, worker: &WorkerState) -> (Vec<CollectionId>, bool) {
    let mut ids = BTreeSet::new();
    for load in &worker.loads {
        let assignments = image.assignments_of_kind(worker.id, load.kind, None);
        ids.extend(
            assignments
                .take(ASSIGNMENTS_MAX)
                .map(|assignment| assignment.work.collection()),
        );
    }
    let is_truncated = worker
        .loads
        .iter()
        .any(|load| load.count > ASSIGNMENTS_MAX as u64);
    let has_more = is_truncated || ids.len() > COLLECTIONS_MAX;
    (ids.into_iter().take(COLLECTIONS_MAX).collect(), has_more)
}

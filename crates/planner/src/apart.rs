//! Retries the items that keep crashing workers before they are ready, in groups that halve with each crash.
//!
//! The good ones become ready and leave the group. One that is left alone may then be set aside by `verdicts`.

use quorate_coordinator::{Fault, LoadCrashes, WorkItemId, WorkKind, WorkState};

use crate::context::Context;
use crate::selection::Choice;
use crate::state::{LoadGroup, PlannerState};
use crate::workers::{LiveWorker, STRIKES_MAX};

/// Chooses a worker for an unassigned item. The caller must assign it there.
pub(crate) fn choose_worker(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    work: WorkItemId,
    item: &WorkState,
    loads: &LoadCrashes,
) -> Choice {
    let mut candidates = context.eligible_workers(work);
    let (kind, live) = (work.kind(), &context.workers.live);
    let loads_others = |worker: &LiveWorker| worker.succeeded_at(kind) > item.failing_since;

    // If the preferred workers load nothing, they may be the broken ones, and the others may have been repaired.
    let doubts_workers = loads.count >= STRIKES_MAX && !loads.others_loaded;
    let is_promising =
        |worker: &LiveWorker| is_worth_waiting_for(worker, kind) && (!doubts_workers || loads_others(worker));
    if candidates.iter().any(|index| is_promising(&live[*index])) {
        candidates.retain(|index| is_worth_waiting_for(&live[*index], kind));
    }

    // So many such items may load together with this one, itself included.
    let size_max = (loads.together / 2).max(1);
    let group_size = |worker: &LiveWorker| {
        state
            .load_groups
            .get(&worker.id)
            .map_or(0, |group| group.items.len() as u64)
    };
    // The next run gives those items to the workers that look empty now.
    let is_reclaiming = context.workers.lost.iter().any(|(_, count)| *count > 0);
    let has_room = |worker: &LiveWorker| {
        let others_max = state
            .load_groups
            .get(&worker.id)
            .map_or(u64::MAX, |group| group.size_max);
        // A worker that has just restarted first shows that it can load its other items. Before a crash can bring
        // a verdict, it must also keep them running, or an outage of crashes would set aside one item after another.
        let is_starting = if loads.alone > 0 && worker.only_restarts(kind) {
            worker.count(kind) > group_size(worker) || is_reclaiming
        } else {
            !loads_others(worker) && worker.pending() > group_size(worker)
        };
        worker.has_free_slot(kind) && !is_starting && group_size(worker) < size_max.min(others_max)
    };
    // A worker that may be a crashed one under a new name inherits the item's last failure on a worker that has left.
    let has_left = |name: &str| live.iter().all(|other| other.profile.name != name);
    let inherited = item
        .failed_on
        .iter()
        .rfind(|failure| has_left(&failure.worker))
        .map(|failure| failure.last_at);
    let best = candidates
        .into_iter()
        .filter(|index| has_room(&live[*index]))
        .min_by_key(|index| {
            let worker = &live[*index];
            (
                !loads_others(worker),
                worker.cannot_load(kind),
                group_size(worker),
                worker.last_failed(item).max(worker.doubted_until.and(inherited)),
            )
        });
    let Some(index) = best else {
        return Choice::NoWorker;
    };

    let group = state.load_groups.entry(live[index].id).or_insert(LoadGroup {
        items: Vec::new(),
        size_max: u64::MAX,
    });
    group.items.push(work);
    if loads.others_loaded {
        group.size_max = group.size_max.min(size_max);
    }
    Choice::Worker(index)
}

/// A worker that has only crashed may be a victim of these items. A build can afford to wait for a better one.
fn is_worth_waiting_for(worker: &LiveWorker, kind: WorkKind) -> bool {
    if kind.is_task() {
        return !worker.cannot_load(kind);
    }
    let has_only_crashed = worker
        .faults_in(kind)
        .is_none_or(|faults| faults.fault == Fault::Crashed);
    worker.has_free_slot(kind) && (has_only_crashed || !worker.is_last_resort(kind))
}

//! Moves assignments from more to less utilized workers.
//!
//! Utilization is the weight of a worker's assignments of one kind divided by its capacity. A move needs the
//! two utilizations to differ by more than 10% of the higher one, and must leave the target no more utilized
//! than the source, or 10% below what the source was. So no move is ever undone.
//! A move never concentrates a collection's channels on fewer
//! workers, and one that spreads them over more workers needs no difference in load.
//!
//! A pool's items are tried in the order of a hash. Their ids follow the order in which they were put, so items with
//! neighbouring ids tend to be busy at the same time, and must not all move to one worker.
//!
//! Only a few moves to one worker are in flight at once. Rebalancing skips a kind of work while unassigned
//! items of that kind are being assigned. Nothing moves while balancing is paused, and a manually moved
//! assignment is pinned for a fixed time. Index tasks are never moved, because they finish by themselves.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorate_coordinator::{Assignment, WorkItemId, WorkKind, WorkState, WorkerId};
use quorate_types::LogTime;

use crate::backoff::{BalanceBackoff, UtilizationRanges};
use crate::containment::{allows_move, has_only_crashed, next_copy_at};
use crate::context::Context;
use crate::hash::hash;
use crate::limits::SCAN_PAUSE_MS;
use crate::moves::{can_start_move, movable};
use crate::profile::Utilization;
use crate::state::{PlannerState, SourceScan};
use crate::workers::LiveWorker;

/// Two workers are balanced if their utilizations differ by at most `higher / TOLERANCE_DIVISOR`.
const TOLERANCE_DIVISOR: u64 = 10;
/// For each kind, one run reads about this many times `Limits::balance_scan_max` assignments.
const SCANS_PER_RUN: usize = 2;
const KINDS: [WorkKind; 3] = [
    WorkKind::DataChannel,
    WorkKind::QueryChannel,
    WorkKind::QuerySegment,
];

pub(crate) fn balance(context: &mut Context<'_>, state: &mut PlannerState) {
    if context.image.balance().paused || !can_start_move(context, state) {
        state.backoff = BalanceBackoff::default();
        return;
    }
    let targets = hash_targets(context);
    if std::mem::replace(&mut state.search.targets, targets) != targets || !context.moves.is_empty() {
        state.backoff = BalanceBackoff::default();
        state.search.must_repeat = true;
    }
    let ranges = KINDS.into_iter().filter_map(|kind| {
        let (least, most) = context.workers.utilization_range(kind)?;
        let may_improve = may_spread(state, kind) || is_unbalanced(most, least);
        (may_improve && context.has_budget(kind) && !context.placed_kinds.contains(&kind))
            .then_some((kind, (least, most)))
    });
    let ranges: UtilizationRanges = ranges.collect();
    let revision = Some(context.image.revision());
    if !state.backoff.should_search(context.now, &ranges) {
        if let Some(at) = state
            .backoff
            .ends_at
            .filter(|_| state.search.valid_at != revision)
        {
            context.run_again_at(at);
        }
        return;
    }
    if context.now < state.search.continues_at {
        return context.run_again_at(state.search.continues_at);
    }
    if state.search.scans.is_empty() {
        state.search.valid_at = revision;
    }
    context.poll();
    let (moves_before, mut is_complete) = (context.moves.len(), true);
    for kind in ranges.keys() {
        is_complete &= balance_kind(context, state, *kind);
    }
    if is_complete {
        state.search.scans.clear();
        if !std::mem::take(&mut state.search.must_repeat) && state.active_moves.is_empty() {
            state.backoff.back_off(context.now, ranges);
        }
    } else if context.moves.len() == moves_before {
        state.search.continues_at = LogTime(context.now.0.saturating_add(SCAN_PAUSE_MS));
        context.run_again_at(state.search.continues_at);
    }
}

/// Whether a move can be of use even between workers with the same load.
fn may_spread(state: &PlannerState, kind: WorkKind) -> bool {
    kind.is_channel() && !state.is_pool
}

fn hash_targets(context: &Context<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (index, worker) in context.workers.live.iter().enumerate() {
        let admits = KINDS.map(|kind| worker.accepts(kind) && worker.admits_move(kind, context.now));
        if admits.contains(&true) {
            (worker.id, admits, context.group(index)).hash(&mut hasher);
        }
    }
    // An item becomes movable when it has loaded, and when its run has lasted.
    let is_loading = |worker: &LiveWorker| worker.accepts(WorkKind::DataChannel) && worker.pending() > 0;
    context.workers.live.iter().any(is_loading).hash(&mut hasher);
    context.image.next_review_at().is_some().hash(&mut hasher);
    context.workers.worst_crashes.is_some().hash(&mut hasher);
    hasher.finish()
}

pub(crate) fn is_unbalanced(high: Utilization, low: Utilization) -> bool {
    high.0.saturating_sub(low.0) > high.0 / TOLERANCE_DIVISOR
}

/// The least utilized worker that can take the item now, and to which a move improves the placement.
pub(crate) fn better_worker(
    context: &mut Context<'_>,
    work: WorkItemId,
    state: &WorkState,
    from: usize,
) -> Option<usize> {
    let (kind, now) = (work.kind(), context.now);
    let split = context.replica_split_for(work);
    let channel_workers = context.channel_workers(work).to_vec();
    let channels_on = |worker| channel_workers.iter().filter(|index| **index == worker).count();
    context.workers.sort_by_load(kind);
    let live = &context.workers.live;
    let (before, after) = (
        live[from].utilization(kind),
        live[from].utilization_without(kind, state.weight),
    );
    let is_lighter = |to: usize| is_unbalanced(before, live[to].utilization(kind));
    let is_crowded = channels_on(from) > 1;
    let mut candidates = context
        .workers
        .by_load(kind)
        .take_while(|to| is_crowded || is_lighter(*to));
    candidates.find(|&to| {
        let spreads = is_crowded && channels_on(to) == 0;
        let target = live[to].utilization_with(kind, state.weight);
        let evens = is_lighter(to)
            && (target <= after || is_unbalanced(before, target))
            && channels_on(to) < channels_on(from).max(1);
        (spreads || evens)
            && live[to].admits_move(kind, now)
            && !live[to].has_queue(kind)
            && allows_move(context, work, state, from, to)
            && !live[to].has_just_failed(state, now)
            && context.why_ineligible(to, work, &split).is_none()
    })
}

/// Continues the search in one kind. Workers take turns, so that those whose work cannot move hide no others.
/// Returns whether the search is complete.
fn balance_kind(context: &mut Context<'_>, state: &mut PlannerState, kind: WorkKind) -> bool {
    context.workers.sort_by_load(kind);
    let mut least_in_group = BTreeMap::new();
    let mut sources = Vec::new();
    for index in context.workers.by_load(kind) {
        let (worker, group) = (&context.workers.live[index], context.group(index));
        let utilization = worker.utilization(kind);
        if worker.admits_move(kind, context.now) {
            let with_item = worker.utilization_with(kind, 1);
            let (_, least_with_item) = least_in_group.entry(group).or_insert((utilization, with_item));
            *least_with_item = with_item.min(*least_with_item);
        }
        // No item is worth reading if even the lightest would only make another worker as full.
        let is_heavy = least_in_group
            .get(group)
            .is_some_and(|(least, with_item)| is_unbalanced(utilization, *least) && *with_item < utilization);
        let scan = state.search.scans.get(&(kind, worker.id));
        let (visits, is_done) = scan.map_or((0, false), |scan| (scan.visits, scan.is_done));
        if !is_done && worker.count(kind) > 1 && (is_heavy || may_spread(state, kind)) {
            sources.push((visits, Reverse(utilization), index, is_heavy));
        }
    }
    sources.sort_unstable();
    let (mut read, mut is_complete) = (0, true);
    for (_, _, from, is_heavy) in sources {
        if read >= SCANS_PER_RUN * context.limits.balance_scan_max || !can_start_move(context, state) {
            return false;
        }
        let worker = context.workers.live[from].id;
        let scan = state.search.scans.entry((kind, worker)).or_default();
        let mut batch = match state.is_pool {
            true => next_batch_by_hash(context, scan, worker, kind),
            false => next_batch_by_id(context, scan, worker, kind),
        };
        scan.visits += 1;
        read += batch.len();
        is_complete &= scan.is_done;
        if !is_heavy {
            // Only channels that share the worker with another of their collection can gain from a move.
            let collections = batch.chunk_by(|a, b| a.work.collection() == b.work.collection());
            batch = collections
                .filter(|channels| channels.len() > 1)
                .flatten()
                .copied()
                .collect();
        }
        move_batch(context, state, from, batch);
    }
    is_complete
}

/// Orders all of the worker's items at once, because a batch of neighbours stays one however it is shuffled.
fn next_batch_by_hash(
    context: &Context<'_>,
    scan: &mut SourceScan,
    worker: WorkerId,
    kind: WorkKind,
) -> Vec<Assignment> {
    let (image, max) = (context.image, context.limits.balance_scan_max);
    if scan.visits == 0 {
        let mut items = Vec::from_iter(image.assignments_of_kind(worker, kind, None).map(|run| run.work));
        // With the worker in the hash, an item that has just moved is not the first to move again.
        items.sort_by_cached_key(|work| hash((worker, *work)));
        scan.unread = items.into_iter();
    }
    let items = scan.unread.by_ref().take(max);
    let batch = items.filter_map(|work| image.assignment(worker, work)).collect();
    scan.is_done = scan.unread.as_slice().is_empty();
    batch
}

/// Keeps the channels of a collection together.
fn next_batch_by_id(
    context: &Context<'_>,
    scan: &mut SourceScan,
    worker: WorkerId,
    kind: WorkKind,
) -> Vec<Assignment> {
    let (image, max) = (context.image, context.limits.balance_scan_max);
    let batch: Vec<_> = match scan.after {
        None => image.assignments_of_kind(worker, kind, None).take(max).collect(),
        after => image
            .assignments_after(worker, after)
            .take_while(|next| next.work.kind() == kind)
            .take(max)
            .collect(),
    };
    scan.after = batch.last().map(|last| last.work);
    scan.is_done = batch.len() < max;
    batch
}

/// An item with errors or hangs is left alone, so that it does not spread to further workers.
pub(crate) fn is_failing(state: &WorkState) -> bool {
    state.failing_since.is_some() && !has_only_crashed(state)
}

fn move_batch(context: &mut Context<'_>, state: &mut PlannerState, from: usize, batch: Vec<Assignment>) {
    let worker = context.workers.live[from].id;
    let epoch = context.workers.live[from].profile.epoch;
    // A move would throw away the load of an exclusive item.
    let loaded = batch
        .into_iter()
        .filter(|run| !run.work.kind().is_exclusive() || run.is_served(epoch));
    let mut good = movable(context, state, loaded);
    good.retain(|(_, work_state)| !is_failing(work_state));
    let mut left = good.len();
    for (work, work_state) in good {
        // The last good run stays, because it shows whether the worker or its other items are at fault.
        if !context.has_budget(work.kind()) || (left == 1 && work.kind().is_exclusive()) {
            return;
        }
        let must_stay = work_state.stays_until.max(next_copy_at(work, &work_state)) > context.now;
        if must_stay || !work_state.failed_on.is_empty() {
            state.search.valid_at = None;
        }
        if must_stay {
            continue;
        }
        if context.workers.live[from].is_on_trial_with(work) {
            continue;
        }
        let Some(to) = better_worker(context, work, &work_state, from) else {
            continue;
        };
        state.search.must_repeat = true;
        let target = context.workers.live[to].id;
        let arriving = state
            .active_moves
            .values()
            .filter(|moving| moving.to == target)
            .count();
        // A prepared move stays in flight during its load, so only the budget limits those.
        let has_room =
            arriving < context.limits.moves_per_worker || context.workers.live[to].profile.prepares;
        if has_room && can_start_move(context, state) {
            context.start_move(state, work, worker, to, work_state.weight);
            left -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_coordinator::{QueryCommand, WorkCommand, WorkMove};
    use quorate_machine::Command;
    use quorate_types::limits::MANUAL_MOVE_PIN_MS;

    use super::*;
    use crate::fixture::TestCluster;

    #[test]
    fn workers_are_balanced_and_then_left_alone() {
        let cases: &[(&str, u64, &[&str], &str)] = &[
            ("no other worker", 12, &[], "d1:12"),
            ("one worker joins", 12, &["d2"], "d1:6 d2:6"),
            ("two workers join", 12, &["d2", "d3"], "d1:4 d2:4 d3:4"),
            ("an odd number of assignments", 3, &["d2"], "d1:2 d2:1"),
            ("a single assignment does not move", 1, &["d2"], "d1:1"),
        ];
        for (name, channels, joining, want) in cases {
            let mut cluster = TestCluster::new();
            cluster.add_worker("d1", "", &[]);
            for collection in 0..*channels {
                cluster.create_collection(&format!("c{collection}"), 1);
            }
            cluster.run_until_idle();
            joining.iter().for_each(|name| cluster.add_worker(name, "", &[]));
            cluster.run_until_idle();
            let counts = cluster.assignments_per_worker(WorkKind::DataChannel);
            assert_eq!(counts, *want, "{name}");
            cluster.now_ms += 10_000;
            assert_eq!(cluster.run_until_idle(), 0, "{name}: stays balanced");
        }
    }

    #[test]
    fn a_difference_of_up_to_a_tenth_is_tolerated() {
        let cases = [
            (100, 95, false),
            (100, 89, true),
            (100, 90, false),
            (1, 0, true),
            (0, 0, false),
            (5, 9, false),
        ];
        for (high, low, want) in cases {
            assert_eq!(
                is_unbalanced(Utilization(high), Utilization(low)),
                want,
                "{high} and {low}"
            );
        }
    }

    #[test]
    fn backoff_deadline_is_not_left_in_the_past_once_balanced() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        cluster.add_worker("d2", "", &[]);
        for collection in 0..3 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        // Three assignments cannot be balanced on two workers, so the next run is skipped by the backoff.
        cluster.run_until_idle();
        assert_eq!([cluster.plan_once(), cluster.plan_once()], [0, 0]);
        assert!(cluster.state.backoff.ends_at.is_some());
        cluster.create_collection("c3", 1);
        cluster.run_until_idle();
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d1:2 d2:2");
        cluster.now_ms += 10_000;
        let plan = cluster.dry_run();
        assert!(plan.next_run_at.is_none_or(|due| due > cluster.now()), "{plan:?}");
    }

    #[test]
    fn moves_to_one_worker_are_limited() {
        let mut cluster = TestCluster::new();
        cluster.limits.moves_per_worker = 2;
        cluster.add_worker("d1", "", &[]);
        for collection in 0..40 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        assert_eq!([cluster.plan_once(), cluster.plan_once()], [1, 0], "a trial");
        cluster.confirm_assignments();
        assert_eq!([cluster.plan_once(), cluster.plan_once()], [2, 0]);
    }

    #[test]
    fn a_manually_moved_assignment_stays_until_its_pin_expires() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        let channels: Vec<_> = (0..4)
            .map(|number| WorkItemId::DataChannel {
                collection: cluster.create_collection(&format!("c{number}"), 1),
                shard: 0,
            })
            .collect();
        cluster.run_until_idle();
        cluster.add_worker("d2", "", &[]);
        let (from, to) = (Some(cluster.worker_ids["d1"]), cluster.worker_ids["d2"]);
        for work in channels {
            cluster.apply(&Command::from(WorkCommand::Move(WorkMove { work, from, to })));
        }
        assert_eq!(cluster.run_until_idle(), 0);
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d2:4");
        cluster.now_ms += MANUAL_MOVE_PIN_MS;
        cluster.run_until_idle();
        assert_eq!(cluster.assignments_per_worker(WorkKind::DataChannel), "d1:2 d2:2");
    }

    #[test]
    fn nothing_moves_while_balancing_is_paused() {
        let mut cluster = TestCluster::new();
        cluster.add_worker("d1", "", &[]);
        for collection in 0..4 {
            cluster.create_collection(&format!("c{collection}"), 1);
        }
        cluster.run_until_idle();
        let pause = |paused| Command::from(QueryCommand::PauseBalance { paused });
        cluster.apply(&pause(true));
        cluster.add_worker("d2", "", &[]);
        assert_eq!(cluster.run_until_idle(), 0);
        cluster.apply(&pause(false));
        assert_eq!(cluster.run_until_idle(), 2);
    }
}

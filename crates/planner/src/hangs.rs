//! Takes pending assignments from a worker that has not advanced for too long.
//!
//! The deadline counts from the worker's last outcome or progress report, so a long queue never causes a timeout.

use std::collections::BTreeSet;

use quorate_coordinator::{
    Assignment, CoordinatorCommand, Fault, POOL_KIND, WorkCommand, WorkItemId, WorkKind,
};
use quorate_types::LogTime;

use crate::context::Context;
use crate::deadline::{CONCURRENT_ITEMS, TRIAL_DIVISOR, deadline_ms, ms_for_weight, stalled_ms};
use crate::limits::{RESCAN_MS, SAMPLE_MAX};
use crate::moves::move_away;
use crate::progress::waited_ms;
use crate::selection::Ineligible;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// One item gets so many times its deadline while its worker finishes others.
const STRAGGLER_FACTOR: u64 = 6;

pub(crate) fn time_out(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<CoordinatorCommand> {
    let now = context.now;
    apply_reports(context, state);
    // Workers cannot report without a leader, so each leader gives them the full time.
    let started_at = *state.started_at.get_or_insert(now);
    state.hang_check_at.retain(|_, at| *at > now);
    let was_short_since = std::mem::take(&mut state.short_since);
    for worker in &context.workers.live {
        if (1..=CONCURRENT_ITEMS as u64).contains(&worker.pending()) {
            let since = was_short_since.get(&worker.id).unwrap_or(&now);
            state.short_since.insert(worker.id, *since);
        }
    }
    let shortest_ms = context.image.policy(WorkKind::DataChannel).load_deadline_ms / TRIAL_DIVISOR;
    state.releases.retain(|id, (work, _)| {
        context
            .image
            .assignment(*id, *work)
            .is_some_and(|assignment| assignment.release)
    });
    let (mut commands, mut checks) = (Vec::new(), 0);
    for index in 0..context.workers.live.len() {
        let worker = &context.workers.live[index];
        let short_ms = state
            .short_since
            .get(&worker.id)
            .map_or(0, |since| now.0.saturating_sub(since.0));
        let needs_check = stalled_ms(worker, now).max(short_ms / STRAGGLER_FACTOR) >= shortest_ms;
        if !needs_check || state.hang_check_at.contains_key(&worker.id) {
            continue;
        }
        if checks == SAMPLE_MAX {
            context.must_run_again = true;
            break;
        }
        checks += 1;
        // A check reads all assignments of the worker.
        state.hang_check_at.insert(
            worker.id,
            LogTime(now.0.saturating_add(RESCAN_MS + worker.total_count())),
        );
        commands.extend(check(context, state, index, started_at));
    }
    commands
}

fn check(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    index: usize,
    started_at: LogTime,
) -> Vec<CoordinatorCommand> {
    let (image, now, worker) = (context.image, context.now, context.workers.live[index].clone());
    let epoch = worker.profile.epoch;
    let mut pending: Vec<_> = image
        .assignments(worker.id)
        .filter(|run| run.is_pending(epoch))
        .collect();
    let fence = fence(context, state, index, &pending);
    pending.retain(|run| !is_exclusive_release(run));
    // A timeout leaves an item with a worker that hangs in a reload, because that worker still serves it.
    let has_timed_out = |run: &Assignment| {
        let item = image.work_state(run.work).unwrap_or_default();
        item.failure_on(&worker.profile.name).is_some_and(|failure| {
            failure.fault == Fault::Hung && failure.last_at > run.ordered_at.max(started_at)
        })
    };
    let (reloads, mut overdue): (Vec<_>, Vec<_>) = pending
        .into_iter()
        .partition(|run| run.is_served(epoch) && !run.release && has_timed_out(run));
    move_away(context, state, index, false, reloads.into_iter());
    let hangs = worker.faults.iter().filter(|faults| faults.fault == Fault::Hung);
    let since = hangs
        .map(|faults| faults.failed_at)
        .fold(started_at, LogTime::max);
    let stalled_ms = state.pauses.counted_ms(stalled_ms(&worker, now), now);
    if stalled_ms.min(state.pauses.counted_ms(now.0.saturating_sub(since.0), now))
        < deadline_ms(context, state, index, &overdue)
    {
        let short_since = state.short_since.get(&worker.id).copied();
        let in_the_way = loads_in_the_way(context, state, &worker, &overdue, started_at);
        overdue.retain(|run| {
            in_the_way.contains(&run.work)
                || short_since.is_some_and(|since| {
                    let silent_ms = state.silent_ms(worker.id, run, since.max(run.ordered_at), now);
                    if blocks_other_replica(context, index, run) {
                        return silent_ms >= image.policy(run.work.kind()).load_deadline_ms;
                    }
                    // On a worker that has hung before, no item waits for the longer deadline of another.
                    let stalled_ms = if worker.keeps_failing() { stalled_ms } else { 0 };
                    stalled_ms.clamp(silent_ms / STRAGGLER_FACTOR, silent_ms)
                        >= deadline_ms(context, state, index, &[*run])
                })
        });
    }
    let timeouts = overdue.chunks(context.limits.moves_per_command).map(|batch| {
        CoordinatorCommand::Work(WorkCommand::TimeOut {
            worker: worker.id,
            advanced_at: worker.progress.unwrap_or_default().advanced_at,
            items: batch.iter().map(|assignment| assignment.work).collect(),
        })
    });
    fence.into_iter().chain(timeouts).collect()
}

/// Finds the loads of a pool's worker that have been silent for the plain deadline, while a later load is stuck too.
/// They may hold all of the worker's loaders, so a longer timeout would keep a good item waiting for minutes.
fn loads_in_the_way(
    context: &Context<'_>,
    state: &PlannerState,
    worker: &LiveWorker,
    pending: &[Assignment],
    started_at: LogTime,
) -> BTreeSet<WorkItemId> {
    let deadline_ms = context.workers.policy.load_deadline_ms;
    let since = worker.succeeded_at(POOL_KIND).unwrap_or_default().max(started_at);
    let silent_for = |ms| {
        let silent_ms =
            move |run: &Assignment| state.silent_ms(worker.id, run, run.ordered_at.max(since), context.now);
        pending
            .iter()
            .filter(move |run| state.is_pool && silent_ms(run) >= ms)
    };
    // Of the items of one order, those that have hung before are taken to be ahead.
    let position = |run: &Assignment| {
        let retry = context.image.work_state(run.work).and_then(|item| item.retry);
        (run.ordered_at, retry.is_none_or(|retry| retry.timeouts == 0))
    };
    let stuck = silent_for(deadline_ms / TRIAL_DIVISOR).map(position);
    let last_good = stuck.filter(|(_, may_be_good)| *may_be_good).max();
    let items = pending
        .iter()
        .filter_map(|run| context.image.work_state(run.work));
    let with_weights_ms = items
        .take(CONCURRENT_ITEMS)
        .map(|item| ms_for_weight(POOL_KIND, item.weight))
        .fold(deadline_ms, u64::saturating_add);
    let ahead = silent_for(with_weights_ms).filter(|run| Some(position(run)) < last_good);
    ahead.map(|run| run.work).collect()
}

/// Whether the load is likely to fail, and keeps its query node from the replica to which the node now belongs.
fn blocks_other_replica(context: &mut Context<'_>, index: usize, run: &Assignment) -> bool {
    let (split, item) = (
        context.replica_split_for(run.work),
        context.image.work_state(run.work),
    );
    let why = context.why_ineligible(index, run.work, &split);
    matches!(why, Some(Ineligible::ReservedFor(_))) && item.is_some_and(|item| item.is_throttled())
}

fn apply_reports(context: &mut Context<'_>, state: &mut PlannerState) {
    let (now, new_reports) = (context.now, std::mem::take(&mut state.new_reports));
    state
        .reported
        .retain(|id, _| context.workers.index_of(*id).is_some());
    for worker in &mut context.workers.live {
        let waited_ms = worker.progress.map_or(0, |progress| waited_ms(progress, now));
        // The worker may have reported progress to the previous leader.
        let is_inherited = state.started_at.is_none() && waited_ms > 0;
        let items = new_reports.get(&worker.id);
        if !is_inherited && items.is_none() && !state.reported.contains_key(&worker.id) {
            continue;
        }
        let reported = state.reported.entry(worker.id).or_default();
        reported.observe(waited_ms);
        let session = (worker.id, worker.profile.epoch);
        if items.is_some_and(|items| reported.record(context.image, session, items, now)) || is_inherited {
            reported.excused_ms = waited_ms;
        }
        worker.excused_ms = reported.excused_ms;
    }
}

fn is_exclusive_release(assignment: &Assignment) -> bool {
    assignment.release && assignment.work.kind().is_exclusive()
}

/// Ends the session of a worker that does not release an exclusive item, because nothing else frees it safely.
fn fence(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    index: usize,
    pending: &[Assignment],
) -> Option<CoordinatorCommand> {
    let worker = &context.workers.live[index].clone();
    let first = pending
        .iter()
        .find(|assignment| is_exclusive_release(assignment))?;
    let (work, since) = *state
        .releases
        .entry(worker.id)
        .or_insert((first.work, context.now));
    let assignment = context.image.assignment(worker.id, work)?;
    let waited_ms = state.silent_ms(worker.id, &assignment, since, context.now);
    let waited_ms = waited_ms
        .min(
            state
                .pauses
                .counted_ms(stalled_ms(worker, context.now), context.now),
        )
        .max(waited_ms / STRAGGLER_FACTOR);
    if waited_ms < deadline_ms(context, state, index, &[assignment]) {
        return None;
    }
    state.releases.remove(&worker.id);
    let session = context.image.session(worker.profile.session)?;
    if session.is_awaited(context.image.feature_level()) {
        return Some(CoordinatorCommand::FenceSession(session.id));
    }
    Some(CoordinatorCommand::ExpireLeases {
        ids: vec![worker.profile.session],
    })
}

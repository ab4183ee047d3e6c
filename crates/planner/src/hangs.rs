//! Takes pending assignments from a worker that has not advanced for too long.
//!
//! The deadline counts from the worker's last outcome or progress report, so a long queue never causes a timeout. It
//! grows with the size of the work, with the time that such work has taken, and with timeouts, so slow work finishes
//! even without progress reports.

use quorate_coordinator::{Assignment, CoordinatorCommand, Fault, WorkCommand, WorkItemId, WorkKind};
use quorate_types::LogTime;

use crate::context::Context;
use crate::moves::move_away;
use crate::progress::waited_ms;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// The deadline for a data channel that has left a working node as a trial. No deadline is shorter.
const TRIAL_MS: u64 = 10_000;
const LOAD_MS: u64 = 30_000;
const BUILD_MS: u64 = 60_000;
/// The deadline for a build that is a trial, if the node has reported beginnings and nothing else.
const BEGUN_TRIAL_MS: u64 = 20_000;
/// The deadline for releasing an exclusive item that was in use. The worker may have rows to write first.
const RELEASE_MS: u64 = 120_000;
/// A load gets another millisecond for this much weight, which is about 10 MB/s. A build gets one for each row.
const LOADED_WEIGHT_PER_MS: u64 = 20;
/// So many items are assumed to be in progress together, and to share the worker's bandwidth.
const CONCURRENT_ITEMS: usize = 16;
const SLOWEST_FACTOR: u64 = 3;
/// Recent times stretch a deadline by at most this factor, because they may stem from an outage.
const STRETCH_MAX: u64 = 6;
/// One item gets so many times its deadline while its worker finishes others.
const STRAGGLER_FACTOR: u64 = 6;
/// Deadlines are so many times longer while no other worker is doing any better.
const OUTAGE_FACTOR: u64 = 10;
/// An item that has timed out on this many workers is unlikely to be faster on another.
const TRIED_WORKERS_MAX: usize = 4;
const DOUBLINGS_MAX: u32 = 12;
/// A check reads all assignments of a worker, so checks are this far apart, plus 1 ms for each.
const CHECK_INTERVAL_MS: u64 = 1_000;
const CHECKS_PER_RUN: usize = 8;

pub(crate) fn time_out(context: &mut Context<'_>, state: &mut PlannerState) -> Vec<CoordinatorCommand> {
    let now = context.now;
    apply_reports(context, state);
    state
        .slow_moves
        .retain(|work, slow| slow.observe(context.image, *work, now));
    // Workers cannot report without a leader, so each leader gives them the full time.
    let started_at = *state.started_at.get_or_insert(now);
    state.hang_check_at.retain(|_, at| *at > now);
    state.stragglers.retain(|id, _| {
        context
            .pool
            .index_of(*id)
            .is_some_and(|index| may_have_stragglers(&context.pool.live[index], now))
    });
    state.releases.retain(|id, (work, _)| {
        context
            .image
            .assignment(*id, *work)
            .is_some_and(|assignment| assignment.release)
    });
    let (mut commands, mut checks) = (Vec::new(), 0);
    for index in 0..context.pool.live.len() {
        let worker = &context.pool.live[index];
        let needs_check = stalled_ms(worker, now) >= TRIAL_MS || may_have_stragglers(worker, now);
        if !needs_check || state.hang_check_at.contains_key(&worker.id) {
            continue;
        }
        if checks == CHECKS_PER_RUN {
            context.must_run_again = true;
            break;
        }
        checks += 1;
        let count: u64 = WorkKind::ALL.iter().map(|kind| worker.count(*kind)).sum();
        state.hang_check_at.insert(
            worker.id,
            LogTime(now.0.saturating_add(CHECK_INTERVAL_MS + count)),
        );
        let epoch = worker.profile.epoch;
        let assignments = context.image.assignments(worker.id);
        let mut pending: Vec<_> = assignments
            .filter(|assignment| assignment.is_pending(epoch))
            .collect();
        commands.extend(fence(context, state, worker, &pending));
        pending.retain(|assignment| !is_exclusive_release(assignment));
        let mut stuck: Vec<_> = pending
            .iter()
            .take(CONCURRENT_ITEMS)
            .map(|assignment| assignment.work)
            .collect();
        stuck.retain(|work| is_last_option(context, state, index, *work));
        let worker = &context.pool.live[index];
        let since = timed_out_at(worker).map_or(started_at, |at| at.max(started_at));
        let silent_ms = stalled_ms(worker, now).min(now.0.saturating_sub(since.0));
        let overdue = if silent_ms >= deadline_ms(context, state, worker, &pending, &stuck)
            || build_trial_ms(context, state, worker, &pending).is_some_and(|trial_ms| silent_ms >= trial_ms)
        {
            pending.clone()
        } else if may_have_stragglers(worker, now) {
            overdue_stragglers(context, state, worker, &pending, &stuck)
        } else {
            Vec::new()
        };
        for assignment in &overdue {
            if let Some(from) = context
                .image
                .work_state(assignment.work)
                .and_then(|item| item.previous)
            {
                let deadline_ms = deadline_ms(context, state, worker, &[*assignment], &stuck);
                let slow = state.slow_moves.entry(assignment.work).or_default();
                slow.record_timeout(from, &worker.profile.name, deadline_ms);
            }
        }
        commands.extend(revoke(context, worker, &overdue));
        // A timeout leaves an item with a worker that hangs in a reload, because that worker still serves it.
        if timed_out_at(worker).is_some() && has_working_peer(context, worker) {
            let has_timed_out = |work| {
                context.image.work_state(work).is_some_and(|state| {
                    state
                        .failure_on(&worker.profile.name)
                        .is_some_and(|failure| failure.fault == Fault::Hung && failure.last_at >= started_at)
                })
            };
            pending.retain(|assignment| assignment.is_served(epoch) && has_timed_out(assignment.work));
            move_away(context, state, index, pending.into_iter());
        }
    }
    commands
}

fn apply_reports(context: &mut Context<'_>, state: &mut PlannerState) {
    let (now, new_reports) = (context.now, std::mem::take(&mut state.new_reports));
    state
        .reported
        .retain(|id, _| context.pool.index_of(*id).is_some());
    for worker in &mut context.pool.live {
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

fn stalled_ms(worker: &LiveWorker, now: LogTime) -> u64 {
    let progress = worker.progress.filter(|progress| progress.pending > 0);
    progress.map_or(0, |progress| {
        waited_ms(progress, now).saturating_sub(worker.excused_ms)
    })
}

fn timed_out_at(worker: &LiveWorker) -> Option<LogTime> {
    let hangs = worker.faults.iter().filter(|faults| faults.fault == Fault::Hung);
    hangs.map(|faults| faults.failed_at).max()
}

fn has_working_peer(context: &Context<'_>, worker: &LiveWorker) -> bool {
    context
        .pool
        .live
        .iter()
        .any(|peer| is_working_peer(peer, worker, context.now))
}

fn is_working_peer(peer: &LiveWorker, worker: &LiveWorker, now: LogTime) -> bool {
    peer.kind == worker.kind
        && peer.id != worker.id
        && !peer.draining
        && !peer.keeps_failing()
        && stalled_ms(peer, now) < (stalled_ms(worker, now) / 2).max(TRIAL_MS / 2)
}

/// Whether an item has timed out on the worker at `index` before, and can neither stay where it was nor go to a
/// better worker.
fn is_last_option(context: &mut Context<'_>, state: &PlannerState, index: usize, work: WorkItemId) -> bool {
    let Some(item) = context.image.work_state(work) else {
        return false;
    };
    let hangs = item
        .failed_on
        .iter()
        .filter(|failure| failure.fault == Fault::Hung);
    let mut tried: Vec<_> = hangs.map(|failure| &failure.worker).collect();
    tried.extend(
        state
            .slow_moves
            .get(&work)
            .into_iter()
            .flat_map(|slow| &slow.tried),
    );
    let is_slow_everywhere = tried.len() >= TRIED_WORKERS_MAX;
    if !is_slow_everywhere && !tried.contains(&&context.pool.live[index].profile.name) {
        return false;
    }
    let (split, live) = (context.replica_split_for(work), &context.pool.live);
    !live.iter().enumerate().any(|(other, peer)| {
        let is_source = other != index && item.previous.or(item.holder) == Some(peer.id);
        let is_better =
            is_working_peer(peer, &live[index], context.now) && !tried.contains(&&peer.profile.name);
        (is_source || (is_better && !is_slow_everywhere))
            && context.why_ineligible(other, work, &split).is_none()
    })
}

/// Whether single items may hang while the worker finishes others. In a long queue they may only be waiting.
fn may_have_stragglers(worker: &LiveWorker, now: LogTime) -> bool {
    worker.progress.is_some_and(|progress| {
        (1..=CONCURRENT_ITEMS as u64).contains(&progress.pending)
            && now.0.saturating_sub(progress.busy_since.0) >= LOAD_MS
    })
}

fn overdue_stragglers(
    context: &Context<'_>,
    state: &mut PlannerState,
    worker: &LiveWorker,
    pending: &[Assignment],
    stuck: &[WorkItemId],
) -> Vec<Assignment> {
    let known = state.stragglers.remove(&worker.id).unwrap_or_default();
    let step = |assignment: &Assignment| (assignment.work, assignment.release, assignment.held_generation);
    let first_seen = |assignment: &Assignment| {
        let seen = known.iter().find(|(known, _)| step(known) == step(assignment));
        (*assignment, seen.map_or(context.now, |(_, at)| *at))
    };
    let (overdue, waiting): (Vec<_>, _) = pending.iter().map(first_seen).partition(|(assignment, at)| {
        let waited_ms = state.silent_ms(worker.id, assignment, *at, context.now) / STRAGGLER_FACTOR;
        waited_ms >= TRIAL_MS && waited_ms >= deadline_ms(context, state, worker, &[*assignment], stuck)
    });
    state.stragglers.insert(worker.id, waiting);
    overdue.into_iter().map(|(assignment, _)| assignment).collect()
}

fn is_exclusive_release(assignment: &Assignment) -> bool {
    assignment.release && assignment.work.kind().is_exclusive()
}

/// Ends the session of a worker that does not release an exclusive item, because nothing else frees it safely.
fn fence(
    context: &Context<'_>,
    state: &mut PlannerState,
    worker: &LiveWorker,
    pending: &[Assignment],
) -> Option<CoordinatorCommand> {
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
        .min(stalled_ms(worker, context.now))
        .max(waited_ms / STRAGGLER_FACTOR);
    if waited_ms < deadline_ms(context, state, worker, &[assignment], &[]) {
        return None;
    }
    state.releases.remove(&worker.id);
    let session = context.image.session(worker.profile.session)?;
    if session.is_strict(context.image.feature_level()) {
        return Some(CoordinatorCommand::FenceSession(session.id));
    }
    Some(CoordinatorCommand::ExpireLeases {
        ids: vec![worker.profile.session],
    })
}

fn revoke(context: &Context<'_>, worker: &LiveWorker, pending: &[Assignment]) -> Vec<CoordinatorCommand> {
    let Some(progress) = worker.progress else {
        return Vec::new();
    };
    let command = |batch: &[Assignment]| {
        CoordinatorCommand::Work(WorkCommand::TimeOut {
            worker: worker.id,
            advanced_at: progress.advanced_at,
            items: batch.iter().map(|assignment| assignment.work).collect(),
        })
    };
    pending
        .chunks(context.limits.moves_per_command)
        .map(command)
        .collect()
}

/// `stuck` lists the items for which this worker [is the last option](is_last_option).
fn deadline_ms(
    context: &Context<'_>,
    planner: &PlannerState,
    worker: &LiveWorker,
    pending: &[Assignment],
    stuck: &[WorkItemId],
) -> u64 {
    let reports_progress = planner
        .reported
        .get(&worker.id)
        .is_some_and(|reported| reported.last_at.is_some());
    let outage_factor = if has_working_peer(context, worker) {
        1
    } else {
        OUTAGE_FACTOR
    };
    let (mut longest_ms, mut size_ms, mut least_ms) = (TRIAL_MS, 0u64, 0);
    for assignment in pending.iter().take(CONCURRENT_ITEMS) {
        let Some(state) = context.image.work_state(assignment.work) else {
            continue;
        };
        let kind = assignment.work.kind();
        let is_served = assignment.is_served(worker.profile.epoch);
        let hangs = worker
            .faults_in(kind)
            .filter(|faults| faults.fault == Fault::Hung);
        // A worker that reports no progress may only have been slow.
        let timeouts = hangs
            .filter(|_| !reports_progress)
            .map_or(0, |faults| faults.rounds)
            .min(if kind.is_exclusive() { 2 } else { 3 });
        // An item's earlier timeouts earn it more time only on a worker that might finish it.
        let has_worked = worker
            .progress
            .is_some_and(|progress| progress.succeeded_at(kind).is_some());
        let might_finish = outage_factor > 1 || (has_worked && !hangs.is_some_and(|faults| faults.sick));
        let is_stuck = stuck.contains(&assignment.work);
        let doublings = if is_stuck && state.next == Some(worker.id) {
            // The item is served meanwhile, so waiting costs little.
            state.failures
        } else if is_stuck || might_finish {
            state.interruptions / 2
        } else {
            0
        };
        // Those counts include crashes and errors, but only time spent in hangs shows that the item needs more.
        let item_hangs = || {
            state
                .failed_on
                .iter()
                .filter(|failure| failure.fault == Fault::Hung)
        };
        let first_at = item_hangs().map(|failure| failure.first_at.0).min().unwrap_or(0);
        let hung_ms = item_hangs()
            .next_back()
            .map_or(0, |last| last.last_at.0.saturating_sub(first_at));
        let doublings = doublings.min((hung_ms / LOAD_MS).checked_ilog2().map_or(0, |log| log + 1));
        // A timeout costs most for a build that has begun, and for an item that no other worker may be able to load.
        let advanced_at = worker.progress.map(|progress| progress.advanced_at);
        let has_succeeded_since = |peer: &LiveWorker| {
            peer.kind == worker.kind
                && peer.progress.and_then(|progress| progress.succeeded_at(kind)) >= advanced_at
        };
        let is_costly = assignment.held_epoch == worker.profile.epoch
            && (kind.is_task() || !context.pool.live.iter().any(has_succeeded_since));
        let factor = if is_costly { OUTAGE_FACTOR } else { outage_factor };
        let factor = factor.max(1 << timeouts.max(doublings).min(DOUBLINGS_MAX));
        // A channel that must leave its node gets the ordinary time, or a slow node could never take over.
        let previous = state.previous.and_then(|id| context.pool.index_of(id));
        let is_trial = previous.is_some_and(|index| !context.pool.live[index].draining || outage_factor == 1)
            && !worker.is_proven(kind)
            && !is_served;
        let (base_ms, own_size_ms, factor) = match (kind, assignment.release) {
            (WorkKind::DataChannel, true) if state.revoked && !has_worked => (TRIAL_MS, 0, 1),
            (_, false) if is_trial => (TRIAL_MS, 0, 1 << timeouts.min(1)),
            (_, false) if previous.is_some() && !is_served => (LOAD_MS, 0, 1 << timeouts),
            (WorkKind::DataChannel, true) => (RELEASE_MS, 0, outage_factor),
            // Another node waits for the build, and this one has no finished work to show for its session.
            (WorkKind::IndexTask, true) if state.revoked && !has_worked && outage_factor == 1 => {
                (LOAD_MS, 0, 1)
            }
            // A node that has never begun a build has nothing to finish first.
            (WorkKind::IndexTask, true) if state.revoked && !has_worked && !is_costly => (RELEASE_MS, 0, 1),
            (WorkKind::IndexTask, true) => (RELEASE_MS, state.weight, outage_factor),
            (_, true) => (LOAD_MS, 0, 1),
            (WorkKind::IndexTask, false) => (BUILD_MS, state.weight, factor),
            (_, false) => (LOAD_MS, state.weight / LOADED_WEIGHT_PER_MS, factor),
        };
        if !assignment.release
            && !is_served
            && let Some(slow) = planner.slow_moves.get(&assignment.work)
        {
            least_ms = least_ms.max(match state.previous {
                Some(_) => slow.next_deadline_ms(is_stuck, reports_progress),
                // The channel is returning to the node that has just served it.
                None => LOAD_MS * OUTAGE_FACTOR,
            });
        }
        size_ms = size_ms.saturating_add(own_size_ms);
        longest_ms = longest_ms.max(size_ms.saturating_add(base_ms).saturating_mul(factor));
    }
    usual_ms(context, worker)
        .saturating_mul(SLOWEST_FACTOR)
        .clamp(longest_ms, longest_ms.saturating_mul(STRETCH_MAX))
        .max(least_ms)
}

/// The shorter deadline of an index node that is new or has hung, while a proven node could start its builds at
/// once. A false alarm only moves the builds, which get their full time on that node.
fn build_trial_ms(
    context: &Context<'_>,
    planner: &PlannerState,
    worker: &LiveWorker,
    pending: &[Assignment],
) -> Option<u64> {
    let kind = WorkKind::IndexTask;
    let has_built = worker.progress?.succeeded_at(kind).is_some();
    if worker.kind != kind.worker_kind() || (has_built && timed_out_at(worker).is_none()) {
        return None;
    }
    let mut trial_ms = match planner.reported.get(&worker.id) {
        Some(reported) if reported.last_at.is_some() && !reported.has_continued => BEGUN_TRIAL_MS,
        _ => BUILD_MS,
    };
    for assignment in pending.iter().take(CONCURRENT_ITEMS) {
        let state = context.image.work_state(assignment.work)?;
        let could_start = |peer: &LiveWorker| {
            is_working_peer(peer, worker, context.now)
                && peer.is_proven(kind)
                && peer.has_free_slot(kind)
                && state.failure_on(&peer.profile.name).is_none()
        };
        if !context.pool.live.iter().any(could_start) {
            return None;
        }
        trial_ms = trial_ms.saturating_add(state.weight);
    }
    Some(trial_ms.max(usual_ms(context, worker).saturating_mul(SLOWEST_FACTOR)))
}

/// How long a success has recently taken on this worker or on its median peer, whichever is longer.
fn usual_ms(context: &Context<'_>, worker: &LiveWorker) -> u64 {
    let slowest_ms = |worker: &LiveWorker| worker.progress.map_or(0, |progress| progress.slowest_ms);
    let peers = context.pool.live.iter().filter(|peer| peer.kind == worker.kind);
    let mut times: Vec<_> = peers.map(slowest_ms).filter(|ms| *ms > 0).collect();
    times.sort_unstable();
    let median = times.get(times.len().saturating_sub(1) / 2).copied();
    median.unwrap_or(0).max(slowest_ms(worker))
}

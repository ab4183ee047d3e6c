//! How long a worker may be silent about an assignment: short if the item has a better place, and long if not.

use quorate_coordinator::{Assignment, Fault};
use quorate_types::LogTime;

use crate::context::Context;
use crate::progress::waited_ms;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// So many items are assumed to be in progress together, and to share the worker's bandwidth.
pub(crate) const CONCURRENT_ITEMS: usize = 16;
/// A trial that keeps its item from running elsewhere gets this fraction of the policy's deadline.
pub(crate) const TRIAL_DIVISOR: u64 = 3;
/// The factor when a timeout would gain nothing.
pub(crate) const PATIENT_FACTOR: u64 = 10;
/// The factor for releasing an exclusive item. The worker may have rows to write first.
const RELEASE_FACTOR: u64 = 4;
/// An item that has timed out this often is unlikely to be faster elsewhere.
const TIMEOUTS_MAX: u32 = 4;
/// A load gets another millisecond for this much weight, which is about 10 MB/s. A build gets one for each row.
const LOADED_WEIGHT_PER_MS: u64 = 20;

/// The deadline of the worker at `index` for finishing any of `pending`.
pub(crate) fn deadline_ms(
    context: &mut Context<'_>,
    planner: &PlannerState,
    index: usize,
    pending: &[Assignment],
) -> u64 {
    let (mut size_ms, usual_ms) = (0, usual_ms(context, &context.pool.live[index]));
    let each = pending.iter().take(CONCURRENT_ITEMS).filter_map(|run| {
        let base_ms = context.image.policy(run.work.kind()).load_deadline_ms;
        let own_ms = item_ms(context, planner, index, run, base_ms, &mut size_ms)?;
        // Recent times may stem from an outage, so their effect is limited.
        Some(own_ms.max(usual_ms.saturating_mul(3).min(base_ms * PATIENT_FACTOR)))
    });
    each.max().unwrap_or(u64::MAX)
}

fn item_ms(
    context: &mut Context<'_>,
    planner: &PlannerState,
    index: usize,
    run: &Assignment,
    base_ms: u64,
    size_ms: &mut u64,
) -> Option<u64> {
    let (kind, item, split) = (
        run.work.kind(),
        context.image.work_state(run.work)?,
        context.replica_split_for(run.work),
    );
    let (live, worker) = (&context.pool.live, &context.pool.live[index]);
    let source = item.previous.or(item.holder).filter(|id| *id != worker.id);
    let timeouts = item.retry.map_or(
        item.failures * u32::from(item.last_fault() == Some(Fault::Hung)),
        |retry| retry.timeouts,
    );
    let has_succeeded_since =
        |peer: &LiveWorker, at| peer.progress.and_then(|progress| progress.succeeded_at(kind)) >= Some(at);
    let may_be_faster = |peer: &LiveWorker| {
        let hung_there = item
            .failure_on(&peer.profile.name)
            .is_some_and(|failure| failure.fault == Fault::Hung);
        let is_untried = !hung_there && (timeouts < TIMEOUTS_MAX || peer.profile.opened_at > run.ordered_at);
        is_untried || (peer.is_proven(kind) && worker.keeps_failing())
    };
    let has_better_place = live.iter().enumerate().any(|(other, peer)| {
        (source == Some(peer.id)
            || (is_working_peer(peer, worker, context.now)
                && may_be_faster(peer)
                && (kind.is_task() || peer.has_free_slot(kind))))
            && context.why_ineligible(other, run.work, &split).is_none()
    });
    let reported = planner
        .reported
        .get(&worker.id)
        .filter(|reported| reported.last_at.is_some());
    let is_trial = has_better_place && !worker.is_proven(kind) && !run.is_served(worker.profile.epoch);
    *size_ms = size_ms.saturating_add(item.weight / if kind.is_task() { 1 } else { LOADED_WEIGHT_PER_MS });
    let short_ms = Some(size_ms.saturating_add(base_ms / TRIAL_DIVISOR));
    let factor = if run.release {
        match (kind.is_exclusive(), has_better_place) {
            (false, _) => 1,
            _ if item.revoked && timeouts > 0 && (is_trial || source.is_some()) => return short_ms,
            (true, false) if timeouts == 0 => RELEASE_FACTOR * PATIENT_FACTOR,
            (true, _) => RELEASE_FACTOR,
        }
    } else if is_trial
        && (item.previous.is_some()
            || (kind.is_task() && reported.is_some_and(|reported| !reported.has_continued)))
    {
        return short_ms;
    } else {
        // A timeout throws away a build that has begun, or disturbs an item that perhaps no other worker can load.
        let is_costly = run.held_epoch == worker.profile.epoch
            && !is_trial
            && (kind.is_task()
                || !live
                    .iter()
                    .any(|peer| peer.kind == worker.kind && has_succeeded_since(peer, run.ordered_at)));
        match (source, has_better_place) {
            (Some(_), true) => 1,
            // A worker that reports progress would have done so if it were only slow.
            (Some(_), false) => {
                let hangs = worker
                    .faults_in(kind)
                    .filter(|faults| faults.fault == Fault::Hung)
                    .map_or(0, |faults| faults.rounds);
                let needed = worker
                    .progress
                    .map_or(0, |progress| progress.slowest_ms / base_ms * 3);
                needed
                    .max(1 << timeouts.max(hangs).min(12))
                    .min(if reported.is_some() { 2 } else { 40 })
            }
            (None, true) if !is_costly => 1 << (timeouts / 2).min(if is_trial { 2 } else { 12 }),
            (None, _) => PATIENT_FACTOR.max(1 << timeouts.min(12)),
        }
    };
    Some(size_ms.saturating_add(base_ms).saturating_mul(factor))
}

pub(crate) fn stalled_ms(worker: &LiveWorker, now: LogTime) -> u64 {
    let progress = worker.progress.filter(|progress| progress.pending > 0);
    progress.map_or(0, |progress| {
        waited_ms(progress, now).saturating_sub(worker.excused_ms)
    })
}

fn is_working_peer(peer: &LiveWorker, worker: &LiveWorker, now: LogTime) -> bool {
    peer.kind == worker.kind
        && peer.id != worker.id
        && !peer.draining
        && !peer.keeps_failing()
        && stalled_ms(peer, now) <= (stalled_ms(worker, now) / 2).max(5_000)
}

/// How long a success has recently taken on this worker or on its median peer, whichever is longer.
pub(crate) fn usual_ms(context: &Context<'_>, worker: &LiveWorker) -> u64 {
    let slowest_ms = |worker: &LiveWorker| worker.progress.map_or(0, |progress| progress.slowest_ms);
    let peers = context.pool.live.iter().filter(|peer| peer.kind == worker.kind);
    let mut times: Vec<_> = peers.map(slowest_ms).filter(|ms| *ms > 0).collect();
    times.sort_unstable();
    let median = times.get(times.len().saturating_sub(1) / 2).copied();
    median.unwrap_or(0).max(slowest_ms(worker))
}

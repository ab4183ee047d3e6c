//! Keeps an item whose workers keep crashing away from the workers that have survived.
//!
//! A failover drill and an item that crashes its worker cause the same events, so these rules suit both: the item
//! starts again at once, on a *newer* worker, which has started since its crashes began.

use quorate_coordinator::{Crashes, Fault, WorkItemId, WorkState, backoff_end};
use quorate_types::LogTime;

use crate::context::Context;
use crate::hash::hash;
use crate::selection::Choice;
use crate::workers::LiveWorker;

/// The longest wait for a newer worker, counted from the last crash.
const WAIT_MS: u64 = 60_000;
/// After crashes, an item or a worker that has run for this long takes part in standbys again. Without the wait, the
/// copies of a poison item reach the survivors, and good items run a quarter of the time.
pub(crate) const STEADY_MS: u64 = 15_000;

/// Chooses a worker for an unassigned item that has just been in a crash.
pub(crate) fn choose_worker(
    context: &mut Context<'_>,
    work: WorkItemId,
    item: &WorkState,
    crashes: &Crashes,
) -> Choice {
    if crashes.count == 1 || context.choose_copy(work.kind(), item).is_some() {
        return context.choose_worker(work, item).into();
    }
    let is_contained = !is_tied(context, item);
    let (survivors, newer): (Vec<_>, Vec<_>) = context
        .eligible_workers(work)
        .into_iter()
        .partition(|index| is_contained && is_survivor(&context.workers.live[*index], crashes));

    // One worker that keeps restarting explains these crashes, and it must not get the item back.
    if !crashes.has_spread && !survivors.is_empty() {
        return context.choose_worker(work, item).into();
    }
    if let Some(index) = least_busy(context, work, &newer) {
        return Choice::Worker(index);
    }

    // At this rate the item would end all remaining workers before one has restarted.
    let wait_ends_at = LogTime(crashes.last_at.0.saturating_add(WAIT_MS));
    let are_few_left = (1..crashes.count as usize).contains(&survivors.len());
    if newer.is_empty() && are_few_left && context.now < wait_ends_at {
        return Choice::WaitUntil(wait_ends_at);
    }
    context.choose_worker(work, item).into()
}

fn is_survivor(worker: &LiveWorker, crashes: &Crashes) -> bool {
    crashes.is_survivor(worker.profile.opened_at)
}

/// Taking turns spreads the items of one crash, so that the good ones get away from its cause.
fn least_busy(context: &Context<'_>, work: WorkItemId, candidates: &[usize]) -> Option<usize> {
    let (kind, live) = (work.kind(), &context.workers.live);
    let usable = candidates.iter().copied().filter(|index| {
        let worker = &live[*index];
        worker.has_free_slot(kind) && !worker.cannot_load(kind) && !worker.is_sick(kind)
    });
    usable.min_by_key(|index| live[*index].pending())
}

/// Whether the policy would set the item aside if its count were the single highest. Such items use all workers,
/// because their counts differ only once they have run in different places.
pub(crate) fn is_tied(context: &Context<'_>, item: &WorkState) -> bool {
    let limit = context.workers.policy.set_aside_after_crashes;
    limit.is_some_and(|limit| u64::from(item.run_crashes()) >= limit)
}

/// Whether the item's only failures are crashes.
pub(crate) fn has_only_crashed(item: &WorkState) -> bool {
    item.last_fault() == Some(Fault::Crashed) && item.failures <= item.run_crashes().max(1)
}

/// Whether an item that need not move may go to this worker.
pub(crate) fn spares_survivors(item: &WorkState, target: &LiveWorker) -> bool {
    item.crashes
        .as_ref()
        .is_none_or(|crashes| !crashes.has_spread || !is_survivor(target, crashes))
}

/// Whether an optional move keeps crashing items and the survivors' items apart, and leaves the former a standby.
pub(crate) fn allows_move(
    context: &Context<'_>,
    work: WorkItemId,
    item: &WorkState,
    from: usize,
    to: usize,
) -> bool {
    let (source, target) = (&context.workers.live[from], &context.workers.live[to]);
    let needs_standby =
        item.crashes.is_some() && context.workers.policy.standbys > 0 && target.profile.prepares;
    if needs_standby
        && !item
            .copies
            .iter()
            .any(|copy| copy.ready && copy.worker != target.id)
    {
        return false;
    }
    if item.crashes.as_ref().is_some_and(|crashes| crashes.has_spread) {
        return spares_survivors(item, target);
    }
    // The restarted workers are always the emptiest, so balancing would feed them every good item in time.
    let worst = context.workers.worst_crashes.as_ref();
    let enters_crashes = worst.is_some_and(|(kind, crashes)| {
        *kind == work.kind() && is_survivor(source, crashes) && !is_survivor(target, crashes)
    });
    !enters_crashes || context.workers.is_lopsided
}

/// When survivors may get copies of an item that became ready at `ready_at`.
pub(crate) fn survivors_take_copies_at(ready_at: LogTime) -> LogTime {
    LogTime(ready_at.0.saturating_add(STEADY_MS))
}

/// The earliest time of the item's next copy. After crashes, the delay grows eightfold from a second to five minutes.
pub(crate) fn next_copy_at(work: WorkItemId, item: &WorkState) -> LogTime {
    match &item.copy_failures {
        None => LogTime(0),
        Some(failures) if failures.crashes == 0 => failures.retry_at,
        Some(failures) => {
            // Different delays separate the cause from the copies that were loading beside it.
            let unit_ms = 250 + hash((work, failures.crashes)) % 128;
            backoff_end(
                failures.retry_at,
                failures.crashes.saturating_mul(3),
                unit_ms,
                1_000 * unit_ms,
            )
        }
    }
}

//! Decides which items are set aside for crashes. Each verdict is a command, so these rules need no feature level.

use quorate_coordinator::{WorkCommand, WorkItemId, WorkKind, WorkState, backoff_end};
use quorate_types::LogTime;

use crate::context::Context;
use crate::limits::SAMPLE_MAX;

/// One crash of an item that loads alone can be chance.
const CRASHES_ALONE: u32 = 2;
/// No run lasts sooner after a crash. Later, a count can be the single highest because its equals were cleared.
const VERDICT_WINDOW_MS: u64 = 2_000;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;
const CENTURY_MS: u64 = 36_500 * DAY_MS;
/// This is well above the longest delay between two copies.
const COPY_CRASHES_KEPT_MS: u64 = 30 * MINUTE_MS;

/// The verdict on an unassigned item that keeps crashing workers before it is ready, while other items load.
pub(crate) fn for_load_crashes(work: WorkItemId, item: &WorkState) -> Option<WorkCommand> {
    let crashes = item.crashes.as_ref().filter(|crashes| !crashes.has_verdict)?;
    let (loads, at) = (crashes.loads.as_ref()?, crashes.last_at);
    let retry_at = if loads.was_alone() && loads.alone >= CRASHES_ALONE {
        retry_at(work.kind(), at, loads.alone - CRASHES_ALONE)
    } else if item.is_set_aside() && item.loads_apart() {
        // This retry has shown nothing. The delay adds little to the time for which the item has been down.
        let down_ms = at.0.saturating_sub(crashes.since.0);
        LogTime(at.0 + (down_ms / 32).clamp(MINUTE_MS, DAY_MS))
    } else {
        return None;
    };
    Some(WorkCommand::SetAside {
        work,
        crashes: crashes.count,
        retry_at,
    })
}

/// A first verdict may be wrong, so it is cheap. That matters most for an item with a single owner.
fn retry_at(kind: WorkKind, crashed_at: LogTime, earlier_verdicts: u32) -> LogTime {
    match (kind, earlier_verdicts) {
        (WorkKind::DataChannel, _) => backoff_end(crashed_at, 1 + 2 * earlier_verdicts, 5_000, DAY_MS),
        (_, 0) => LogTime(crashed_at.0 + MINUTE_MS),
        _ => backoff_end(crashed_at, earlier_verdicts, 20 * MINUTE_MS, DAY_MS),
    }
}

/// The verdict that a pool's policy asks for: the item with the single highest count waits for an operator.
pub(crate) fn for_highest_count(context: &Context<'_>) -> Option<WorkCommand> {
    let (image, now) = (context.image, context.now);
    let limit = context.workers.policy.set_aside_after_crashes?;

    // Items that are set aside keep their counts, so their bystanders do not become the highest.
    let mut ranking = image.crashed_work();
    let (highest, work) = ranking.next()?;
    let second = ranking.next().map_or(0, |(count, _)| count);
    if second == highest {
        return None;
    }

    let item = image.work_state(work)?;
    let crashes = item.crashes.as_ref().filter(|crashes| !crashes.has_verdict)?;
    let is_recent = item.needs_worker() || now.0 < crashes.last_at.0 + VERDICT_WINDOW_MS;
    if u64::from(crashes.count) < limit || !is_recent {
        return None;
    }

    // The items of one crash are counted in several entries, and those without a standby only after the grace.
    let is_counting = image
        .workers()
        .any(|worker| (worker.session.is_none() || worker.disconnected) && !worker.loads.is_empty());
    let may_still_tie = is_counting && second + 1 == highest;
    (!may_still_tie).then_some(WorkCommand::SetAside {
        work,
        crashes: crashes.count,
        retry_at: LogTime(now.0 + CENTURY_MS),
    })
}

/// A ready copy clears the crashes of earlier ones. This clears them if the item has needed no copy since.
pub(crate) fn forget_old_copy_crashes(context: &mut Context<'_>) {
    let image = context.image;
    for (_, work) in image.crashed_work().take(SAMPLE_MAX) {
        // The crashes of a new payload keep it from the last worker.
        let item = image.work_state(work).filter(|item| !item.outdated);
        if let Some(failures) = item.and_then(|item| item.copy_failures)
            && failures.crashes > 0
            && context.now.0 >= failures.retry_at.0 + COPY_CRASHES_KEPT_MS
        {
            context.commands.push(WorkCommand::ForgetCopyCrashes(work));
        }
    }
}

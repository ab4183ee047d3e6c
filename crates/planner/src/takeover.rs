//! Replaces a promoted copy whose handler does not take its token, if the item has another ready standby.

use quorate_coordinator::{WorkItemId, WorkMove, WorkState};
use quorate_types::LogTime;

use crate::context::Context;
use crate::state::PlannerState;

const TAKEOVER_MS: u64 = 3_000;

/// When the holder must give way. `None` if it has taken its token, or if this leader cannot know.
pub(crate) fn deadline(
    context: &Context<'_>,
    state: &PlannerState,
    work: WorkItemId,
    item: &WorkState,
) -> Option<LogTime> {
    if item.promoted.is_none() || item.is_moving() || !item.copies.iter().any(|copy| copy.ready) {
        return None;
    }
    let holder = &context.workers.live[context.workers.index_of(item.holder?)?];
    let run = context.image.assignment(holder.id, work)?;
    let would_know = holder.profile.reports_takeover && run.ordered_at >= state.started_at?;
    let has_reported = state
        .reported
        .get(&holder.id)
        .is_some_and(|reported| reported.has_begun(&run));
    let is_awaited = !run.was_confirmed() && !run.release && !has_reported;
    (would_know && is_awaited).then_some(state.pauses.deadline(run.ordered_at, TAKEOVER_MS))
}

/// The move to the other standby, once its worker has responded.
pub(crate) fn give_way(
    context: &Context<'_>,
    state: &mut PlannerState,
    work: WorkItemId,
    item: &WorkState,
) -> Option<WorkMove> {
    let target = &context.workers.live[context.choose_copy(work.kind(), item)?];
    let is_ready =
        item.copy_on(target.id)?.ready && state.probes.confirm(target.profile.session, context.now);
    is_ready.then_some(WorkMove {
        work,
        from: item.holder,
        to: target.id,
    })
}

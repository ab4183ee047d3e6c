//! Finds the assignments that can move, and moves those that must leave their worker.

use quorate_coordinator::{Assignment, WorkItemId, WorkState};

use crate::context::Context;
use crate::state::PlannerState;

/// The most assignments of one worker and kind that a run tries to move away.
pub(crate) const SCAN_MAX: usize = 1_024;

pub(crate) fn can_start_move(context: &mut Context<'_>, state: &PlannerState) -> bool {
    state.active_moves.len() < context.limits.moves_in_flight && context.can_add_move()
}

/// Those of a worker's assignments that are not moving, and have no target. The ones that have failed most recently come last, so
/// that a bad item does not use up every trial of a worker.
pub(crate) fn movable(
    context: &Context<'_>,
    state: &PlannerState,
    assignments: impl Iterator<Item = Assignment>,
) -> Vec<(WorkItemId, WorkState)> {
    let mut items: Vec<_> = assignments
        .filter(|assignment| !assignment.release && !state.is_moving_or_cooling_down(assignment.work))
        .filter_map(|assignment| {
            let item = context.image.work_state(assignment.work)?;
            // Only a served item is prepared on its target, so a move would throw the promoted copy away.
            let is_taking_over = item.promoted.is_some() && !assignment.was_confirmed();
            (!item.is_moving() && !is_taking_over && item.target.is_none()).then_some((assignment.work, item))
        })
        .collect();
    items.sort_by_key(|(_, work_state)| {
        let failed_at = work_state.failed_on.last().map(|failure| failure.last_at);
        failed_at.max(
            work_state
                .copy_failures
                .as_ref()
                .map(|failures| failures.retry_at),
        )
    });
    items
}

/// Finds other workers for assignments of the worker with index `from`. `is_needed` says that work without an owner
/// waits for that worker.
pub(crate) fn move_away(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    from: usize,
    is_needed: bool,
    assignments: impl Iterator<Item = Assignment>,
) {
    if !can_start_move(context, state) {
        return;
    }
    let (worker, mut unplaceable) = (context.workers.live[from].id, None);
    let epoch = context.workers.live[from].profile.epoch;
    let image = context.image;
    let affordable = assignments
        .filter(|run| {
            !state.is_pool
                || image
                    .work_state(run.work)
                    .is_some_and(|item| item.target.is_none())
        })
        .take(SCAN_MAX)
        .filter(|run| context.has_budget(run.work.kind()) || !run.is_served(epoch));
    for (work, work_state) in movable(context, state, affordable) {
        // An item whose move was undone must be ready again before the next attempt.
        if (work_state.in_transit && work_state.previous.is_none())
            || (!context.has_budget(work.kind()) && context.would_stop(work, worker))
        {
            continue;
        }
        // If no worker accepts one assignment of a kind, collection and replica, skip the others.
        let group = Some((work.kind(), work.collection(), work.scope()));
        if unplaceable == group || !can_start_move(context, state) {
            continue;
        }
        let mut target = context.choose_target(work, &work_state, from);
        if is_needed && target.is_none() {
            target = context.choose_unproven_target(work, &work_state);
        }
        match target {
            Some(to) => context.start_move(state, work, worker, to, work_state.weight),
            None if work_state.failures == 0 => unplaceable = group,
            None => {}
        }
    }
}

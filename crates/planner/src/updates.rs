//! Moves the items whose owners run an earlier payload, within the move budget. The target prepares the new one.

use quorate_coordinator::{POOL_KIND, WorkCommand, WorkItemId};

use crate::containment::next_copy_at;
use crate::context::Context;
use crate::moves::{SCAN_MAX, can_start_move};
use crate::state::PlannerState;

pub(crate) fn update(context: &mut Context<'_>, state: &mut PlannerState) {
    let (image, mut restarts) = (context.image, Vec::new());
    // The next run continues after a full batch, so that items with a bad payload hide no others.
    for (read, work) in (1..=SCAN_MAX).zip(image.outdated_work(state.update_cursor.take())) {
        if restarts.len() == context.limits.moves_per_command {
            break;
        }
        if let Some(item) = image.work_state(work).filter(|item| item.target.is_some()) {
            // A move to its target brings the new payload. Otherwise no other worker may prepare that.
            if !item.is_off_target && !item.revoked && !item.is_stopping {
                restarts.push(work);
            }
        } else if context.has_budget(POOL_KIND) && can_start_move(context, state) {
            update_item(context, state, work, &mut restarts);
        } else {
            break;
        }
        state.update_cursor = (read == SCAN_MAX).then_some(work);
    }
    if !restarts.is_empty() {
        context
            .commands
            .push(WorkCommand::RestartOutdated { items: restarts });
    }
}

fn update_item(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    work: WorkItemId,
    restarts: &mut Vec<WorkItemId>,
) -> Option<()> {
    let item = context.image.work_state(work)?;
    let owner = item.holder?;
    let from = context.workers.index_of(owner)?;
    if item.is_moving() || item.revoked || state.is_moving_or_cooling_down(work) {
        return None;
    }

    // A worker runs one handler for a key, so it cannot prepare its own item.
    let has_other_worker = context.workers.live.iter().any(|worker| {
        worker.id != owner
            && worker.accepts(POOL_KIND)
            && worker.has_free_slot(POOL_KIND)
            && !worker.is_sick(POOL_KIND)
    });
    let has_failed = item
        .copy_failures
        .as_ref()
        .is_some_and(|failures| failures.count > 0);
    // The failure of a lost worker's copy is recorded only when that copy is removed.
    if item
        .copies
        .iter()
        .any(|copy| context.workers.index_of(copy.worker).is_none())
    {
        return None;
    }
    // A payload that has crashed the other workers must not end the last one, and a draining one takes nothing back.
    let must_restart = !has_other_worker && !has_failed && !context.workers.live[from].draining;
    if must_restart || !context.workers.policy.prepared_updates {
        context.workers.move_budget -= 1;
        restarts.push(work);
    } else if next_copy_at(work, &item) <= context.now {
        let to = context.choose_target(work, &item, from)?;
        context.start_move(state, work, owner, to, item.weight);
    }
    Some(())
}

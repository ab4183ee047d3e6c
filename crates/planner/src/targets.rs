//! Carries out the program's targets: it starts or moves each such item as soon as its worker can take it.
//!
//! The program sets the pace and judges the workers. So neither the move budget nor a worker's health delays a step.
//! Only the item's own backoff does, and the pool's limit on the items of a worker.

use quorate_coordinator::{Fault, POOL_KIND, WorkItemId, WorkState, backoff_end};
use quorate_types::LogTime;

use crate::containment::next_copy_at;
use crate::context::Context;
use crate::hash::hash;
use crate::state::PlannerState;
use crate::verdicts;

pub(crate) fn follow(context: &mut Context<'_>, state: &mut PlannerState) {
    let image = context.image;
    if !image.has_work_off_target() {
        return;
    }
    for to in 0..context.workers.live.len() {
        for (due_at, work) in image.work_off_target(&context.workers.live[to].profile.name) {
            let worker = &context.workers.live[to];
            if worker.draining || !worker.has_free_slot(POOL_KIND) || !context.can_add_move() {
                break;
            }
            if due_at > context.now {
                context.run_again_at(due_at);
                break;
            }
            advance(context, state, work, to);
        }
    }
}

fn advance(context: &mut Context<'_>, state: &mut PlannerState, work: WorkItemId, to: usize) -> Option<()> {
    let item = context.image.work_state(work)?;
    if item.target.as_ref()?.worker != context.workers.live[to].profile.name || context.has_new_verdict(work)
    {
        return None;
    }
    let due_at = match item.holder {
        Some(_) => next_copy_at(work, &item),
        None => {
            if let Some(verdict) = verdicts::for_load_crashes(work, &item) {
                context.commands.push(verdict);
                return None;
            }
            after_crashes(work, &item)
        }
    };
    if due_at > context.now {
        context.run_again_at(due_at);
    } else if item.holder.is_none() {
        context.assign(work, None, to, item.weight);
    } else if context.workers.index_of(item.holder?).is_some() && context.has_responded(state, work, to) {
        context.assign(work, item.holder, to, item.weight);
    }
    Some(())
}

/// One crash delays nothing. After more, different delays separate the cause from the items that ran beside it.
fn after_crashes(work: WorkItemId, item: &WorkState) -> LogTime {
    match &item.crashes {
        Some(crashes) if crashes.count > 1 && item.last_fault() == Some(Fault::Crashed) => {
            let first_ms = 250 + hash((work, crashes.count)) % 750;
            backoff_end(crashes.last_at, crashes.count - 1, first_ms, 60 * first_ms)
        }
        _ => LogTime(0),
    }
}

//! Moves one item to each query node whose last outcome was a failure, even if the balance does not call for it.
//!
//! The item is served throughout, and is known to load. So the result shows whether the node or its earlier
//! work was at fault. A trial interrupts a data channel, so data nodes get one only from the other rules.

use quorate_coordinator::WorkKind;
use quorate_types::LogTime;

use crate::context::Context;
use crate::limits::{RESCAN_MS, SAMPLE_MAX};
use crate::moves::{can_start_move, movable};
use crate::state::PlannerState;

pub(crate) fn start_trials(context: &mut Context<'_>, state: &mut PlannerState) {
    let now = context.now;
    if now < state.trials_at {
        return;
    }
    state.trials_at = LogTime(now.0.saturating_add(RESCAN_MS));
    for to in 0..context.workers.live.len() {
        let worker = &context.workers.live[to];
        let due = worker.faults.iter().filter(|faults| {
            !faults.kind.is_exclusive() && !worker.draining && worker.admits_move(faults.kind, now)
        });
        // The kinds take turns, because a worker has one trial at a time.
        let mut due: Vec<_> = due.map(|faults| (faults.failed_at, faults.kind)).collect();
        due.sort_unstable();
        for (_, kind) in due {
            if context.image.balance().paused
                || !can_start_move(context, state)
                || start_trial(context, state, to, kind)
            {
                break;
            }
        }
    }
}

fn start_trial(context: &mut Context<'_>, state: &mut PlannerState, to: usize, kind: WorkKind) -> bool {
    let (image, now) = (context.image, context.now);
    context.workers.sort_by_load(kind);
    let mut sources = Vec::from_iter(context.workers.by_load(kind).rev().filter(|from| *from != to));
    // A replica stays in another group while all nodes of its own are failing.
    sources.sort_by_key(|from| context.group(*from) != context.group(to));
    for from in sources {
        let source = &context.workers.live[from];
        let (from, epoch) = (source.id, source.profile.epoch);
        let assignments = image
            .assignments_of_kind(from, kind, None)
            .take(SAMPLE_MAX)
            .filter(|run| run.is_held(epoch) && !source.is_on_trial_with(run.work));
        for (work, work_state) in movable(context, state, assignments) {
            let split = context.replica_split_for(work);
            if work_state.stays_until <= now
                && !context.workers.live[to].has_just_failed(&work_state, now)
                && context.why_ineligible(to, work, &split).is_none()
            {
                context.start_move(state, work, from, to, work_state.weight);
                return true;
            }
        }
    }
    false
}

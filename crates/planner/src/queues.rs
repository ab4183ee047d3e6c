//! Shares a long queue of loads, as when the first worker to return from an outage has got every item.
//!
//! These items do not run yet, so their moves need neither budget nor trust.

use std::cmp::Reverse;

use quorate_coordinator::WorkKind;
use quorate_types::LogTime;

use crate::admission::SHORT_QUEUE;
use crate::containment::spares_survivors;
use crate::context::Context;
use crate::deadline::CONCURRENT_ITEMS;
use crate::moves::movable;
use crate::state::PlannerState;

/// The balancer moves the other kinds without a budget anyway.
const KIND: WorkKind = WorkKind::DataChannel;

pub(crate) fn share(context: &mut Context<'_>, state: &mut PlannerState) {
    if context.now < state.queues_at || context.image.balance().paused {
        return;
    }
    let sources = (0..context.workers.live.len()).filter(|index| context.workers.live[*index].accepts(KIND));
    let Some(from) = sources.max_by_key(|index| context.workers.live[*index].pending()) else {
        return;
    };
    let source = context.workers.live[from].clone();
    if source.pending() <= SHORT_QUEUE || target(context, from, source.pending(), 1).is_none() {
        return;
    }
    state.queues_at = LogTime(context.now.0.saturating_add(100 + source.count(KIND) / 50));
    let mut queue: Vec<_> = context
        .image
        .assignments(source.id)
        .filter(|run| !run.release && !run.is_served(source.profile.epoch))
        .collect();
    queue.sort_by_key(|run| run.ordered_at);
    let mut left = queue.len() as u64;
    let tail = queue
        .into_iter()
        .skip(SHORT_QUEUE as usize)
        .rev()
        .take(context.limits.moves_per_plan);
    let mut tail = movable(context, state, tail);
    // An item that did not load before may be what blocks the queue.
    tail.sort_by_cached_key(|(work, item)| {
        (
            item.retry.is_some_and(|retry| retry.was_loading()),
            Reverse(
                context
                    .image
                    .assignment(source.id, *work)
                    .map(|run| run.ordered_at),
            ),
        )
    });
    for (work, item) in tail {
        if !item.in_transit
            && !item.is_throttled()
            && item.stays_until <= context.now
            && let Some(to) = target(context, from, left, item.weight)
            && spares_survivors(&item, &context.workers.live[to])
            && context.can_add_move()
        {
            context.start_move(state, work, source.id, to, item.weight);
            left -= 1;
        }
    }
}

fn target(context: &mut Context<'_>, from: usize, queued: u64, weight: u64) -> Option<usize> {
    context.workers.sort_by_load(KIND);
    let (live, source) = (&context.workers.live, &context.workers.live[from]);
    let is_lighter =
        |to: &usize| live[*to].utilization_with(KIND, weight) <= source.utilization_without(KIND, weight);
    context.workers.by_load(KIND).take_while(is_lighter).find(|to| {
        let worker = &live[*to];
        let has_worked = worker.working_ms(context.now) > 0;
        worker.pending()
            < if has_worked {
                queued / 2
            } else {
                (queued / 2).min(CONCURRENT_ITEMS as u64)
            }
            && worker.has_free_slot(KIND)
            && (!worker.is_last_resort(KIND) || source.is_last_resort(KIND))
    })
}

#[cfg(test)]
mod tests {
    use crate::fixture::TestCluster;

    #[test]
    fn a_new_worker_gets_more_than_a_trial_only_of_items_that_are_not_confirmed() {
        for is_confirmed in [false, true] {
            let mut cluster = TestCluster::new();
            cluster.add_worker("d1", "", &[]);
            cluster.create_collection("a", 10);
            cluster.plan_once();
            if is_confirmed {
                cluster.confirm_assignments();
            }
            cluster.add_worker("d2", "", &[]);
            assert_eq!(cluster.plan_once(), if is_confirmed { 1 } else { 3 });
        }
    }
}

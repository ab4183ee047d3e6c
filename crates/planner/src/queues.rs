//! Shares a long queue of loads, as when the first worker to return from an outage has got every item.
//!
//! These items do not run yet, so their moves need neither budget nor trust.

use std::cmp::Reverse;

use quorate_coordinator::{WorkItemId, WorkKind, WorkState};
use quorate_types::LogTime;

use crate::admission::SHORT_QUEUE;
use crate::context::Context;
use crate::deadline::CONCURRENT_ITEMS;
use crate::moves::movable;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// The balancer moves the other kinds without a budget anyway.
const KIND: WorkKind = WorkKind::DataChannel;

pub(crate) fn share(context: &mut Context<'_>, state: &mut PlannerState) {
    if context.now < state.queues_at || context.image.balance().paused {
        return;
    }
    let sources = (0..context.pool.live.len()).filter(|index| context.pool.live[*index].accepts(KIND));
    let Some(from) = sources.max_by_key(|index| context.pool.live[*index].pending()) else {
        return;
    };
    let source = context.pool.live[from].clone();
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
            && (!item.keeps_crashing() || has_survived(context, &source, work, &item))
            && item.stays_until <= context.now
            && let Some(to) = target(context, from, left, item.weight)
            && context.can_add_move()
        {
            context.start_move(state, work, source.id, to, item.weight);
            left -= 1;
        }
    }
}

/// Whether the worker has outlived the item's usual crash. An earlier move would mix what `suspects` has separated.
fn has_survived(context: &Context<'_>, worker: &LiveWorker, work: WorkItemId, item: &WorkState) -> bool {
    // A dead worker can keep its session for a TTL.
    let reported_at = worker.progress.unwrap_or_default().advanced_at;
    let alive_at = context
        .now
        .0
        .saturating_sub(worker.profile.ttl_ms)
        .max(reported_at.0);
    let run = context.image.assignment(worker.id, work);
    run.is_some_and(|run| run.ordered_at.0 + item.retry.unwrap_or_default().witness_ms() < alive_at)
}

fn target(context: &mut Context<'_>, from: usize, queued: u64, weight: u64) -> Option<usize> {
    context.pool.sort_by_load(KIND);
    let (live, source) = (&context.pool.live, &context.pool.live[from]);
    let is_lighter =
        |to: &usize| live[*to].utilization_with(KIND, weight) <= source.utilization_without(KIND, weight);
    context.pool.by_load(KIND).take_while(is_lighter).find(|to| {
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

//! Places the items whose workers keep crashing, so that the next crash says which of them is the cause.
//!
//! Such items go to a witness: a worker that has run for much longer than they ever survive. Until there is one, they
//! avoid the canary, which can then become one. The suspects of a crash run in batches, one batch on each worker.

use quorate_coordinator::{Fault, UnassignedWork, WorkState, WorkerId};
use quorate_types::LogTime;

use crate::context::Context;
use crate::hash::hash;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// The canary's item is drawn from about so many.
const DRAWN_FROM: usize = 64;

/// Chooses a worker for an unassigned item, or `None` if the item must wait. The caller must assign it.
pub(crate) fn choose_worker(
    context: &mut Context<'_>,
    state: &mut PlannerState,
    queued: UnassignedWork,
    item: &WorkState,
) -> Option<usize> {
    let (work, kind, now) = (queued.work, queued.work.kind(), context.now);
    let Some(retry) = item.retry.filter(|_| item.keeps_crashing()) else {
        return context.choose_worker(work, item);
    };
    let is_usable = |worker: &LiveWorker| {
        !worker.is_last_resort(kind)
            || worker
                .faults_in(kind)
                .is_none_or(|own| own.fault == Fault::Crashed)
    };
    let is_witness = |worker: &LiveWorker| match kind.is_task() {
        true => worker.working_ms(now) > 0,
        false => worker.total_count() > 0 && worker.working_ms(now) >= retry.witness_ms(),
    };
    let is_clean = |worker: &LiveWorker| !state.batches.contains_key(&worker.id);
    let room = |worker: &LiveWorker| state.batches.get(&worker.id).and_then(|(room, _)| *room);
    let (split, live) = (context.replica_split_for(work), &context.pool.live);
    let usable = (0..live.len())
        .filter(|index| live[*index].accepts(kind) && context.why_ineligible(*index, work, &split).is_none());
    let mut usable = Vec::from_iter(usable.map(|index| &live[index]));
    usable.retain(|worker| is_usable(worker) && (kind.is_task() || worker.has_free_slot(kind)));
    // The wait begins once there is a worker, because no other item could run before.
    let joined_at = usable.iter().map(|worker| worker.profile.opened_at).min();
    let may_wait = joined_at.is_some_and(|at| {
        let end = LogTime(item.free_at.max(at).0 + retry.wait_ms);
        now < *state.waits.entry((work, item.free_at)).or_insert(end)
    });
    let awaits_turn = may_wait && (retry.batch_max > 0 || usable.iter().any(|worker| is_witness(worker)));
    let canary = usable.into_iter().find(|worker| is_clean(worker));
    let (id, is_idle) = (
        canary.map(|worker| worker.id),
        canary.is_some_and(|worker| worker.count(kind) == 0),
    );
    let drawn_for = id.filter(|id| is_idle && is_drawn(context, *id, queued, item));
    // Waiting for the canary is wasted if the worker itself is at fault, so it becomes rarer as the crashes go on.
    let is_spared = hash(id) <= u64::MAX / u64::from(item.strikes().max(2).ilog2());
    let awaits_canary = may_wait && is_spared && (!is_idle || may_be_good(item));

    let mut choose = |fits: &dyn Fn(&LiveWorker) -> bool| {
        context.choose_among(work, item, |worker| is_usable(worker) && fits(worker))
    };
    let mut best = choose(&|worker| match retry.batch_max {
        0 => is_witness(worker) && room(worker).is_none(),
        1 => is_witness(worker) && is_clean(worker) && worker.pending() == 0,
        most => is_clean(worker) || room(worker).is_some_and(|room| (1..most).contains(&room)),
    });
    if best.is_none() && (awaits_turn || drawn_for.is_some()) {
        return context.pool.index_of(drawn_for?);
    }
    best = best.or_else(|| choose(&|worker| Some(worker.id) != id && room(worker).is_none()));
    best = best.or_else(|| choose(&|worker| Some(worker.id) != id));
    let index = best.or_else(|| context.choose_worker(work, item).filter(|_| !awaits_canary))?;
    state.waits.remove(&(work, item.free_at));
    let batch = state
        .batches
        .entry(context.pool.live[index].id)
        .or_insert((item.batch_max(), work));
    *batch = (batch.0.map(|room| room.saturating_sub(1)), work);
    Some(index)
}

fn may_be_good(item: &WorkState) -> bool {
    item.keeps_crashing()
        && item.batch_max().is_none()
        && item.failed_on.last().is_some_and(|last| !last.alone)
}

/// An idle canary needs one item. The first in the queue could be the same poison every time.
fn is_drawn(context: &Context<'_>, canary: WorkerId, queued: UnassignedWork, item: &WorkState) -> bool {
    let lot = |queued: UnassignedWork| hash((canary, queued.work));
    let later = context
        .image
        .unassigned_work_after(queued.work.kind(), Some(queued));
    let mut luckier = later
        .take(DRAWN_FROM)
        .filter(|other| other.work.scope() == queued.work.scope() && lot(*other) < lot(queued));
    may_be_good(item)
        && !luckier.any(|other| {
            context
                .image
                .work_state(other.work)
                .as_ref()
                .is_some_and(may_be_good)
        })
}

//! Decides whether the planner can sleep until the state changes.
//!
//! Most rules that wait for a deadline, a retry or a worker's trust set no timer. They rely on polling, which lasts
//! while there is anything that such a rule could wait for.

use quorate_coordinator::WorkKind;
use quorate_types::LogTime;

use crate::context::Context;
use crate::state::PlannerState;
use crate::workers::LiveWorker;

pub(crate) fn is_idle(context: &Context<'_>, state: &PlannerState) -> bool {
    let (image, live) = (context.image, &context.workers.live);
    let has_waiting_work = |kind: &WorkKind| {
        image.unassigned_work(*kind).next().is_some() && live.iter().any(|worker| worker.accepts(*kind))
    };
    live.iter().all(|worker| is_settled(worker, context.now))
        && !state.awaits_move()
        && !WorkKind::ALL.iter().any(has_waiting_work)
        && image.outdated_work(None).next().is_none()
        && image.crashed_work().next().is_none()
}

fn is_settled(worker: &LiveWorker, now: LogTime) -> bool {
    let admits_more_later =
        |kind: &WorkKind| !worker.admits_move(*kind, now) && worker.admits_move(*kind, LogTime(u64::MAX));
    worker.pending() == 0
        && worker.preparing == 0
        && worker.faults.is_empty()
        && worker.doubted_until.is_none()
        && !(worker.draining && worker.total_count() > 0)
        && !WorkKind::ALL.iter().any(admits_more_later)
}

//! Retries work that is set aside before its long backoff ends, if its last failure is weak evidence.
//!
//! The retry goes to a proven worker, so a failure there is strong evidence, and starts the next full backoff.

use quorate_coordinator::{Fault, WorkItemId};
use quorate_types::LogTime;

use crate::context::Context;
use crate::workers::LiveWorker;

/// No backoff of work that is not set aside is longer.
const DELAY_MS: u64 = 60_000;

pub(crate) struct EarlyRetry {
    pub(crate) at: LogTime,
    pub(crate) to: usize,
    pub(crate) weight: u64,
}

/// The early retry of an unassigned item whose backoff ends at `free_at`, if a worker is free for it.
pub(crate) fn early_retry(
    context: &mut Context<'_>,
    work: WorkItemId,
    free_at: LogTime,
) -> Option<EarlyRetry> {
    if free_at.0.saturating_sub(context.now.0) <= DELAY_MS {
        return None;
    }
    let (kind, state) = (work.kind(), context.image.work_state(work)?);
    let last = state.failed_on.last()?;
    // A worker that is stopped for another reason looks the same as one that the item has crashed.
    let may_be_chance = last.fault == Fault::Crashed && state.is_newly_set_aside();
    let is_to_blame = |worker: &LiveWorker| {
        worker
            .faults_in(kind)
            .is_some_and(|faults| faults.sick && faults.name == last.worker)
    };
    if !may_be_chance && !context.pool.live.iter().any(is_to_blame) {
        return None;
    }
    let split = context.replica_split_for(work);
    context.pool.sort_by_load(kind);
    let candidates = context.pool.by_load(kind).filter(|index| {
        let worker = &context.pool.live[*index];
        worker.is_proven(kind)
            && worker.pending() == 0
            && worker.has_free_slot(kind)
            && context.why_ineligible(*index, work, &split).is_none()
    });
    // An item that crashes workers should not hit more of them.
    let is_untouched = |index: &usize| {
        state
            .failure_on(&context.pool.live[*index].profile.name)
            .is_none()
    };
    Some(EarlyRetry {
        at: LogTime(last.last_at.0.saturating_add(DELAY_MS)),
        to: candidates.min_by_key(is_untouched)?,
        weight: state.weight,
    })
}

//! Ends the sessions of workers that died together with the previous leader, without waiting for their TTL.
//!
//! When a leader crashes or hands over, every worker's stream ends, so each live worker resumes at once. The new
//! leader gives a missing worker only the grace period of a broken stream, once it has seen that worker's process close
//! its topology stream, and half of its pool or kind has shown that resuming works.
//! Strict workers keep their TTL, and so do all workers after the silent loss of a leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_coordinator::{CLIENT_PROCESS_CAPACITY, CoordinatorState, LeaseId, PROCESS_CAPACITY, WorkerKind};
use quorate_types::Term;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::lessor::Lessor;
use crate::base::leadership::ChangeReason;
use crate::services::context::JobContext;
use crate::state::applied::run_blocking;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// If workers need longer than this to resume, a missing one is more likely slow than dead.
const RESUME_TIME_MAX: Duration = Duration::from_secs(3);
/// Finding a new leader takes longer than reconnecting, for which a shorter grace period may have been chosen.
const GRACE_MIN: Duration = Duration::from_secs(1);
/// The grace period grows by this many times the time that the first half took.
const SLOWNESS_FACTOR: u32 = 3;

pub(crate) async fn run(context: JobContext, lessor: Arc<Lessor>, term: Term, term_ended: CancellationToken) {
    term_ended
        .run_until_cancelled(find_missing(&context, &lessor, term))
        .await;
}

async fn find_missing(context: &JobContext, lessor: &Lessor, term: Term) {
    let (started, last_id) = (Instant::now(), context.applied_state.image().last_id());
    sleep(CHECK_INTERVAL).await;
    let change = context.last_leader_change.borrow().clone();
    let reason = change
        .filter(|change| change.term == term)
        .map(|change| change.reason);
    if !matches!(reason, Some(ChangeReason::Crash | ChangeReason::Transfer)) {
        return;
    }
    let mut groups = run_blocking(|| groups(&context.applied_state.image(), last_id));
    while !groups.is_empty() && started.elapsed() < RESUME_TIME_MAX {
        let grace = context
            .session_grace
            .max(GRACE_MIN)
            .saturating_add(started.elapsed() * SLOWNESS_FACTOR);
        run_blocking(|| groups.retain(|group| !shorten(context, lessor, group, grace)));
        sleep(CHECK_INTERVAL).await;
    }
}

/// The sessions up to `last_id` of each kind and of each pool, also those that take no work.
fn groups(state: &CoordinatorState, last_id: u64) -> Vec<Vec<LeaseId>> {
    let is_old = |id: &LeaseId| id.0 <= last_id;
    let sessions: Vec<_> = state
        .leases()
        .filter_map(|lease| state.session(lease.id))
        .collect();
    let kinds = WorkerKind::ALL.iter().map(|kind| {
        let of_kind = sessions.iter().filter(|session| session.worker.kind == *kind);
        of_kind.map(|session| session.id).filter(is_old).collect()
    });
    let pools = state.pools().map(|pool| {
        pool.workers()
            .filter_map(|worker| worker.session)
            .filter(is_old)
            .collect()
    });
    kinds.chain(pools).collect()
}

/// Changes nothing while more than half of the group is missing. Returns whether the group needs no further check.
fn shorten(context: &JobContext, lessor: &Lessor, group: &[LeaseId], grace: Duration) -> bool {
    let state = context.applied_state.image();
    let is_missing = |id: &&LeaseId| lessor.awaits_resume(**id, None) || state.lease(**id).is_none();
    let missing: Vec<_> = group.iter().filter(is_missing).collect();
    if 2 * missing.len() > group.len() {
        return false;
    }
    let mut is_decided = true;
    let sessions = missing.into_iter().filter_map(|id| state.any_session(*id));
    for session in sessions.filter(|session| !session.is_strict(state.feature_level())) {
        let stored = |key| session.worker.capacity.get(key).copied();
        match stored(PROCESS_CAPACITY).or(stored(CLIENT_PROCESS_CAPACITY)) {
            Some(process) if context.client_processes.is_gone(process) => {
                let own = Duration::from_millis(state.restart_grace_ms(session.id).unwrap_or(0));
                lessor.awaits_resume(session.id, Some(grace.max(own)));
            }
            Some(_) => is_decided = false,
            None => {}
        }
    }
    is_decided
}

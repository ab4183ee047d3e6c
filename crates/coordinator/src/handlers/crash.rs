//! Counts the end of a session against its worker, and against each item whose run had not lasted.
//!
//! A crash neither delays an item nor sets it aside. The leader decides that, and `verdict` applies it.

use quorate_state::feature;
use quorate_types::LogTime;

use super::{health, legacy};
use crate::object_id::{LeaseId, WorkerId};
use crate::session;
use crate::txn::Txn;
use crate::work::crashes::Crashes;
use crate::work::failure::{Fault, elapsed_ms, proof_ms};
use crate::work::item::WorkKind;
use crate::work::lost_session::Crash;
use crate::work::policy::POOL_KIND;
use crate::work::row::Assignment;
use crate::work::runs::is_served_by_other;
use crate::work::state::WorkState;
use crate::work::worker::WorkerState;
use crate::work::worker_health::{Event, transition};
use crate::work::{drains, faults, update, work_state, worker};

/// A restart that keeps its items marks them at once, and so only if they are this few.
const MARKED_AT_ONCE_MAX: usize = 512;

pub(super) fn is_counted(txn: &Txn<'_>) -> bool {
    txn.counters.feature_level >= feature::CRASH_COUNTS
}

/// Records that a session is about to expire or be replaced. Returns whether a successor keeps its items.
pub(super) fn record(txn: &mut Txn<'_>, session: LeaseId, has_successor: bool) -> bool {
    let keeps_items = if is_counted(txn) {
        examine(txn, session, has_successor)
    } else if health::is_enabled(txn) {
        legacy::search::examine(txn, session, has_successor)
    } else {
        legacy::crash::record(txn, session);
        None
    };
    keeps_items.unwrap_or(has_successor)
}

/// Returns `None` if the end is no crash, because the worker was draining or idle.
fn examine(txn: &mut Txn<'_>, session: LeaseId, has_successor: bool) -> Option<bool> {
    let session = session::get(txn, session)?;
    let mut worker = worker::get(txn, session.work_as?)?;
    if worker.draining {
        drains::remember(txn, &session);
        return None;
    }
    let mut runs = Vec::from_iter(worker::assignments(txn, worker.id).filter(|run| !run.release));
    if runs.is_empty() && worker.copies == 0 && !worker.disconnected {
        return None;
    }

    // Describe what the worker was doing.
    let mut crash = Crash::new(&session, txn.log_time);
    runs.retain(|run| crash.involves(run));
    (crash.involved, crash.progress) = (runs.len() as u64, worker.progress);
    let (mut is_repeat, mut is_expected) = (false, false);
    for run in &runs {
        let item = work_state(txn, run.work)?;
        is_repeat |= item.crashes.is_some() || item.interruptions > 0;
        if run.is_pending(crash.epoch) {
            crash.loading += 1;
            crash.loading_apart += u64::from(item.loads_apart());
            is_expected |= item.loads_apart() && item.is_set_aside();
        }
    }
    if !is_expected {
        is_repeat |= count_against_worker(txn, &worker, &crash);
    }

    // One restart is ordinary. After more, the items are reclaimed, so that the planner can place them.
    let keeps_items = has_successor && !is_repeat;
    if !keeps_items {
        worker.crash = Some(crash);
        worker::put(txn, &worker);
    } else if runs.len() <= MARKED_AT_ONCE_MAX {
        for run in &runs {
            let before = work_state(txn, run.work)?;
            let mut state = before.clone();
            mark(txn, &crash, worker.id, run, &mut state);
            if state.previous.is_some() || state.next == Some(worker.id) {
                state.unassign(worker.id, crash.at);
            }
            update::put(txn, run.work, Some(&before), state);
        }
    }
    Some(keeps_items)
}

/// Returns whether the worker had already crashed since its last lasting run.
fn count_against_worker(txn: &mut Txn<'_>, worker: &WorkerState, crash: &Crash) -> bool {
    let failure = crash.failure(elapsed_ms(crash.opened_at, crash.at));
    let mut kinds = Vec::from_iter(worker.loads.iter().map(|load| load.kind));
    if kinds.is_empty() {
        // Only a pool's worker gets here without any load.
        kinds.push(POOL_KIND);
    }
    let mut has_crashed_before = false;
    for kind in kinds {
        let before = faults::get(txn, kind, &crash.name);
        has_crashed_before |= before.as_ref().is_some_and(|record| record.crashes > 0);
        transition(txn, kind, &crash.name, Event::Failed(&failure));
        if let Some(mut record) = faults::get(txn, kind, &crash.name) {
            let has_loaded = succeeded_at(crash, kind).is_some() || worker.prepared_at > LogTime(0);
            record.had_worked = has_loaded && before.is_none_or(|record| record.fault == Fault::Crashed);
            faults::put(txn, &record);
        }
    }
    has_crashed_before
}

fn succeeded_at(crash: &Crash, kind: WorkKind) -> Option<LogTime> {
    crash.progress?.succeeded_at(kind)
}

/// Counts the crash of worker `id` against an item, if it is involved.
pub(super) fn mark(txn: &mut Txn<'_>, crash: &Crash, id: WorkerId, run: &Assignment, state: &mut WorkState) {
    if !is_counted(txn) {
        return crash.mark_in_search(txn, id, run, state);
    }
    if !crash.involves(run) {
        return;
    }
    let failure = crash.failure(crash.age_ms(run));
    if is_served_by_other(txn, run.work, state, id) {
        // Only a move has failed, and the holder's run goes on.
        let retry = state.retry.get_or_insert_default();
        retry.proof_ms = retry.proof_ms.max(proof_ms(0));
        if failure.alone {
            transition(
                txn,
                run.work.kind(),
                &crash.name,
                Event::RunsElsewhere(crash.at, true),
            );
        }
    } else {
        restart_proof(state, failure.age_ms);
        count_against_item(crash, run, state);
    }
    state.add_failure(
        failure.worker,
        failure.fault,
        failure.why,
        failure.at,
        failure.alone,
    );
}

/// The next run must clearly outlast this one, and every earlier one between two crashes.
fn restart_proof(state: &mut WorkState, age_ms: u64) {
    let retry = state.retry.get_or_insert_default();
    if state.crashes.is_some() {
        retry.longest_ms = retry.longest_ms.max(age_ms);
    }
    retry.proof_ms = proof_ms(age_ms.max(retry.longest_ms));
    retry.review_at = None;
    retry.leave_search();
}

fn count_against_item(crash: &Crash, run: &Assignment, state: &mut WorkState) {
    let together = if state.loads_apart() {
        crash.loading_apart
    } else {
        crash.loading
    };
    let failing_since = *state.failing_since.get_or_insert(crash.at);
    let crashes = state.crashes.get_or_insert_with(|| Crashes {
        since: crash.alive_at(run),
        ..Crashes::default()
    });
    crashes.has_spread |= crashes.count > 0 && crashes.is_survivor(crash.opened_at);
    crashes.count = crashes.count.saturating_add(1);
    (crashes.last_at, crashes.has_verdict) = (crash.at, false);
    if run.is_pending(crash.epoch) {
        let others_loaded = succeeded_at(crash, run.work.kind()) > Some(failing_since);
        crashes
            .loads
            .get_or_insert_default()
            .add(&crash.name, together, others_loaded);
    }
}

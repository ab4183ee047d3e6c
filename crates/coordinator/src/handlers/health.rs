//! Turns the outcomes of runs into events for the health of their workers and items.

use quorate_state::{Scope, feature};
use quorate_types::limits::RECLAIMED_PER_COMMAND_MAX;

use super::legacy::blame;
use crate::session::{self, Session, Worker};
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::failure::{Failure, Fault, LASTED_MS, after, elapsed_ms, proof_ms};
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::item_health::{self, Evidence};
use crate::work::progress::WorkerProgress;
use crate::work::row::{self, REVIEWS};
use crate::work::runs::{is_served_by, is_served_by_other};
use crate::work::state::WorkState;
use crate::work::worker_health::{Event, transition};
use crate::work::{faults, update, work_state, worker};

/// The most assignments of a worker that are searched for one that keeps running.
const RUNS_READ_MAX: usize = 32;

pub(super) fn is_enabled(txn: &Txn<'_>) -> bool {
    txn.counters.feature_level >= feature::LASTING_RUNS
}

/// Records an error or a hang. `progress` is from before it. The caller ends the assignment and stores `state`.
pub(super) fn record_failure(
    txn: &mut Txn<'_>,
    (session, progress): (&Session, WorkerProgress),
    (fault, why): (Fault, &str),
    work: WorkItemId,
    state: &mut WorkState,
) {
    if !is_enabled(txn) {
        return blame::record_failure(txn, (session, progress), (fault, why), work, state);
    }
    let (id, name) = (session.worker_or_session_id(), &session.worker.name);
    let (kind, now) = (work.kind(), txn.log_time);
    let run = worker::assignment(txn, id, work).filter(|run| run.is_held(session.epoch) && !kind.is_task());
    let age_ms = run
        .map(|run| elapsed_ms(run.ready_at, now))
        .filter(|ms| *ms < LASTED_MS)
        .unwrap_or(0);
    let alone = fault == Fault::Failed || progress.pending == 1;
    let is_in_pool = txn.scope() != Scope::ROOT;
    // A pool's handler fails when it stops working. A loaded segment stays loaded in an outage, so it shows nothing.
    let does_other_work = || {
        if is_in_pool {
            progress.has_succeeded() && keeps_running(txn, session, age_ms)
        } else {
            progress.succeeded_at(kind) > state.failing_since && run.is_none()
        }
    };
    let is_suspect = || faults::get(txn, kind, name).is_some_and(|record| record.suspected_at.is_some());
    let evidence = if is_served_by_other(txn, work, state, id) {
        Evidence::Served
    } else if state.failing_since.is_some()
        && state.previous.is_none()
        && alone
        && does_other_work()
        && !is_suspect()
    {
        Evidence::Against
    } else if is_in_pool
        && state.attempts > 0
        && !session::of_kind(txn, session.worker.kind).any(|peer| keeps_running(txn, &peer, age_ms))
    {
        Evidence::Outage
    } else {
        Evidence::Unclear
    };
    let is_repeat = state.failure_on(name).is_some();
    let failure = Failure {
        worker: name,
        fault,
        why,
        at: now,
        age_ms,
        alone,
    };
    item_health::transition(state, &failure, evidence, txn.counters.feature_level);
    worker::update_progress(txn, id, |progress| progress.recovered = 0);
    match evidence == Evidence::Served || state.previous.is_some() || state.failed_on.len() == 1 {
        _ if state.is_set_aside() => {}
        true => transition(txn, kind, name, Event::Failed(&failure)),
        false => transition(txn, kind, name, Event::FailedLikeOthers(&failure)),
    }
    // Each item counts once, because its files may have been damaged since the other worker loaded them.
    if evidence == Evidence::Served && !is_repeat {
        transition(txn, kind, name, Event::RunsElsewhere(now, alone));
    }
}

/// Whether a session has a run that has clearly outlasted one that failed after `age_ms`.
fn keeps_running(txn: &Txn<'_>, session: &Session, age_ms: u64) -> bool {
    worker::assignments(txn, session.worker_or_session_id())
        .take(RUNS_READ_MAX)
        .any(|run| run.is_served(session.epoch) && elapsed_ms(run.ready_at, txn.log_time) >= proof_ms(age_ms))
}

/// Records that an item is ready or built, which changes the worker's pending assignments by `pending`.
pub(super) fn record_success(
    txn: &mut Txn<'_>,
    session: &Session,
    work: WorkItemId,
    state: &WorkState,
    pending: i64,
) {
    let (kind, name, now, is_enabled) = (work.kind(), &session.worker.name, txn.log_time, is_enabled(txn));
    worker::update_progress(txn, session.worker_or_session_id(), |progress| {
        if is_enabled && !progress.has_succeeded() {
            progress.first_success_at = Some(now);
        }
        progress.recovered += u64::from(is_enabled && state.is_throttled());
        progress.record_success(kind, now);
        progress.add_pending(pending, now);
    });
    if !is_enabled {
        blame::record_success(txn, session, kind, state);
    } else if kind.is_task() {
        transition(txn, kind, name, Event::Lasted);
        suspect_others(txn, kind, state, name);
    } else {
        transition(txn, kind, name, Event::Ready(work));
    }
}

/// Starts the time for which a ready item must run to clear its failures.
pub(super) fn await_proof(txn: &Txn<'_>, state: &mut WorkState) {
    if txn.counters.feature_level >= feature::CRASH_COUNTS {
        state.clear_load_crashes();
    }
    match &mut state.retry {
        Some(retry) => {
            retry.end_wait();
            retry.review_at.get_or_insert(after(txn.log_time, retry.proof_ms));
        }
        None => state.clear_failures(),
    }
}

fn suspect_others(txn: &mut Txn<'_>, kind: WorkKind, state: &WorkState, name: &str) {
    // An item that was set aside has probably been repaired.
    for failure in &state.failed_on {
        if failure.worker != name && !state.is_set_aside() {
            let event = Event::RunsElsewhere(failure.last_at, failure.alone);
            transition(txn, kind, &failure.worker, event);
        }
    }
}

pub(super) fn record_join(txn: &mut Txn<'_>, worker: &Worker) {
    if !is_enabled(txn) {
        return blame::record_restart(txn, worker);
    }
    for kind in WorkKind::ALL
        .iter()
        .filter(|kind| kind.worker_kind() == worker.kind)
    {
        transition(txn, *kind, &worker.name, Event::Rejoined);
    }
}

/// Clears the workers, and a batch of the items, whose runs have lasted.
pub(super) fn review(txn: &mut Txn<'_>) -> WorkReply {
    let now = txn.log_time;
    for record in faults::all(txn).collect::<Vec<_>>() {
        if record.proven_at(txn).is_some_and(|at| at <= now) {
            transition(txn, record.kind, &record.name, Event::Lasted);
        }
    }
    let due: Vec<_> = row::keys::<(u64, WorkItemId), _>(txn, REVIEWS.table_prefix())
        .take_while(|(at, _)| *at <= now.0)
        .take(RECLAIMED_PER_COMMAND_MAX)
        .collect();
    for (_, work) in &due {
        review_item(txn, *work);
    }
    WorkReply::Stepped {
        done: due.len() < RECLAIMED_PER_COMMAND_MAX,
    }
}

fn review_item(txn: &mut Txn<'_>, work: WorkItemId) -> Option<()> {
    let before = work_state(txn, work)?;
    let mut state = before.clone();
    let retry = state.retry.as_mut()?;
    retry.review_at = None;
    if let Some(id) = before.holder.filter(|id| is_served_by(txn, work, *id)) {
        let lasted_at = after(worker::assignment(txn, id, work)?.ready_at, retry.proof_ms);
        if lasted_at > txn.log_time {
            retry.review_at = Some(lasted_at);
        } else {
            suspect_others(txn, work.kind(), &before, &worker::session(txn, id)?.worker.name);
            if worker::get(txn, id)?.draining && retry.timeouts > 0 {
                // The item must still leave, and its timeouts earn it the time for that.
                retry.review_at = Some(after(txn.log_time, LASTED_MS));
            } else {
                state.clear_failures();
            }
        }
    }
    update::put(txn, work, Some(&before), state);
    Some(())
}

//! Adds, removes and promotes the copies of a pool's items, and applies the reports about them.

use quorate_state::{Scope, feature};
use quorate_types::limits::FAILURE_REASON_BYTES_MAX;

use super::crash;
use super::edit::{count, edit};
use crate::object_id::{LeaseId, WorkerId};
use crate::session::{self, Session};
use crate::txn::Txn;
use crate::work::command::{CopyChange, WorkMove, WorkReply, WorkReport, WorkStatus};
use crate::work::copy::{CopyAction, WorkCopy};
use crate::work::failure::{Failure, Fault};
use crate::work::item::WorkItemId;
use crate::work::lost_session::Crash;
use crate::work::policy::POOL_KIND;
use crate::work::runs::is_served_by_other;
use crate::work::state::WorkState;
use crate::work::worker_health::{Event, transition};
use crate::work::{policy, worker};

/// After so many failed copies, an item leaves a draining worker unprepared. Perhaps it cannot be loaded twice.
const FAILURES_BEFORE_PLAIN_MOVE: u32 = 2;

/// Whether a restarted worker must not inherit from this session: it has lost its copies, and standbys are quicker.
pub(super) fn are_used_by(txn: &Txn<'_>, session: LeaseId) -> bool {
    session::get(txn, session).is_some_and(|session| {
        let has_copies = worker::get(txn, session.worker_or_session_id()).is_some_and(|own| own.copies > 0);
        has_copies || (session.worker.prepares() && policy::get(txn, POOL_KIND).standbys > 0)
    })
}

fn add(txn: &mut Txn<'_>, state: &mut WorkState, id: WorkerId) -> Option<()> {
    let is_enabled = txn.scope() != Scope::ROOT && txn.counters.feature_level >= feature::STANDBYS;
    let is_new = state.holder != Some(id) && state.copy_on(id).is_none();
    if !(is_enabled
        && is_new
        && worker::get(txn, id)?.accepts(POOL_KIND)
        && worker::session(txn, id)?.worker.prepares())
    {
        return None;
    }
    state.copies.push(WorkCopy {
        worker: id,
        id: txn.next_epoch().0,
        ordered_at: txn.log_time,
        ready: false,
    });
    Some(())
}

/// Lets the target of a move prepare the item while the holder serves it, if the target can.
pub(super) fn prepare_move(txn: &mut Txn<'_>, work: WorkItemId, state: &mut WorkState) -> Option<()> {
    let (from, to) = (state.holder?, state.next?);
    let failures = state.copy_failures.as_ref().map_or(0, |failures| failures.count);
    let is_plain = failures >= FAILURES_BEFORE_PLAIN_MOVE && worker::get(txn, from)?.draining;
    if is_plain || state.revoked || !is_served_by_other(txn, work, state, to) {
        return None;
    }
    add(txn, state, to)
}

pub(super) fn change(txn: &mut Txn<'_>, changes: &[CopyChange]) -> WorkReply {
    count(changes, |change| {
        edit(txn, change.work, |txn, state| change_copy(txn, state, change))
    })
}

fn change_copy(txn: &mut Txn<'_>, state: &mut WorkState, change: &CopyChange) -> Option<()> {
    let id = change.worker;
    match change.action {
        // A copy on the target of a move would take back the order to stop.
        CopyAction::Add if state.retired || state.is_moving() || state.target.is_some() => None,
        CopyAction::Add => add(txn, state, id),
        CopyAction::TimeOut if state.copy_on(id)?.ready => None,
        CopyAction::TimeOut => fail(
            txn,
            state,
            id,
            Fault::Hung,
            "the worker prepared nothing before the deadline",
        ),
        CopyAction::Remove if !state.copy_on(id)?.ready && worker::get(txn, id)?.crash.is_some() => fail(
            txn,
            state,
            id,
            Fault::Crashed,
            "its worker was gone while preparing it",
        ),
        CopyAction::Remove => state.remove_copy(id).map(drop),
    }
}

fn fail(txn: &mut Txn<'_>, state: &mut WorkState, id: WorkerId, fault: Fault, why: &str) -> Option<()> {
    let (is_move, at) = (state.next == Some(id), txn.log_time);
    let copy = state.remove_copy(id)?;
    let failures = state.copy_failures.get_or_insert_default();
    if crash::is_counted(txn) {
        failures.add(id, fault, why, at);
    } else {
        failures.add_at_level_13(&copy, fault, at);
    }
    // Only a run can clear a worker, so a standby does not count against it. Nor does a payload that has never run.
    if is_move
        && !state.outdated
        && let Some(session) = worker::session(txn, id)
    {
        let (worker, alone) = (&session.worker.name, true);
        let failure = Failure {
            worker,
            fault,
            why,
            at,
            age_ms: 0,
            alone,
        };
        transition(txn, POOL_KIND, worker, Event::Failed(&failure));
        if failures.count == 1 {
            transition(txn, POOL_KIND, worker, Event::RunsElsewhere(at, alone));
        }
    }
    Some(())
}

pub(super) fn report(txn: &mut Txn<'_>, session: &Session, copy_id: u64, report: &WorkReport) -> Option<()> {
    let id = session.work_as?;
    edit(txn, report.work, |txn, state| {
        let copy = state
            .copies
            .iter_mut()
            .find(|copy| (copy.worker, copy.id) == (id, copy_id))?;
        match &report.status {
            WorkStatus::Held { .. } if worker::get(txn, id)?.accepts(POOL_KIND) => copy.ready = true,
            WorkStatus::Held { .. } => return state.remove_copy(id).map(drop),
            WorkStatus::Failed { why } => {
                let why = &why[..why.floor_char_boundary(FAILURE_REASON_BYTES_MAX)];
                return fail(txn, state, id, Fault::Failed, why);
            }
            _ => return fail(txn, state, id, Fault::Failed, "the worker stopped a copy"),
        }
        // A success where a copy has failed shows that the cause has gone.
        state
            .copy_failures
            .take_if(|failures| failures.workers.contains(&id));
        if let Some(failures) = &mut state.copy_failures {
            (failures.count, failures.crashes) = (0, 0);
            failures.why.clear();
        }
        Some(())
    })
}

pub(super) fn promote(txn: &mut Txn<'_>, moves: &[WorkMove]) -> WorkReply {
    count(moves, |planned| {
        edit(txn, planned.work, |txn, state| promote_copy(txn, state, planned))
    })
}

fn promote_copy(txn: &mut Txn<'_>, state: &mut WorkState, planned: &WorkMove) -> Option<()> {
    let from = planned.from.filter(|from| state.holder == Some(*from))?;
    let session = worker::session(txn, from).filter(|session| !session.worker.is_strict())?;
    let items_max = policy::get(txn, POOL_KIND)
        .max_items_per_worker
        .unwrap_or(u64::MAX);
    worker::get(txn, planned.to)
        .filter(|to| to.accepts(POOL_KIND) && to.load(POOL_KIND).count < items_max)?;
    state.copy_on(planned.to).filter(|copy| copy.ready)?;
    let mut owner = worker::get(txn, from)?;
    // The item counts this as a crash, or it could kill one standby's worker after another unnoticed.
    if !owner.draining {
        let run = worker::assignment(txn, from, planned.work)?;
        let lost = Crash::new(&session, txn.log_time);
        crash::mark(txn, &lost, from, &run, state);
    }
    owner.disconnected = true;
    worker::put(txn, &owner);
    state.cancel_move();
    (state.holder, state.revoked) = (Some(planned.to), false);
    Some(())
}

pub(super) fn give_way(txn: &mut Txn<'_>, moves: &[WorkMove]) -> WorkReply {
    count(moves, |planned| {
        edit(txn, planned.work, |txn, state| {
            replace_promoted(txn, state, planned)
        })
    })
}

fn replace_promoted(txn: &Txn<'_>, state: &mut WorkState, planned: &WorkMove) -> Option<()> {
    let from = planned.from.filter(|from| state.holder == Some(*from))?;
    let run = worker::assignment(txn, from, planned.work)?;
    if state.promoted.is_none() || state.is_moving() || run.was_confirmed() || run.release {
        return None;
    }
    worker::get(txn, planned.to).filter(|to| to.accepts(POOL_KIND))?;
    state.copy_on(planned.to).filter(|copy| copy.ready)?;

    let failures = state.copy_failures.get_or_insert_default();
    failures.add(
        from,
        Fault::Hung,
        "its handler did not take the token",
        txn.log_time,
    );
    let owner = worker::session(txn, from)?;
    if owner.worker.is_strict() || owner.is_awaited(txn.counters.feature_level) {
        // The handler may have taken the token since, so it must stop first.
        state.next = Some(planned.to);
    } else {
        state.holder = Some(planned.to);
    }
    Some(())
}

pub(super) fn reconnect(txn: &mut Txn<'_>, id: WorkerId) -> WorkReply {
    if let Some(mut worker) = worker::get(txn, id) {
        worker.disconnected = false;
        worker::put(txn, &worker);
    }
    WorkReply::Stepped { done: true }
}

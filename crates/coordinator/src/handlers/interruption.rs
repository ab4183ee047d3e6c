//! Handles the failures that a worker cannot report: hangs and crashes.

use quorate_types::LogTime;

use super::blame::Incident;
use crate::object_id::{LeaseId, WorkerId};
use crate::session;
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::failure::Fault;
use crate::work::item::WorkItemId;
use crate::work::{update, work_state, worker};

/// A crash is recorded for this many pending items. Workers take items in order, so these include the cause.
const CRASHED_ITEMS_MAX: usize = 128;

pub(super) fn time_out(
    txn: &mut Txn<'_>,
    id: WorkerId,
    advanced_at: LogTime,
    items: &[WorkItemId],
) -> WorkReply {
    let progress = worker::get(txn, id).and_then(|worker| worker.progress);
    let progress = progress.filter(|progress| progress.advanced_at == advanced_at);
    let mut done = 0;
    if let (Some(progress), Some(session)) = (progress, &worker::session(txn, id)) {
        let why = "the worker finished nothing before the deadline";
        let incident = Incident {
            session,
            progress,
            fault: Fault::Hung,
            why,
        };
        for work in items {
            done += u32::from(time_out_item(txn, &incident, *work).is_some());
        }
        let now = txn.log_time;
        worker::update_progress(txn, id, |progress| {
            if progress.pending == 0 {
                progress.advanced_at = now;
            }
        });
    }
    WorkReply::Reclaimed { done, more: false }
}

fn time_out_item(txn: &mut Txn<'_>, incident: &Incident<'_>, work: WorkItemId) -> Option<()> {
    let (id, epoch) = (incident.session.work_as?, incident.session.epoch);
    let assignment = worker::assignment(txn, id, work).filter(|assignment| assignment.is_pending(epoch))?;
    let before = work_state(txn, work)?;
    let mut after = before.clone();
    if !assignment.release {
        incident.record(txn, work, &mut after);
    }
    match (work.kind().is_exclusive(), assignment.release) {
        // Only the worker's report or the end of its session frees an exclusive item.
        (true, true) => return None,
        // The worker serves the old generation until the planner has moved the item.
        (_, false) if assignment.is_served(epoch) => {}
        (true, false) => after.revoked = true,
        (false, _) => after.unassign(id, txn.log_time),
    }
    update::put(txn, work, Some(&before), after);
    Some(())
}

/// Records that a session is about to expire or be replaced. That is a crash if it was loading or building.
pub(super) fn record_crash(txn: &mut Txn<'_>, session: LeaseId) -> Option<()> {
    let session = &session::get(txn, session)?;
    let worker = worker::get(txn, session.work_as?).filter(|worker| !worker.draining)?;
    let progress = worker.progress.filter(|progress| progress.pending > 0)?;
    let why = "its worker was gone before it was done";
    let incident = Incident {
        session,
        progress,
        fault: Fault::Crashed,
        why,
    };
    let pending: Vec<_> = worker::assignments(txn, worker.id)
        .filter(|assignment| !assignment.release && assignment.is_pending(session.epoch))
        .map(|assignment| assignment.work)
        .take(CRASHED_ITEMS_MAX)
        .collect();
    for work in pending {
        let before = work_state(txn, work)?;
        let mut after = before.clone();
        incident.record(txn, work, &mut after);
        // One restart is ordinary, so the worker keeps an item unless it can stay with its earlier holder.
        let should_move =
            after.needs_idle_worker() || after.previous.is_some() || after.next == Some(worker.id);
        if should_move && !session.is_strict(txn.counters.feature_level) {
            after.unassign(worker.id, txn.log_time);
        }
        update::put(txn, work, Some(&before), after);
    }
    Some(())
}

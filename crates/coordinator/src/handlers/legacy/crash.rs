//! Counts a crash against the items that were loading.

use super::blame::Incident;
use crate::object_id::LeaseId;
use crate::session;
use crate::txn::Txn;
use crate::work::failure::Fault;
use crate::work::{update, work_state, worker};

/// A crash is recorded for this many pending items. Workers take items in order, so these include the cause.
const CRASHED_ITEMS_MAX: usize = 128;

/// Records that a session is about to expire or be replaced. That is a crash if it was loading or building.
pub(crate) fn record(txn: &mut Txn<'_>, session: LeaseId) -> Option<()> {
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

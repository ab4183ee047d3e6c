//! Takes assignments from a worker that has missed its deadline.

use quorate_types::LogTime;

use super::health;
use crate::object_id::WorkerId;
use crate::session::Session;
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::failure::Fault;
use crate::work::item::WorkItemId;
use crate::work::progress::WorkerProgress;
use crate::work::{update, work_state, worker};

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
        for work in items {
            done += u32::from(time_out_item(txn, session, progress, *work).is_some());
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

fn time_out_item(
    txn: &mut Txn<'_>,
    session: &Session,
    progress: WorkerProgress,
    work: WorkItemId,
) -> Option<()> {
    let (id, epoch) = (session.work_as?, session.epoch);
    let assignment = worker::assignment(txn, id, work).filter(|assignment| assignment.is_pending(epoch))?;
    let before = work_state(txn, work)?;
    let mut after = before.clone();
    if !assignment.release {
        let why = "the worker finished nothing before the deadline";
        health::record_failure(txn, (session, progress), (Fault::Hung, why), work, &mut after);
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

//! Brings a new payload to an item's owner: at once, or by a later move if the pool's policy asks for that.

use super::edit::{count, edit};
use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::item::WorkItemId;
use crate::work::{policy, update, worker};

pub(super) fn replace(txn: &mut Txn<'_>, work: WorkItemId) {
    let is_deferred = policy::get(txn, work.kind()).prepared_updates && mark_outdated(txn, work).is_some();
    if !is_deferred {
        update::restart(txn, work);
    }
    // The new payload may be the repair.
    update::retry(txn, work);
}

/// Returns `None` unless an owner that prepares serves the item, and has not been told to stop.
fn mark_outdated(txn: &mut Txn<'_>, work: WorkItemId) -> Option<()> {
    edit(txn, work, |txn, state| {
        let owner = state.holder?;
        let session = worker::session(txn, owner).filter(|session| session.worker.prepares())?;
        worker::assignment(txn, owner, work).filter(|run| !run.is_pending(session.epoch))?;
        // Every copy has an earlier payload too, so none may become the run.
        state.cancel_move();
        (state.copies, state.copy_failures) = (Vec::new(), None);
        state.outdated = true;
        Some(())
    })
}

/// A restart counts against the move budget until the item is ready again.
pub(super) fn restart_outdated(txn: &mut Txn<'_>, items: &[WorkItemId]) -> WorkReply {
    count(items, |work| {
        edit(txn, *work, |_, state| {
            if !state.outdated || state.is_moving() {
                return None;
            }
            (state.revoked, state.in_transit) = (true, state.target.is_none());
            Some(())
        })
    })
}

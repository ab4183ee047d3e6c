//! Decides who owns a pool's item: whose checked writes and reports count, and who is told its value.

use quorate_state::Rows;

use crate::object_id::WorkerId;
use crate::session::RESTORED_CAPACITY;
use crate::work::item::WorkItemId;
use crate::work::row::{ASSIGNMENTS_WITH_TOKENS, work_state};
use crate::work::worker;

/// The owner and its token. A holder that stops for a move is still the owner, so that it can save its progress.
pub(crate) fn of(rows: &impl Rows, work: WorkItemId) -> Option<(WorkerId, u64)> {
    // A holder keeps its token until it has stopped. If its item was deleted and put again, only `revoked` shows that.
    let state = work_state(rows, work).filter(|state| !state.retired && !state.revoked)?;
    let holder = state.holder?;
    let session = worker::session(rows, holder)?;
    // The original cluster may have given the item to another worker since the copy was taken.
    if session.worker.capacity.contains_key(RESTORED_CAPACITY) {
        return None;
    }
    let assignment = ASSIGNMENTS_WITH_TOKENS.get(rows, (holder, work))?;
    Some((holder, assignment.token_in(&session)))
}

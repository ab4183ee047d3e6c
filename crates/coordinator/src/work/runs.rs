//! Which workers serve an item now.

use quorate_state::Rows;

use super::item::WorkItemId;
use super::state::WorkState;
use super::worker;
use crate::object_id::WorkerId;

pub(crate) fn is_served_by_other(
    rows: &impl Rows,
    work: WorkItemId,
    state: &WorkState,
    id: WorkerId,
) -> bool {
    state
        .assigned_workers(work.kind().is_exclusive())
        .any(|(other, _)| other != id && is_served_by(rows, work, other))
}

pub(crate) fn is_served_by(rows: &impl Rows, work: WorkItemId, id: WorkerId) -> bool {
    worker::session(rows, id)
        .zip(worker::assignment(rows, id, work))
        .is_some_and(|(session, run)| run.is_served(session.epoch))
}

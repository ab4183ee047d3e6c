//! Applies the planner's changes to single items, and counts those that are out of date.

use crate::txn::Txn;
use crate::work::command::WorkReply;
use crate::work::item::WorkItemId;
use crate::work::state::WorkState;
use crate::work::{update, work_state};

/// Stores the item unless `change` returns `None`, which stands for a change that is out of date.
pub(super) fn edit(
    txn: &mut Txn<'_>,
    work: WorkItemId,
    change: impl FnOnce(&mut Txn<'_>, &mut WorkState) -> Option<()>,
) -> Option<()> {
    let before = work_state(txn, work)?;
    let mut after = before.clone();
    change(txn, &mut after)?;
    update::put(txn, work, Some(&before), after);
    Some(())
}

pub(super) fn count<T>(all: &[T], apply: impl FnMut(&T) -> Option<()>) -> WorkReply {
    let done = all.iter().filter_map(apply).count() as u32;
    let rejected = all.len() as u32 - done;
    WorkReply::Assigned { done, rejected }
}

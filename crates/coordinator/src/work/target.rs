//! Targets: the program's choice of where an item of a pool runs.
//!
//! The state machine keeps the invariant, and the planner only starts what is due:
//! - An item with a target gets a new holder or a copy only on the worker of that name.
//! - Such an item is in no queue of the planner's own placement. While it needs a start or a move, it is in
//!   [`OFF_TARGET`] under its target's name, so that the items of an absent worker cost the planner nothing.

use quorate_format::v1;
use quorate_state::{DigestInput, Table, TableTag, stored_struct};

use super::item::WorkItemId;

pub(crate) const OFF_TARGET: Table<OffTargetKey, ()> = Table::new(TableTag::OffTargetWork);

/// The [`name_hash`] of the target, the log time from which the step is due, 1 if that is a move, and the item.
pub(crate) type OffTargetKey = (u64, (u64, (u32, WorkItemId)));

/// Where an item must run. Exactly one of the fields is not empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ItemTarget {
    /// The name of a worker, which need not be present.
    pub worker: String,
    /// Why the item must not run at all.
    pub wait_reason: String,
}

stored_struct! {
    ItemTarget <=> v1::ItemTarget { worker, wait_reason }
}

/// Part of the stored format. Two names may have the same hash.
pub(crate) fn name_hash(worker: &str) -> u64 {
    DigestInput::new(b'w', worker.len())
        .bytes(worker.as_bytes())
        .digest() as u64
}

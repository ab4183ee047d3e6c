//! The tables of work items and assignments, and their stored form.

use quorate_format::v1;
use quorate_types::Epoch;

use super::{Holding, Work, WorkKind};
use crate::object_id::WorkerId;
use crate::stored::stored_row;
use crate::table::{Table, TableTag, Value};

/// The assignment state of each work item.
pub(super) const WORKS: Table<Work, Holding> = Table::new(TableTag::Work);
/// The assignments of each worker.
pub(super) const ASSIGNMENTS: Table<(WorkerId, Work), Assignment> = Table::new(TableTag::Assignment);
/// The unassigned work items, by kind and in placement order.
pub(super) const FREE: Table<(WorkKind, (QueueOrder, Work)), ()> = Table::new(TableTag::FreeWork);

/// The order of an unassigned item: its priority, inverted so that higher ones come first, and its `free_at`.
pub(super) type QueueOrder = (u32, u64);

/// A work item that is assigned to a worker, with the worker's last confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment {
    /// The work item.
    pub work: Work,
    /// Whether the worker must release it.
    pub release: bool,
    /// The generation that the worker should hold.
    pub generation: u32,
    /// The epoch in which the worker last confirmed that it holds the item; 0 if it never has. An old epoch
    /// means that the worker has restarted since.
    pub held_epoch: Epoch,
    /// The generation that the worker confirmed.
    pub held_generation: u32,
}

impl Assignment {
    /// Whether the worker has confirmed the current generation in `epoch`, its live epoch.
    #[must_use]
    pub fn is_held(&self, epoch: Epoch) -> bool {
        self.held_epoch == epoch && self.held_generation == self.generation
    }
}

pub(super) fn free_key(work: Work, holding: &Holding) -> (WorkKind, (QueueOrder, Work)) {
    (
        work.kind(),
        ((u32::MAX - holding.priority, holding.free_at.0), work),
    )
}

stored_row! {
    Holding <=> v1::WorkRow {
        holder, next, former, retired, generation, weight, priority, failures, failure;
        free_at_ms: free_at, stays_until_ms: stays_until
    }
    key Work = _ => [];

    Assignment <=> v1::AssignmentRow { release, generation, held_epoch, held_generation }
    key (WorkerId, Work) = (_, work) => [work];
}

/// An empty value, for tables in which only the key matters.
impl<K> Value<K> for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_: K, bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

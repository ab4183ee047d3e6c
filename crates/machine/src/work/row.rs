//! The tables of works, and their rows.

use quorate_format::v1;
use quorate_types::Epoch;

use super::{Holding, Work, WorkKind};
use crate::object_id::WorkerId;
use crate::stored::stored_row;
use crate::table::{Table, TableTag, Value};

/// Who holds what.
pub(super) const WORKS: Table<Work, Holding> = Table::new(TableTag::Work);
/// What each worker was given.
pub(super) const ASSIGNMENTS: Table<(WorkerId, Work), Assignment> = Table::new(TableTag::Assignment);
/// What nobody holds: first the kind, then what is placed first.
pub(super) const FREE: Table<(WorkKind, (Turn, Work)), ()> = Table::new(TableTag::FreeWork);

/// When it is a free work's turn: the priority, turned around so that larger ones come first, and the log time.
pub(super) type Turn = (u32, u64);

/// What a worker was given, and has said of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment {
    /// What.
    pub work: Work,
    /// It is to let go of it.
    pub release: bool,
    /// What it is to hold now.
    pub generation: u32,
    /// The epoch under which it last said that it holds it; 0: never. Of an earlier epoch: it was started again since.
    pub held_epoch: Epoch,
    /// The generation that it said it holds.
    pub held_generation: u32,
}

impl Assignment {
    /// Whether the worker has it as it is to be, under its live epoch.
    #[must_use]
    pub fn is_held(&self, epoch: Epoch) -> bool {
        self.held_epoch == epoch && self.held_generation == self.generation
    }
}

pub(super) fn free_key(work: Work, holding: &Holding) -> (WorkKind, (Turn, Work)) {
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

/// A row that says all by being there.
impl<K> Value<K> for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(_: K, bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(())
    }
}

//! Reads of the items that wait to start on their targets, or to move there.

use quorate_types::LogTime;

use crate::state::CoordinatorState;
use crate::work::item::WorkItemId;
use crate::work::row::keys;
use crate::work::target::{OFF_TARGET, OffTargetKey, name_hash};

impl CoordinatorState {
    /// Whether any item is not where its target says, apart from those that are on their way.
    pub fn has_work_off_target(&self) -> bool {
        self.off_target_keys(OFF_TARGET.table_prefix()).next().is_some()
    }

    /// Those items whose target is this worker, each after the time from which it is due, the earliest first. The items
    /// of another worker can be among them.
    pub fn work_off_target(&self, worker: &str) -> impl Iterator<Item = (LogTime, WorkItemId)> + use<'_> {
        let found = self.off_target_keys(OFF_TARGET.prefix(name_hash(worker)));
        found.map(|(_, (due_at, (_, work)))| (LogTime(due_at), work))
    }

    /// The number of items that have a target and no holder.
    pub(super) fn count_waiting_for_targets(&self) -> usize {
        let all = self.off_target_keys(OFF_TARGET.table_prefix());
        all.filter(|(_, (_, (is_move, _)))| *is_move == 0).count()
    }

    fn off_target_keys(&self, prefix: Vec<u8>) -> impl Iterator<Item = OffTargetKey> + use<'_> {
        keys(&self.metadata.rows, prefix)
    }
}

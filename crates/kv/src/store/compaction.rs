//! Compacts the etcd store. A compaction takes effect at once, and its memory is freed later, in steps.
//!
//! Until then, the compacted change sets (one per revision) stay in the history, below its floor (the oldest
//! revision that it serves), and their versions stay in the version index. Responses, snapshots, the digest
//! and the quota do not depend on how much has been freed, because they use differences of running totals.

use imbl::OrdMap;
use quorate_state::{Change, ChangeSet, History};
use quorate_types::Revision;

use super::memory::obsolete_bytes;

/// The running totals are saved after this many changes, so a compaction need only sum the changes since.
const CHECKPOINT_CHANGES: usize = 1_024;

/// Sums over all change sets up to some revision.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) changes: usize,
    pub(crate) history_bytes: usize,
    /// The part of `history_bytes` that is keys and replaced values.
    replaced_bytes: usize,
    /// Quota bytes of the versions that compacting these sets releases.
    pub(crate) obsolete_bytes: u64,
}

impl Totals {
    fn add(&mut self, set: &ChangeSet) {
        self.changes += set.changes.len();
        self.history_bytes += set.bytes();
        self.replaced_bytes += set.changes.iter().map(replaced_bytes).sum::<usize>();
        self.obsolete_bytes += set.changes.iter().map(obsolete_bytes).sum::<u64>();
    }
}

fn replaced_bytes(change: &Change) -> usize {
    change.key.len() + change.before.as_ref().map_or(0, |row| row.value.len())
}

/// The running totals, and the progress of freeing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Compaction {
    written: Totals,
    compacted: Totals,
    /// The totals at some revisions above the compacted one.
    checkpoints: OrdMap<u64, Totals>,
    changes_since_checkpoint: usize,
    /// The number of changes in the oldest compacted set whose versions have been freed.
    pub(crate) freed_changes: usize,
}

impl Compaction {
    /// The quota bytes that compacting the whole history would release.
    pub(crate) fn obsolete_bytes(&self) -> u64 {
        self.written.obsolete_bytes - self.compacted.obsolete_bytes
    }

    /// The size of the keys and the replaced values in the changes since the last compaction.
    pub(crate) fn replaced_bytes(&self) -> u64 {
        (self.written.replaced_bytes - self.compacted.replaced_bytes) as u64
    }

    /// Adds the newest change set to the totals.
    pub(crate) fn record(&mut self, set: &ChangeSet) {
        self.written.add(set);
        self.changes_since_checkpoint += set.changes.len();
        if self.changes_since_checkpoint >= CHECKPOINT_CHANGES {
            self.checkpoints.insert(set.revision.0, self.written);
            self.changes_since_checkpoint = 0;
        }
    }

    /// Advances the compacted totals to `revision`, inclusive, and returns how much they grew.
    pub(crate) fn advance(&mut self, history: &History, revision: Revision) -> Totals {
        let before = self.compacted;
        let mut next = history.floor();
        while let Some(&(checkpoint, totals)) = self.checkpoints.get_min()
            && checkpoint <= revision.0
        {
            (next, self.compacted) = (Revision(checkpoint).next(), totals);
            self.checkpoints.remove(&checkpoint);
        }
        for set in history.between(next, revision.next()) {
            self.compacted.add(set);
        }
        Totals {
            changes: self.compacted.changes - before.changes,
            history_bytes: self.compacted.history_bytes - before.history_bytes,
            replaced_bytes: self.compacted.replaced_bytes - before.replaced_bytes,
            obsolete_bytes: self.compacted.obsolete_bytes - before.obsolete_bytes,
        }
    }
}

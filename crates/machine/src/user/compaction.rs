//! Compacts the etcd store. A compaction takes effect at once, and its memory is freed later, in steps.
//!
//! Until then, the compacted change sets stay below the floor of the history, and their versions stay in the
//! index, where newer versions hide them. Responses, snapshots, the digest and the quota do not depend on how
//! much has been freed, because the counts that they use are differences of running totals.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use quorate_types::Revision;

use super::KvStore;
use super::versions::version_memory_bytes;
use crate::keyspace::{Change, ChangeSet, History, Row};
use crate::refusal::Refusal;

/// The number of changes between two checkpoints of the totals. A compaction adds up fewer changes than this.
const CHECKPOINT_CHANGES: usize = 1_024;

/// Sums over all change sets up to some revision.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    changes: usize,
    history_bytes: usize,
    /// Quota bytes of the versions that compacting these sets releases.
    obsolete_bytes: u64,
}

impl Totals {
    fn add(&mut self, set: &ChangeSet) {
        self.changes += set.changes.len();
        self.history_bytes += set.bytes();
        let has_deletions = set.changes.iter().any(|change| change.after.is_none());
        let mut created_later = BTreeSet::new();
        for change in set.changes.iter().rev() {
            if let Some(before) = superseded(change, set.revision) {
                self.obsolete_bytes += version_memory_bytes(change.key.len(), Some(before));
            }
            // A deletion leaves a version, unless the transaction puts the key again.
            if change.after.is_none() && !created_later.contains(&change.key) {
                self.obsolete_bytes += version_memory_bytes(change.key.len(), None);
            } else if has_deletions && change.before.is_none() {
                created_later.insert(&change.key);
            }
        }
    }
}

/// The version that a change replaced. A row that the same transaction wrote is not a version.
fn superseded(change: &Change, revision: Revision) -> Option<&Row> {
    let before = change.before.as_deref();
    before.filter(|before| before.mod_revision < revision)
}

/// The running totals, and the progress of freeing.
#[derive(Debug, Clone, Default)]
pub(super) struct Compaction {
    written: Totals,
    compacted: Totals,
    /// The totals at some revisions above the compacted one.
    checkpoints: OrdMap<u64, Totals>,
    changes_since_checkpoint: usize,
    /// The number of changes in the oldest compacted set whose versions have been freed.
    freed_changes: usize,
}

impl Compaction {
    /// Adds the newest change set to the totals.
    pub(super) fn record(&mut self, set: &ChangeSet) {
        self.written.add(set);
        self.changes_since_checkpoint += set.changes.len();
        if self.changes_since_checkpoint >= CHECKPOINT_CHANGES {
            self.checkpoints.insert(set.revision.0, self.written);
            self.changes_since_checkpoint = 0;
        }
    }

    /// Returns the sums over the sets from the floor of `history` up to and including `revision`.
    fn advance(&mut self, history: &History, revision: Revision) -> Totals {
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
            obsolete_bytes: self.compacted.obsolete_bytes - before.obsolete_bytes,
        }
    }
}

impl KvStore {
    /// Makes `revision` the oldest that can be read, and releases the quota of what was overwritten or
    /// deleted up to it.
    pub(crate) fn compact(&mut self, revision: u64) -> Result<(), Refusal> {
        if revision <= self.compacted().0 {
            let floor = self.compacted().0;
            return Err(Refusal::KvCompacted { floor });
        }
        if revision > self.rows.revision().0 {
            return Err(Refusal::KvFutureRevision { revision });
        }
        let (history, floor) = (self.rows.history(), Revision(revision).next());
        let dropped = self.compaction.advance(history, Revision(revision));
        self.tail.extend(history.between(history.floor(), floor));
        self.rows
            .raise_floor(floor, dropped.changes, dropped.history_bytes);
        self.versions.release(dropped.obsolete_bytes);
        Ok(())
    }

    /// The changes of the compacted revision itself, if they are known.
    pub(crate) fn compacted_set(&self) -> Option<Arc<ChangeSet>> {
        self.tail.since(self.compacted()).next()
    }

    /// Sets the changes of the compacted revision, in a store that was just restored.
    pub(crate) fn restore_compacted_set(&mut self, changes: Vec<Change>) {
        let revision = self.compacted();
        self.tail
            .extend([Arc::new(ChangeSet { revision, changes })].iter());
    }

    /// Whether compacted history is still in memory.
    pub(crate) fn has_compacted(&self) -> bool {
        self.rows.history().oldest_compacted().is_some()
    }

    /// Removes the versions of up to `changes_max` compacted changes, and returns the change sets that are
    /// completely freed. The oldest go first, because removing a deletion would otherwise uncover an older
    /// version.
    pub(crate) fn free_compacted(&mut self, changes_max: usize) -> Vec<Arc<ChangeSet>> {
        let (mut left, mut finished) = (changes_max, Vec::new());
        while left > 0
            && let Some(set) = self.rows.history().oldest_compacted().cloned()
        {
            for change in set.changes[self.compaction.freed_changes..].iter().take(left) {
                if let Some(before) = superseded(change, set.revision) {
                    self.versions.remove(&change.key, before.mod_revision);
                }
                if change.after.is_none() {
                    self.versions.remove_deletion(&change.key, set.revision);
                }
                self.compaction.freed_changes += 1;
                left -= 1;
            }
            if self.compaction.freed_changes == set.changes.len() {
                self.compaction.freed_changes = 0;
                self.rows.remove_compacted(set.revision);
                finished.push(set);
            }
        }
        finished
    }
}

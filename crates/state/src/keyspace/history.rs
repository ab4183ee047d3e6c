//! The recent changes of a keyspace, from which a watcher can resume at any replica.
//!
//! The history holds every change set (the changes of one revision) from its floor, the oldest retained
//! revision, on. The floor rises only when a limit or a command requires it. This happens at the same log
//! entry on every replica, because the limits count only applied changes.
//!
//! The coordinator's history is trimmed to [`WATCH_HISTORY_CHANGES`] and [`WATCH_HISTORY_BYTES`]. The newest
//! set stays even if it alone exceeds them, so that an up-to-date watcher never finds its next change
//! compacted. The etcd history is compacted instead: its floor rises at once, and older sets are removed
//! later.

use std::sync::Arc;

use quorate_types::Revision;
use quorate_types::limits::{WATCH_HISTORY_BYTES, WATCH_HISTORY_CHANGES};

use super::change_sets::{ChangeSets, HistoryIter};
use super::row::ChangeSet;

/// The requested changes are below the floor of the history. Read the state, and watch from its revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("changes below revision {floor} are no longer kept; read the state and watch from its revision")]
pub struct Compacted {
    /// The first revision whose changes are kept.
    pub floor: Revision,
}

/// Change sets by revision, complete from `floor` on.
#[derive(Debug, Clone)]
pub struct History {
    sets: ChangeSets,
    floor: Revision,
    changes: usize,
    bytes: usize,
}

impl History {
    pub(crate) fn new(floor: Revision) -> Self {
        Self {
            sets: ChangeSets::default(),
            floor,
            changes: 0,
            bytes: 0,
        }
    }

    /// Restores the sets from a snapshot, without trimming them.
    pub fn restored(floor: Revision, sets: impl IntoIterator<Item = Arc<ChangeSet>>) -> Self {
        let mut history = Self::new(floor);
        for set in sets {
            history.push(set);
        }
        history
    }

    /// The first revision whose changes are kept.
    pub fn floor(&self) -> Revision {
        self.floor
    }

    /// The number of changes from the floor on.
    pub fn changes(&self) -> usize {
        self.changes
    }

    /// The size of the keys and values in the changes from the floor on, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops the oldest sets until the history is within its limits.
    pub(crate) fn trim(&mut self) {
        while self.sets.count() > 1
            && (self.changes > WATCH_HISTORY_CHANGES || self.bytes > WATCH_HISTORY_BYTES)
        {
            self.drop_oldest();
        }
    }

    /// The change sets from revision `from` on; none if `from` is in the future.
    pub fn iter_from(&self, from: Revision) -> Result<HistoryIter, Compacted> {
        if from < self.floor {
            return Err(Compacted { floor: self.floor });
        }
        Ok(self.sets.iter_from(from))
    }

    /// All change sets.
    pub fn all(&self) -> HistoryIter {
        self.sets.iter_from(self.floor)
    }

    /// The sets from `from` up to, and not including, `until`.
    pub fn between(
        &self,
        from: Revision,
        until: Revision,
    ) -> impl DoubleEndedIterator<Item = &Arc<ChangeSet>> {
        self.sets.between(from, until)
    }

    /// The oldest set, if it lies below the floor.
    pub fn oldest_compacted(&self) -> Option<&Arc<ChangeSet>> {
        self.sets.oldest().filter(|set| set.revision < self.floor)
    }

    /// Raises the floor, and leaves the sets below it in memory. `changes` and `bytes` are the totals of the
    /// sets between the old and the new floor.
    pub(crate) fn raise_floor(&mut self, floor: Revision, changes: usize, bytes: usize) {
        self.floor = floor;
        self.changes -= changes;
        self.bytes -= bytes;
    }

    /// Removes a set that lies below the floor.
    pub(crate) fn remove_compacted(&mut self, revision: Revision) {
        self.sets.remove(revision);
    }

    pub(crate) fn push(&mut self, set: Arc<ChangeSet>) {
        self.changes += set.changes.len();
        self.bytes += set.bytes();
        self.sets.insert(set);
    }

    /// Drops the sets below `floor`; the floor never falls.
    pub(crate) fn discard_before(&mut self, floor: Revision) {
        while let Some(oldest) = self.sets.oldest().map(|set| set.revision)
            && oldest < floor
        {
            self.remove(oldest);
        }
        self.floor = self.floor.max(floor);
    }

    fn drop_oldest(&mut self) {
        let Some(oldest) = self.sets.oldest().map(|set| set.revision) else {
            return;
        };
        self.remove(oldest);
        self.floor = oldest.next();
    }

    fn remove(&mut self, revision: Revision) {
        if let Some(set) = self.sets.remove(revision) {
            self.changes -= set.changes.len();
            self.bytes -= set.bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::keyspace::row::{Change, Row};

    fn set(revision: u64, changes: usize) -> Arc<ChangeSet> {
        let change = Change {
            key: "key".into(),
            before: None,
            after: None,
        };
        Arc::new(ChangeSet {
            revision: Revision(revision),
            changes: vec![change; changes].into(),
        })
    }

    fn push(history: &mut History, set: Arc<ChangeSet>) {
        history.push(set);
        history.trim();
    }

    fn revisions(history: &History, from: u64) -> Result<Vec<u64>, Compacted> {
        let sets = history.iter_from(Revision(from))?;
        Ok(sets.map(|set| set.revision.0).collect())
    }

    #[test]
    fn a_watcher_reads_from_its_revision_on() {
        let mut history = History::new(Revision(2));
        assert_eq!(revisions(&history, 2), Ok(vec![]));
        for revision in 2..6 {
            push(&mut history, set(revision, 1));
        }
        assert_eq!(revisions(&history, 2), Ok(vec![2, 3, 4, 5]));
        assert_eq!(revisions(&history, 5), Ok(vec![5]));
        assert_eq!(revisions(&history, 6), Ok(vec![]));
        assert_eq!(revisions(&history, u64::MAX), Ok(vec![]));
        assert_eq!(revisions(&history, 1), Err(Compacted { floor: Revision(2) }));
    }

    #[test]
    fn the_floor_rises_by_whole_sets_when_there_are_too_many_changes() {
        let mut history = History::new(Revision(1));
        let half = WATCH_HISTORY_CHANGES / 2;
        push(&mut history, set(1, half));
        push(&mut history, set(2, WATCH_HISTORY_CHANGES - half));
        assert_eq!(history.floor(), Revision(1));
        push(&mut history, set(3, 1));
        assert_eq!(history.floor(), Revision(2));
        assert_eq!(revisions(&history, 2), Ok(vec![2, 3]));
        assert_eq!(revisions(&history, 1), Err(Compacted { floor: Revision(2) }));
    }

    #[test]
    fn newest_set_is_kept_even_if_it_exceeds_the_limit() {
        let mut history = History::new(Revision(1));
        push(&mut history, set(1, 1));
        push(&mut history, set(2, WATCH_HISTORY_CHANGES + 1));
        assert_eq!(revisions(&history, 2), Ok(vec![2]));
        assert_eq!(history.changes(), WATCH_HISTORY_CHANGES + 1);
    }

    #[test]
    fn the_floor_rises_when_changes_exceed_the_byte_limit() {
        let mut history = History::new(Revision(1));
        let row = Arc::new(Row {
            value: Bytes::from(vec![0; WATCH_HISTORY_BYTES / 4]),
            create_revision: Revision(1),
            mod_revision: Revision(1),
            version: 1,
            lease: 0,
        });
        for revision in 1..=8 {
            let change = Change {
                key: "k".into(),
                before: None,
                after: Some(Arc::clone(&row)),
            };
            let set = ChangeSet {
                revision: Revision(revision),
                changes: vec![change].into(),
            };
            push(&mut history, Arc::new(set));
        }
        assert_eq!(revisions(&history, 6), Ok(vec![6, 7, 8]));
        assert_eq!(history.floor(), Revision(6));
    }
}

//! The most recently compacted change sets (one per revision), kept for slow watchers.
//!
//! They have no gaps up to the compacted revision, and are bounded in number and bytes. They are not part of
//! the digest, and no command sees them. A snapshot keeps only the last set, because a watch may start at
//! that revision.

use std::sync::Arc;

use quorate_state::{ChangeSet, ChangeSets, HistoryIter};
use quorate_types::Revision;

/// The maximum number of change sets: enough for a few batches of log entries.
const SETS_MAX: usize = 4_096;
/// The maximum size of the keys and values. A single set that is larger is not kept.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Clone, Default)]
pub(crate) struct RecentlyCompacted {
    sets: ChangeSets,
    bytes: usize,
}

impl RecentlyCompacted {
    /// Adds the sets that a compaction dropped, which must be in revision order.
    pub(crate) fn extend<'a>(&mut self, dropped: impl DoubleEndedIterator<Item = &'a Arc<ChangeSet>>) {
        // A compaction may drop millions of sets, so add only the newest. If a set exceeds a limit, the
        // `while` loop evicts that set and all older sets.
        let mut added_bytes = 0;
        for set in dropped.rev().take(SETS_MAX) {
            added_bytes += set.bytes();
            self.sets.insert(Arc::clone(set));
            if added_bytes > BYTES_MAX {
                break;
            }
        }
        self.bytes += added_bytes;
        while self.sets.count() > SETS_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.first() else {
                break;
            };
            self.bytes -= self.sets.remove(oldest).map_or(0, |set| set.bytes());
        }
    }

    pub(crate) fn first(&self) -> Option<Revision> {
        self.sets.oldest().map(|set| set.revision)
    }

    /// The sets from revision `from` on.
    pub(crate) fn iter_from(&self, from: Revision) -> HistoryIter {
        self.sets.iter_from(from)
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::Change;

    use super::*;

    fn sets(revisions: impl Iterator<Item = u64>, key_bytes: usize) -> Vec<Arc<ChangeSet>> {
        let change = Change {
            key: (&vec![0; key_bytes]).into(),
            before: None,
            after: None,
        };
        let set = |revision| ChangeSet {
            revision: Revision(revision),
            changes: vec![change.clone()].into(),
        };
        revisions.map(|revision| Arc::new(set(revision))).collect()
    }

    fn revisions_in(recent: &RecentlyCompacted) -> Vec<u64> {
        recent.iter_from(Revision(0)).map(|set| set.revision.0).collect()
    }

    #[test]
    fn newest_sets_are_kept_across_compactions() {
        let mut recent = RecentlyCompacted::default();
        assert_eq!((recent.first(), revisions_in(&recent)), (None, vec![]));
        recent.extend(sets(2..5, 1).iter());
        recent.extend([].iter());
        recent.extend(sets(5..7, 1).iter());
        assert_eq!(
            (recent.first(), revisions_in(&recent)),
            (Some(Revision(2)), vec![2, 3, 4, 5, 6])
        );
        assert_eq!(recent.iter_from(Revision(6)).count(), 1);
        let last = 6 + SETS_MAX as u64;
        recent.extend(sets(7..=last, 1).iter());
        assert_eq!(
            (recent.first(), revisions_in(&recent).len()),
            (Some(Revision(7)), SETS_MAX)
        );
        recent.extend(sets(last + 1..=last + 1, 1).iter());
        assert_eq!((recent.first(), recent.bytes), (Some(Revision(8)), SETS_MAX));
        recent.extend(sets(last + 2..last + 9_999, 1).iter());
        assert_eq!(revisions_in(&recent).len(), SETS_MAX);
    }

    #[test]
    fn the_byte_limit_evicts_large_sets() {
        let mut recent = RecentlyCompacted::default();
        recent.extend(sets(2..12, BYTES_MAX / 4).iter());
        assert_eq!(revisions_in(&recent), [8, 9, 10, 11]);
        recent.extend(sets(12..13, BYTES_MAX + 1).iter());
        assert_eq!((revisions_in(&recent), recent.bytes), (vec![], 0));
    }
}

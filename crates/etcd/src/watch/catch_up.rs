//! Reads the history, one page at a time, for all watches of a stream that are behind (unsynced).
//!
//! A page is bounded in the revisions that it scans and in the matches that it returns. A watch that has
//! caught up continues with live events, and misses or repeats none. A watch on a compacted revision is
//! cancelled with the compaction revision.
//!
//! No event is missed: a stream subscribes to a watch's keys before it reads the state, so the dispatcher
//! delivers every newer change. None is repeated: each watch skips the revisions below its `next_revision`.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_machine::StateImage;
use quorate_state::ChangeSet;
use quorate_types::Revision;

use super::watches::{Watch, WatchId, Watches};

/// The maximum number of change sets that one page scans. That takes a fraction of a millisecond.
const PAGE_SETS: usize = 1_024;
/// A page ends after the revision at which its matches, over all watches, reach this number.
const PAGE_MATCHES: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Page {
    /// The watches that were ended because their next revision is compacted.
    pub(super) ended: Vec<(WatchId, Watch)>,
    /// The oldest revision at which those watches can be restarted.
    pub(super) compact_revision: Revision,
    /// The matching change sets of each remaining watch, in revision order.
    pub(super) matches: BTreeMap<WatchId, Vec<Arc<ChangeSet>>>,
    pub(super) scanned_up_to: Revision,
}

/// Reads the next page for the unsynced watches.
pub(super) fn read(watches: &mut Watches, image: &StateImage) -> Page {
    let oldest_retained = image.kv_history_floor();
    let mut page = Page {
        ended: watches.end_compacted(oldest_retained),
        // `oldest_retained` is the higher one if this replica lacks the changes of the compacted revision.
        compact_revision: image.kv_compacted().max(oldest_retained),
        ..Page::default()
    };
    let Some((_, next)) = watches.oldest_unsynced() else {
        return page;
    };
    page.scanned_up_to = Revision(next.0 - 1);
    let Ok(history) = image.kv_history(next) else {
        // Not reached: `next` is within the retained history.
        return page;
    };
    let mut match_count = 0;
    for set in history.take(PAGE_SETS) {
        for id in watches.unsynced_matches(&set) {
            page.matches.entry(id).or_default().push(Arc::clone(&set));
            match_count += 1;
        }
        page.scanned_up_to = set.revision;
        if match_count >= PAGE_MATCHES {
            break;
        }
    }
    // `scanned_up_to` is above the current revision if the watches start in the future.
    let is_caught_up = page.scanned_up_to >= image.kv_revision();
    watches.advance_unsynced(page.scanned_up_to, is_caught_up);
    page
}

#[cfg(test)]
#[path = "catch_up_tests.rs"]
mod tests;

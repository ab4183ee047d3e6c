//! Makes a listing in pages take linear time. Each page must count all remaining keys, so the count of one page is
//! remembered, and corrected for the next one by the keys and the changes in between.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_kv::{KvRange, KvRangeResult, KvSortOrder, KvSortTarget};
use quorate_machine::StateImage;
use quorate_types::Revision;

use crate::limits::SHORT_READ_KEYS;

const BOOKMARKS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 4096;
const NO_END: &[u8] = &[0];

/// The ends of recent pages, oldest first.
#[derive(Default)]
pub(crate) struct Listings(Mutex<VecDeque<Bookmark>>);

/// At `revision`, there were `count` keys from `key` to `range_end`. That never changes, so all clients can share it.
#[derive(Clone)]
struct Bookmark {
    key: Bytes,
    range_end: Bytes,
    revision: u64,
    count: u64,
}

/// A short range with the same rows as the requested one, and the count of the requested one.
pub(crate) struct Page {
    pub(crate) range: KvRange,
    pub(crate) count: u64,
}

impl Listings {
    /// `None` unless `range` continues a recent page.
    pub(crate) fn next_page(&self, image: &StateImage, range: &KvRange) -> Option<Page> {
        let revision = page_revision(image, range)?;
        let bookmark = self.nearest(range, revision)?;
        let skipped = KvRange {
            key: bookmark.key.clone(),
            range_end: range.key.clone(),
            revision,
            count_only: true,
            ..KvRange::default()
        };
        if !image.kv_range_is_short(&skipped, SHORT_READ_KEYS) {
            return None;
        }
        let skipped = image.kv_range(&skipped).ok()?.count;
        Some(Page {
            count: bookmark.count_at(image, revision)?.checked_sub(skipped)?,
            range: narrowed(image, range, revision)?,
        })
    }

    pub(crate) fn remember(&self, image: &StateImage, range: &KvRange, result: &KvRangeResult) {
        let (Some(revision), Some(last)) = (page_revision(image, range), result.rows.last()) else {
            return;
        };
        if !result.more || last.key.len().max(range.range_end.len()) > KEY_BYTES_MAX {
            return;
        }
        let mut bookmarks = self.0.lock();
        if bookmarks.len() == BOOKMARKS_MAX {
            bookmarks.pop_front();
        }
        // Copies, because a slice would keep the whole request in memory.
        bookmarks.push_back(Bookmark {
            key: Bytes::copy_from_slice(&last.key),
            range_end: Bytes::copy_from_slice(&range.range_end),
            revision,
            count: result.count - result.rows.len() as u64 + 1,
        });
    }

    fn nearest(&self, range: &KvRange, revision: u64) -> Option<Bookmark> {
        let bookmarks = self.0.lock();
        bookmarks
            .iter()
            .filter(|mark| {
                mark.range_end == range.range_end && mark.key <= range.key && mark.revision <= revision
            })
            // As the end of the skipped range, this key would mean that there is no end.
            .filter(|_| range.key != NO_END)
            .max_by_key(|mark| (&mark.key, mark.revision))
            .cloned()
    }
}

impl Bookmark {
    /// `None` if the changes up to `revision` are compacted, or too many to read on the caller's thread.
    fn count_at(&self, image: &StateImage, revision: u64) -> Option<u64> {
        let (mut count, mut changes_left) = (self.count, 8 * SHORT_READ_KEYS);
        let history = image.kv_history(Revision(self.revision + 1)).ok()?;
        for set in history.take_while(|set| set.revision.0 <= revision) {
            changes_left = changes_left.checked_sub(set.changes.len())?;
            for change in set.changes.iter() {
                if change.key[..] >= self.key[..] && is_before(&change.key, &self.range_end) {
                    count += u64::from(change.after.is_some());
                    count = count.checked_sub(u64::from(change.before.is_some()))?;
                }
            }
        }
        Some(count)
    }
}

/// The revision of a request for the first keys of a range. `None` for any other request.
fn page_revision(image: &StateImage, range: &KvRange) -> Option<u64> {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    let is_page = range.limit > 0
        && !range.count_only
        && range.target == KvSortTarget::Key
        && range.order != KvSortOrder::Descend
        && filters == [0; 4]
        && is_before(&range.key, &range.range_end);
    is_page.then(|| match range.revision {
        0 => image.kv_revision().0,
        revision => revision,
    })
}

/// Ends the range after one key more than its limit. Only keys that have not changed since `revision` count.
fn narrowed(image: &StateImage, range: &KvRange, revision: u64) -> Option<KvRange> {
    let (end, _) = image
        .kv_rows((Bound::Included(&range.key), Bound::Unbounded))
        .take(8 * SHORT_READ_KEYS)
        .take_while(|(key, _)| is_before(key, &range.range_end))
        .filter(|(_, row)| row.mod_revision.0 <= revision)
        .nth(usize::try_from(range.limit).ok()?.checked_add(1)?)?;
    Some(KvRange {
        range_end: end.to_bytes(),
        ..range.clone()
    })
}

fn is_before(key: &[u8], range_end: &[u8]) -> bool {
    range_end == NO_END || key < range_end
}

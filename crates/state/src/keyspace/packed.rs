//! Stores rows in pages of about 2 KB.
//!
//! There may be many millions of rows. In a page, a row takes little more than its own bytes, and less if its
//! key shares a prefix with its neighbours. A separate allocation would double that, through allocator
//! overhead, a reference count and a tree entry. Pages are immutable: a write creates one or two new pages,
//! and older clones keep the old pages. Leases are not stored, because only etcd keys have them.

pub(crate) mod page;
#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;

use super::defragment::{STEP_BYTES, STEP_ITEMS};
use super::key::SharedKey;
use super::row::{Row, RowRef};
use super::storage::{Put, RowStorage, ScannedKey};
use page::{EncodedRow, Page, SearchKey, encode, join_key, shared_prefix_len, size};

/// A page is split when an insert makes it longer than this. Every write copies a page.
const PAGE_BYTES: usize = 2_048;
/// A page is split when an update makes it longer than this. Rows often grow a little after insertion, and
/// `PAGE_BYTES` would then split each full page into two half-empty ones. No page with several rows exceeds
/// this size, so a row offset fits in two bytes.
const PAGE_BYTES_MAX: usize = 2 * PAGE_BYTES;

/// Rows packed into pages.
#[derive(Debug, Clone, Default)]
pub struct PackedRows {
    /// Ordered by first key. No page is empty.
    pages: OrdSet<Page>,
    rows: usize,
}

impl PackedRows {
    pub(crate) fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).map(|(page, at)| page.entry(at).1.value)
    }

    /// The keys and values from `from` on, in key order.
    pub(crate) fn values<'a>(
        &'a self,
        from: Bound<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'a [u8])> + use<'a> {
        let (pages, before) = self.pages_from(from);
        let rows = pages.flat_map(|page| (0..page.len()).map(move |at| (page, at)));
        rows.skip(before).map(|(page, at)| {
            let (key, row) = page.entry(at);
            (join_key(key), row.value)
        })
    }

    /// Copies some pages from key `from` on, and returns the first key of the next page.
    pub(crate) fn defragment(&mut self, from: &[u8]) -> Option<Vec<u8>> {
        let old = self.clone();
        let mut bytes = 0;
        for (count, page) in old.pages_from(Bound::Included(from)).0.enumerate() {
            if count == STEP_ITEMS || bytes >= STEP_BYTES {
                return Some(join_key(page.entry(0).0).to_vec());
            }
            bytes += page.size();
            self.pages.insert(page.reallocated());
        }
        None
    }

    /// The page that contains a key, and the key's index in it.
    fn find(&self, key: &[u8]) -> Option<(&Page, usize)> {
        let page = self.pages.get_prev(&SearchKey::new(key))?;
        page.find(key).ok().map(|at| (page, at))
    }

    /// The page that contains a key, or would contain it.
    fn page(&self, key: &[u8]) -> Option<&Page> {
        let before = self.pages.get_prev(&SearchKey::new(key));
        before.or_else(|| self.pages.get_min())
    }

    /// The pages that hold the rows from `from` on, and the number of rows to skip in the first page.
    fn pages_from<'a>(&'a self, from: Bound<&[u8]>) -> (impl Iterator<Item = &'a Page> + use<'a>, usize) {
        let (key, skipped) = match from {
            Bound::Included(key) => (key, 0),
            Bound::Excluded(key) => (key, 1),
            Bound::Unbounded => (&[][..], 0),
        };
        let first = self.page(key);
        let before = match first.map(|page| page.find(key)) {
            Some(Ok(at)) => at + skipped,
            Some(Err(at)) => at,
            None => 0,
        };
        let first = first.map_or(Bound::Unbounded, Bound::Included);
        (self.pages.range::<_, Page>((first, Bound::Unbounded)), before)
    }

    /// An adjacent page that is small enough to merge with.
    fn small_neighbour(&self, page: &Page) -> Option<&Page> {
        let mut after = self
            .pages
            .range::<_, Page>((Bound::Excluded(page), Bound::Unbounded));
        let mut before = self
            .pages
            .range::<_, Page>((Bound::Unbounded, Bound::Excluded(page)));
        let mut neighbours = after.next().into_iter().chain(before.next_back());
        neighbours.find(|page| page.size() < PAGE_BYTES / 2)
    }

    /// Replaces a page with its edited version, which may be several pages.
    fn replace(&mut self, old: &Page, new: Vec<Page>) {
        // Pages compare by first key, so the insert below replaces `old` unless that key has changed.
        if new.first() != Some(old) {
            self.pages.remove(old);
        }
        for page in new {
            self.pages.insert(page);
        }
    }
}

/// Packs rows into pages. If they exceed `bytes`, splits them at index `split_index`, by default in the
/// middle.
fn pack_pages(rows: &[EncodedRow<'_>], split_index: Option<usize>, bytes: usize) -> Vec<Page> {
    let length = size(rows);
    if rows.len() < 2 || length <= bytes {
        return vec![Page::new(rows)];
    }
    let (shared, mut half) = (shared_prefix_len(rows), 0);
    let middle = rows.iter().position(|row| {
        half += row.size(shared);
        half >= length / 2
    });
    let split_index = split_index.or(middle).unwrap_or(0).clamp(1, rows.len() - 1);
    let (left, right) = rows.split_at(split_index);
    let mut pages = pack_pages(left, None, PAGE_BYTES_MAX);
    pages.extend(pack_pages(right, None, PAGE_BYTES_MAX));
    pages
}

/// The rows of a page. The values share the page's memory, and the keys share one new allocation.
fn owned_rows(page: &Page) -> impl Iterator<Item = (Bytes, Arc<Row>)> + use<'_> {
    let keys: Vec<_> = (0..page.len()).flat_map(|at| page.entry(at).0).collect();
    let (values, mut keys) = (page.shared_body(), Bytes::from(keys.concat()));
    (0..page.len()).map(move |at| {
        let (key, row) = page.entry(at);
        let key = keys.split_to(key[0].len() + key[1].len());
        (key, Arc::new(row.to_row(values.slice_ref(row.value))))
    })
}

impl RowStorage for PackedRows {
    fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        self.find(key).map(|(page, at)| page.copy(at))
    }

    fn put(&mut self, key: &[u8], row: impl FnOnce(Option<&Row>) -> Row) -> Put {
        let Some(page) = self.page(key).cloned() else {
            let row = row(None);
            self.pages
                .insert(Page::new(&[EncodedRow::new(key, &encode(&row))]));
            self.rows = 1;
            return Put {
                key: key.into(),
                before: None,
                after: Arc::new(row),
            };
        };
        let (at, exists, bytes_max) = match page.find(key) {
            Ok(at) => (at, true, PAGE_BYTES_MAX),
            Err(at) => (at, false, PAGE_BYTES),
        };
        let before = exists.then(|| page.copy(at));
        let row = row(before.as_deref());
        let payload = encode(&row);
        let new = EncodedRow::new(key, &payload);
        let pages = if page.size_with(new) <= bytes_max {
            vec![page.edited(at, exists, Some(new))]
        } else {
            // Split sequential inserts at the new row: a split in the middle leaves half-empty pages.
            // An insert is sequential if it is last in the page, or follows a row of the same revision.
            let same_commit = |before: usize| page.entry(before).1.create_revision == row.create_revision;
            let sequential = !exists && (at == page.len() || at.checked_sub(1).is_some_and(same_commit));
            let mut rows = page.encoded_rows();
            rows.splice(at..at + usize::from(exists), [new]);
            pack_pages(&rows, sequential.then_some(at), bytes_max)
        };
        self.replace(&page, pages);
        self.rows += usize::from(!exists);
        Put {
            key: key.into(),
            before,
            after: Arc::new(row),
        }
    }

    fn take(&mut self, key: &[u8]) -> Option<(SharedKey, Arc<Row>)> {
        let (page, at) = self.find(key)?;
        let page = page.clone();
        let taken = (key.into(), page.copy(at));
        self.rows -= 1;
        if page.len() == 1 {
            self.pages.remove(&page);
            return Some(taken);
        }
        let shrunk = page.edited(at, true, None);
        if shrunk.size() < PAGE_BYTES / 4
            && let Some(neighbour) = self.small_neighbour(&page).cloned()
        {
            self.pages.remove(&neighbour);
            let (first, second) = if neighbour < shrunk {
                (&neighbour, &shrunk)
            } else {
                (&shrunk, &neighbour)
            };
            // Merging can shorten the common key prefix, so the rows may need more than one page.
            let rows = [first.encoded_rows(), second.encoded_rows()].concat();
            let pages = pack_pages(&rows, None, PAGE_BYTES_MAX);
            self.replace(&page, pages);
        } else {
            self.replace(&page, vec![shrunk]);
        }
        Some(taken)
    }

    fn row_count(&self) -> usize {
        self.rows
    }

    fn all_keys_are_below(&self, key: &[u8]) -> bool {
        let last = self.pages.get_max();
        last.is_none_or(|page| page.find(key) == Err(page.len()))
    }

    fn for_each_row(&self, mut visit: impl FnMut(&[u8], RowRef<'_>)) {
        for page in self.pages.iter() {
            for (key, row) in (0..page.len()).map(|at| page.entry(at)) {
                visit(&join_key(key), row);
            }
        }
    }

    /// The values share the memory of their page, so holding one keeps that page alive.
    fn iter_owned(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (Bytes, Arc<Row>)> {
        let (pages, before) = self.pages_from(from);
        pages.flat_map(owned_rows).skip(before)
    }

    fn drain(self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<> {
        let pages = self.pages.into_iter();
        pages.flat_map(|page| owned_rows(&page).collect::<Vec<_>>())
    }
}

//! The index of the old versions of etcd keys: the rows that a later put or delete has replaced.
//!
//! A row is visible from its `mod_revision` up to, and not including, the revision that replaced it. So at
//! most one row of a key, current or old, is visible at any revision, and a deletion needs no entry.
//! Compacted versions stay until they are [freed](super::compaction), but no read sees them.
//!
//! A large deletion stalls all other writes, so its rows, which are sorted already, stay out of the tree as one *batch*.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use quorate_state::{Change, Row, SharedKey};
use quorate_types::Revision;

/// Each batch slows the reads of old revisions, so smaller deletions go into the tree.
const BATCH_ROWS_MIN: usize = if cfg!(test) { 4 } else { 65_536 };

/// The rows of one deletion, in key order. Never empty.
type Batch = Vector<(VersionId, Arc<Row>)>;
type Version<'a> = (&'a VersionId, &'a Arc<Row>);

/// Identifies an old version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionId {
    pub(crate) key: SharedKey,
    pub(crate) replaced_at: Revision,
}

impl VersionId {
    fn new(key: &SharedKey, replaced_at: Revision) -> Self {
        let key = key.clone();
        Self { key, replaced_at }
    }

    /// A lower bound for the versions from key `from` on, which must not be exclusive.
    fn first(from: Bound<&[u8]>) -> Self {
        let key = match from {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        Self::new(&key.into(), Revision(0))
    }
}

/// Cloning is O(1).
#[derive(Debug, Clone, Default)]
pub(crate) struct OldVersions {
    rows: OrdMap<VersionId, Arc<Row>>,
    /// The oldest is first.
    batches: Vector<Batch>,
}

#[cfg(test)]
impl PartialEq for OldVersions {
    fn eq(&self, other: &Self) -> bool {
        self.iter_from(Bound::Unbounded)
            .eq(other.iter_from(Bound::Unbounded))
    }
}

impl OldVersions {
    /// Adds the row that a change at `revision` replaced.
    pub(crate) fn insert(&mut self, change: &Change, revision: Revision) {
        if let Some(row) = replaced_row(change, revision) {
            self.rows
                .insert(VersionId::new(&change.key, revision), Arc::clone(row));
        }
    }

    /// Like [`Self::insert`], for changes with ascending keys.
    pub(crate) fn insert_sorted(&mut self, changes: &[Change], revision: Revision) {
        let versions = changes.iter().filter_map(|change| {
            let row = replaced_row(change, revision)?;
            Some((VersionId::new(&change.key, revision), Arc::clone(row)))
        });
        if changes.len() < BATCH_ROWS_MIN {
            self.rows.extend(versions);
            return;
        }
        let batch: Batch = versions.collect();
        if !batch.is_empty() {
            self.batches.push_back(batch);
        }
    }

    /// Undoes an insert. Changes must be removed in the order in which they were inserted.
    pub(crate) fn remove(&mut self, change: &Change, revision: Revision) {
        if replaced_row(change, revision).is_none() {
            return;
        }
        let id = VersionId::new(&change.key, revision);
        match self.batches.front_mut() {
            Some(batch) if batch[0].0 == id => {
                batch.pop_front();
                if batch.is_empty() {
                    self.batches.pop_front();
                }
            }
            _ => _ = self.rows.remove(&id),
        }
    }

    /// The versions from `from` on, in order of key and revision.
    pub(crate) fn iter_from(&self, from: Bound<VersionId>) -> impl Iterator<Item = Version<'_>> {
        let batches = self
            .batches
            .iter()
            .map(|batch| batch_from(batch, from.as_ref()))
            .collect();
        merge(self.rows.range((from, Bound::Unbounded)), batches)
    }

    /// All versions between two keys. The lower bound must not be exclusive.
    pub(crate) fn between<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = (&'a VersionId, &'a Arc<Row>)> + use<'a> {
        self.iter_from(Bound::Included(VersionId::first(from)))
            .take_while(move |(id, _)| is_before(&id.key, to))
    }

    /// Like [`Self::between`], for the rows that are visible at `revision`. Seeks the tree at most twice for each key,
    /// however many versions it has.
    pub(crate) fn rows_at<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
        revision: Revision,
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        let mut next = VersionId::first(from);
        let deleted_later = self
            .batches
            .iter()
            .filter(|batch| revision < batch[0].0.replaced_at);
        let batches = deleted_later
            .map(|batch| {
                batch_from(batch, Bound::Included(&next))
                    .take_while(move |(id, _)| is_before(&id.key, to))
                    .filter(move |(_, row)| row.mod_revision <= revision)
            })
            .collect();
        let tree = std::iter::from_fn(move || {
            loop {
                let (id, row) = self
                    .rows
                    .get_next(&next)
                    .filter(|(id, _)| is_before(&id.key, to))?;
                if id.replaced_at <= revision {
                    next = VersionId::new(&id.key, revision.next());
                    continue;
                }
                next = VersionId::new(&id.key, Revision(u64::MAX));
                if row.mod_revision <= revision {
                    return Some((id, row));
                }
            }
        });
        merge(tree, batches).map(|(id, row)| (&id.key, row))
    }
}

fn batch_from<'a>(batch: &'a Batch, from: Bound<&VersionId>) -> impl Iterator<Item = Version<'a>> + use<'a> {
    let search = |wanted| batch.binary_search_by(|(id, _)| id.cmp(wanted));
    let first = match from {
        Bound::Included(id) => search(id).unwrap_or_else(|next| next),
        Bound::Excluded(id) => search(id).map_or_else(|next| next, |found| found + 1),
        Bound::Unbounded => 0,
    };
    (first..batch.len())
        .map(|index| &batch[index])
        .map(|(id, row)| (id, row))
}

/// Merges ascending sequences.
fn merge<'a>(
    tree: impl Iterator<Item = Version<'a>>,
    batches: Vec<impl Iterator<Item = Version<'a>>>,
) -> impl Iterator<Item = Version<'a>> {
    let mut tree = tree.peekable();
    let mut batches: Vec<_> = batches.into_iter().map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let heads = batches
            .iter_mut()
            .filter_map(|batch| Some((batch.peek()?.0, batch)));
        match heads.min_by_key(|(id, _)| *id) {
            Some((lowest, batch)) if tree.peek().is_none_or(|(id, _)| lowest < *id) => batch.next(),
            _ => tree.next(),
        }
    })
}

/// The row that a change replaced, unless the same transaction wrote it, so that it was never visible.
fn replaced_row(change: &Change, revision: Revision) -> Option<&Arc<Row>> {
    change.before.as_ref().filter(|row| row.mod_revision < revision)
}

fn is_before(key: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Included(last) => key <= last,
        Bound::Excluded(end) => key < end,
        Bound::Unbounded => true,
    }
}

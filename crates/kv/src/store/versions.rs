//! The index of the old versions of etcd keys: the rows that a later put or delete has replaced.
//!
//! A row is visible from its `mod_revision` up to, and not including, the revision that replaced it. So at
//! most one row of a key, current or old, is visible at any revision, and a deletion needs no entry.
//! Compacted versions stay until they are [freed](super::compaction), but no read sees them.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use quorate_state::{Change, Row, SharedKey};
use quorate_types::Revision;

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
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct OldVersions {
    rows: OrdMap<VersionId, Arc<Row>>,
}

impl OldVersions {
    /// Adds the row that a change at `revision` replaced.
    pub(crate) fn insert(&mut self, change: &Change, revision: Revision) {
        if let Some(row) = replaced_row(change, revision) {
            self.rows
                .insert(VersionId::new(&change.key, revision), Arc::clone(row));
        }
    }

    /// Undoes [`Self::insert`].
    pub(crate) fn remove(&mut self, change: &Change, revision: Revision) {
        if replaced_row(change, revision).is_some() {
            self.rows.remove(&VersionId::new(&change.key, revision));
        }
    }

    /// The versions from `from` on, in order of key and revision.
    pub(crate) fn iter_from(&self, from: Bound<VersionId>) -> impl Iterator<Item = (&VersionId, &Arc<Row>)> {
        self.rows.range((from, Bound::Unbounded))
    }

    /// All versions between two keys. The lower bound must not be exclusive.
    pub(crate) fn between<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = (&'a VersionId, &'a Arc<Row>)> + use<'a> {
        self.iter_from(Bound::Included(VersionId::first(from)))
            .take_while(move |(id, _)| is_before(&id.key, to))
    }

    /// Like [`Self::between`], for the rows that are visible at `revision`. Seeks at most twice for each key,
    /// however many versions it has.
    pub(crate) fn rows_at<'a>(
        &'a self,
        (from, to): (Bound<&'a [u8]>, Bound<&'a [u8]>),
        revision: Revision,
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        let mut next = VersionId::first(from);
        std::iter::from_fn(move || {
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
                    return Some((&id.key, row));
                }
            }
        })
    }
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

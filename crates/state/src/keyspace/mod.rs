//! An ordered, revisioned, persistent map from keys to rows, with the history of its latest changes.
//!
//! A commit creates one revision, with its changes in write order, unless it changes nothing. Cloning is
//! O(1), and so is the digest update for each changed row.
//!
//! Keys and values are opaque bytes here; a [`Table`](crate::Table) gives them types. The etcd store uses
//! separate keyspaces, each with its own revision and history. Those keyspaces store their rows in
//! [`SharedRows`], while the coordinator's metadata uses [`PackedRows`].

pub(crate) mod change_sets;
pub(crate) mod cursor;
mod defragment;
pub(crate) mod history;
pub(crate) mod key;
pub(crate) mod packed;
pub(crate) mod row;
pub(crate) mod storage;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::ordmap::DiffItem;
use quorate_types::Revision;

use cursor::Cursor;
use history::History;
use key::SharedKey;
use packed::PackedRows;
use row::{Change, ChangeSet, KeyspaceTag, Row, RowRef, RowWrite, Write, row_digest};
use storage::{Put, RowStorage, ScannedKey, SharedRows, without_prefix};

use crate::scope::Scope;

/// The rows, revision, history and digest of one keyspace.
///
/// # Invariants
///
/// - Each change of a revision replaces a row of that revision or an earlier one, and writes a row of that revision.
/// - The history's floor never falls, and is at most the next revision.
/// - `digest` and `bytes` are the sums over all rows. [`Self::recomputed_digest`] checks the former.
#[derive(Debug, Clone)]
pub struct Keyspace<S = PackedRows> {
    tag: KeyspaceTag,
    revision: Revision,
    rows: S,
    history: History,
    /// Wrapping sum of the digests of all rows.
    digest: u128,
    /// Bytes of all keys and values.
    bytes: u64,
    scope: Scope,
}

impl<S: RowStorage> Keyspace<S> {
    /// An empty keyspace at `revision`, which can be watched from `floor` on.
    pub fn new(tag: KeyspaceTag, revision: Revision, floor: Revision) -> Self {
        Self {
            tag,
            revision,
            rows: S::default(),
            history: History::new(floor),
            digest: 0,
            bytes: 0,
            scope: Scope::ROOT,
        }
    }

    /// Restores from a snapshot.
    pub fn from_parts(tag: KeyspaceTag, revision: Revision, rows: S, history: History) -> Self {
        let (mut digest, mut bytes) = (0u128, 0);
        rows.for_each_row(|key, row| {
            digest = digest.wrapping_add(row_digest(tag, key, row));
            bytes += row_bytes(key, row);
        });
        Self {
            tag,
            revision,
            rows,
            history,
            digest,
            bytes,
            scope: Scope::ROOT,
        }
    }

    /// Which keyspace this is.
    pub fn tag(&self) -> KeyspaceTag {
        self.tag
    }

    /// The revision of the last commit.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The recent changes.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Drops the whole history.
    pub fn clear_history(&mut self) {
        self.history = History::new(self.revision.next());
    }

    /// The wrapping sum of the digests of all rows. O(1).
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// The size of all keys and values. O(1).
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of rows.
    pub fn row_count(&self) -> usize {
        self.rows.row_count()
    }

    /// Iterates over the rows whose keys start with `prefix`. The iterator owns a clone of the rows.
    pub fn cursor(&self, prefix: Vec<u8>) -> Cursor<S> {
        Cursor::new(self.rows.clone(), prefix)
    }

    /// Iterates over a clone of all rows; see [`RowStorage::drain`].
    pub fn drain(&self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<S> {
        self.rows.clone().drain()
    }

    /// Applies the writes as one revision. Returns `None` if nothing changed. Deleting a missing key is not a
    /// change, but a put always is, even of the same value.
    pub fn commit(&mut self, writes: Vec<Write>) -> Option<Arc<ChangeSet>> {
        let write = |(key, value): Write| self.write(&key, value.map(|value| RowWrite { value, lease: 0 }));
        let changes = writes.into_iter().filter_map(write).collect();
        let set = self.finish_revision(changes)?;
        self.history.trim();
        Some(set)
    }

    /// Applies one write of the next revision. Returns `None` if it changes nothing. The caller must pass all
    /// changes to [`Keyspace::finish_revision`], or drop the keyspace.
    pub fn write(&mut self, key: &[u8], written: Option<RowWrite>) -> Option<Change> {
        let revision = self.revision.next();
        let (key, before, after) = match written {
            Some(written) => {
                let row = |before: Option<&Row>| Row::written(written, before, revision);
                let Put { key, before, after } = self.rows.put(key, row);
                (key, before, Some(after))
            }
            None => {
                let (key, before) = self.rows.take(key)?;
                (key, Some(before), None)
            }
        };
        if let Some(row) = &before {
            self.subtract_from_totals(&key, RowRef::new(row));
        }
        if let Some(row) = after.as_deref().map(RowRef::new) {
            self.digest = self.digest.wrapping_add(row_digest(self.tag, &key, row));
            self.bytes += row_bytes(&key, row);
        }
        Some(Change { key, before, after })
    }

    fn subtract_from_totals(&mut self, key: &[u8], row: RowRef<'_>) {
        self.digest = self.digest.wrapping_sub(row_digest(self.tag, key, row));
        self.bytes -= row_bytes(key, row);
    }

    /// Completes the next revision. If there are no changes, keeps the current revision and returns `None`.
    pub fn finish_revision(&mut self, changes: Vec<Change>) -> Option<Arc<ChangeSet>> {
        if changes.is_empty() {
            return None;
        }
        self.revision = self.revision.next();
        debug_assert!(self.history.floor() <= self.revision);
        debug_assert!(changes.iter().all(|Change { before, after, .. }| {
            before
                .as_ref()
                .is_none_or(|row| row.mod_revision <= self.revision)
                && after.as_ref().is_none_or(|row| row.mod_revision == self.revision)
        }));
        let set = Arc::new(ChangeSet {
            revision: self.revision,
            changes: changes.into(),
        });
        self.history.push(Arc::clone(&set));
        Some(set)
    }

    /// Drops the changes below `floor`.
    pub fn discard_history_before(&mut self, floor: Revision) {
        self.history.discard_before(floor);
    }

    /// Raises the history's floor (its oldest revision), and keeps older change sets in memory. `changes` and
    /// `bytes` are the totals of the change sets between the old and the new floor.
    pub fn raise_floor(&mut self, floor: Revision, changes: usize, bytes: usize) {
        debug_assert!((self.history.floor()..=self.revision.next()).contains(&floor));
        self.history.raise_floor(floor, changes, bytes);
    }

    /// Removes a change set that lies below the floor.
    pub fn remove_compacted(&mut self, revision: Revision) {
        self.history.remove_compacted(revision);
    }

    /// Recomputes the digest from the rows, to check [`Self::digest`].
    pub fn recomputed_digest(&self) -> u128 {
        let mut sum = 0u128;
        self.rows
            .for_each_row(|key, row| sum = sum.wrapping_add(row_digest(self.tag, key, row)));
        sum
    }
}

fn row_bytes(key: &[u8], row: RowRef<'_>) -> u64 {
    (key.len() + row.value.len()) as u64
}

impl Keyspace {
    /// Copies some pages from key `from` on to new allocations. Returns the key to continue at.
    pub fn defragment_pages(&mut self, from: &[u8]) -> Option<Vec<u8>> {
        self.rows.defragment(from)
    }

    /// A copy of the rows at a later revision, without history.
    #[must_use]
    pub fn at_revision(&self, revision: Revision) -> Self {
        let mut rows = PackedRows::default();
        for (key, row) in self.drain() {
            rows.insert_new(&key, Arc::unwrap_or_clone(row));
        }
        Self::from_parts(self.tag, revision, rows, History::restored(revision.next(), []))
    }

    /// Makes [`Self::value`], [`Self::mod_revision`] and [`Self::scan`] read the tables of `scope`. Only for a copy
    /// that is never written.
    pub fn read_in(&mut self, scope: Scope) {
        self.scope = scope;
    }

    /// The value of a key.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.rows.value(&self.scope.stored(key))
    }

    /// The revision of a key's last change.
    pub fn mod_revision(&self, key: &[u8]) -> Option<Revision> {
        Some(self.rows.row(&self.scope.stored(key))?.mod_revision)
    }

    /// Copies a row out of its page.
    pub fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        self.rows.row(key)
    }

    /// The keys that start with `prefix` and are greater than `after`, in ascending order, with their values.
    pub fn scan<'a>(
        &'a self,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'a [u8])> + use<'a> {
        let (added, prefix) = self.scope.stored_prefix(prefix);
        let after = after.map(|after| self.scope.stored(after));
        let from = match after.as_deref() {
            Some(after) if after >= prefix.as_slice() => Bound::Excluded(after),
            _ => Bound::Included(prefix.as_slice()),
        };
        self.rows
            .values(from)
            .take_while(move |(key, _)| key.starts_with(&prefix))
            .map(move |(key, value)| (without_prefix(key, added), value))
    }
}

impl Keyspace<SharedRows> {
    /// Copies some rows from key `from` on to new allocations, if they were written before the given revision.
    /// Returns the key to continue at.
    pub fn defragment_rows(
        &mut self,
        from: &[u8],
        written_before: Revision,
        on_copy: impl FnMut(&SharedKey, &Row),
    ) -> Option<Vec<u8>> {
        defragment::copy_rows(&mut self.rows, from, written_before, on_copy)
    }

    /// Deletes current rows, given in key order. The caller must pass their changes to [`Keyspace::finish_revision`].
    pub fn delete_sorted(&mut self, deleted: &[(SharedKey, Arc<Row>)]) {
        for (key, row) in deleted {
            self.subtract_from_totals(key, RowRef::new(row));
        }
        // An insert costs as much as a removal, so a few remaining rows are cheaper to put into a new tree.
        let remaining = self.rows.len() - deleted.len();
        if deleted.len() > 2 * remaining {
            let mut deleted = deleted.iter().map(|(key, _)| key).peekable();
            let kept = self
                .rows
                .iter()
                .filter(|(key, _)| deleted.next_if_eq(key).is_none());
            self.rows = kept.map(|(key, row)| (key.clone(), Arc::clone(row))).collect();
        } else {
            for (key, _) in deleted {
                self.rows.remove(key);
            }
        }
    }

    /// The row of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    /// The rows between two keys, in key order.
    pub fn between<'a>(
        &'a self,
        bounds: (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        // Look up a single key directly, the common case: a range would seek and allocate for both ends.
        let (single, range) = match bounds {
            (Bound::Included(first), Bound::Included(last)) if first == last => {
                (self.rows.get_key_value(first), None)
            }
            (Bound::Included(first), Bound::Excluded([before_end @ .., 0])) if first == before_end => {
                (self.rows.get_key_value(first), None)
            }
            _ => (None, Some(self.rows.range::<_, [u8]>(bounds))),
        };
        single.into_iter().chain(range.into_iter().flatten())
    }

    /// The keys whose rows differ from those in `before`, each with its old and new row. The cost is
    /// proportional to the number of differences.
    pub fn differences<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a SharedKey, Option<&'a Arc<Row>>, Option<&'a Arc<Row>>)> + use<'a> {
        before.rows.diff(&self.rows).map(|item| match item {
            DiffItem::Add(key, new_row) => (key, None, Some(new_row)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old_row) => (key, Some(old_row), None),
        })
    }

    /// All rows, by key.
    pub fn rows(&self) -> &SharedRows {
        &self.rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> Write {
        (Bytes::from(key), Some(Bytes::from(value)))
    }

    fn delete(key: &'static str) -> Write {
        (Bytes::from(key), None)
    }

    fn space() -> Keyspace {
        Keyspace::new(KeyspaceTag::Meta, Revision(1), Revision(2))
    }

    #[test]
    fn a_commit_is_one_revision_with_its_changes_in_write_order() {
        let mut space = space();
        let set = space.commit(vec![put("b", "1"), put("a", "2")]).expect("changes");
        assert_eq!(set.revision, Revision(2));
        let keys: Vec<_> = set.changes.iter().map(|change| &change.key[..]).collect();
        assert_eq!(keys, [b"b", b"a"]);
        let row = space.rows.row(b"a").expect("written");
        assert_eq!(
            (row.create_revision, row.mod_revision, row.version),
            (Revision(2), Revision(2), 1)
        );

        let set = space.commit(vec![put("a", "3"), delete("b")]).expect("changes");
        assert_eq!(set.revision, Revision(3));
        assert_eq!(set.changes[0].before.as_ref().map(|row| row.version), Some(1));
        let row = space.rows.row(b"a").expect("written");
        assert_eq!(
            (row.create_revision, row.mod_revision, row.version),
            (Revision(2), Revision(3), 2)
        );
        assert!(space.value(b"b").is_none());
    }

    #[test]
    fn commit_without_changes_keeps_the_revision() {
        let mut space = space();
        assert_eq!(space.commit(vec![]), None);
        assert_eq!(space.commit(vec![delete("a")]), None);
        assert_eq!(space.revision(), Revision(1));
    }

    #[test]
    fn recreated_row_restarts_at_version_one() {
        let mut space = space();
        space.commit(vec![put("a", "1")]);
        space.commit(vec![delete("a")]);
        space.commit(vec![put("a", "1")]);
        let row = space.rows.row(b"a").expect("written");
        assert_eq!((row.create_revision, row.version), (Revision(4), 1));
    }

    #[test]
    fn scan_returns_only_keys_with_the_prefix_after_the_given_key() {
        let mut space = space();
        space.commit(
            ["a", "ba", "bb", "bc", "c"]
                .into_iter()
                .map(|key| put(key, "v"))
                .collect(),
        );
        let keys = |prefix: &str, after: Option<&str>| {
            let rows = space.scan(prefix.into(), after.map(str::as_bytes));
            rows.map(|(key, _)| String::from_utf8_lossy(&key).into_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(keys("b", None), ["ba", "bb", "bc"]);
        assert_eq!(keys("b", Some("bb")), ["bc"]);
        assert_eq!(keys("b", Some("bbb")), ["bc"]);
        assert_eq!(keys("b", Some("a")), ["ba", "bb", "bc"]);
        assert_eq!(keys("b", Some("z")), [""; 0]);
        assert_eq!(keys("", None).len(), 5);
        let owned: Vec<_> = space.cursor(b"b".to_vec()).map(|(key, _)| key).collect();
        assert_eq!(owned, ["ba", "bb", "bc"]);
    }

    #[test]
    fn digest_and_size_are_updated_by_every_change() {
        let mut space = space();
        let empty = space.digest();
        for writes in [
            vec![put("a", "1"), put("b", "2")],
            vec![put("a", "longer")],
            vec![delete("b"), delete("a")],
        ] {
            space.commit(writes);
            assert_eq!(space.digest(), space.recomputed_digest());
        }
        assert_eq!((space.digest(), space.bytes()), (empty, 0));
    }
}

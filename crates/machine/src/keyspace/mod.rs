//! An ordered, revisioned, persistent map from keys to rows, with the history of its latest changes.
//!
//! A commit creates one revision, with its changes in write order, unless it changes nothing. Cloning is
//! O(1), and so is the digest update for each changed row.
//!
//! Keys and values are opaque bytes here; [`crate::table`] gives them types. The etcd store ([`crate::user`])
//! uses separate keyspaces, each with its own revision and history. They store their rows differently from
//! the metadata ([`shelf`]).

mod cursor;
mod history;
mod packed;
mod shelf;
mod stored;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::ordmap::DiffItem;
use quorate_types::Revision;

pub(crate) use history::History;
pub use history::{Compacted, HistoryIter};
pub(crate) use packed::Packed;
pub(crate) use shelf::{Put, RowRef, RowStorage, ScannedKey, SharedRows};

use crate::digest;
use cursor::Cursor;

/// Identifies a keyspace. The number is part of digests and snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeyspaceTag {
    /// The typed rows that the domains write.
    Meta = 1,
    /// etcd's keys.
    Kv = 2,
    /// etcd's leases.
    Leases = 3,
    /// etcd's users and roles.
    Auth = 4,
}

impl KeyspaceTag {
    pub(crate) fn number(self) -> u32 {
        self as u32
    }
}

/// The value of a key, with its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The value.
    pub value: Bytes,
    /// The revision that created the row.
    pub create_revision: Revision,
    /// The revision of the last change.
    pub mod_revision: Revision,
    /// The number of writes since the row was created, starting at 1.
    pub version: u64,
    /// The attached lease; 0 means none. Only etcd keys have leases.
    pub lease: i64,
}

/// The change of one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The previous row; `None` if the row was created.
    pub before: Option<Arc<Row>>,
    /// The new row; `None` if the row was deleted.
    pub after: Option<Arc<Row>>,
}

impl Change {
    /// The size of the key and both values, in bytes.
    fn bytes(&self) -> usize {
        let value = |row: &Option<Arc<Row>>| row.as_ref().map_or(0, |row| row.value.len());
        self.key.len() + value(&self.before) + value(&self.after)
    }
}

/// All changes of one accepted command, in write order. One command is one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeSet {
    /// The revision that the changes created.
    pub revision: Revision,
    /// The changes. There is at least one.
    pub changes: Vec<Change>,
}

impl ChangeSet {
    /// The size of the keys and values in the changes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.changes.iter().map(Change::bytes).sum()
    }
}

/// A write of a transaction: a value, or `None` to delete.
pub(crate) type Write = (Bytes, Option<Bytes>);

/// The value and lease to write to a key.
#[derive(Debug, Clone)]
pub(crate) struct RowWrite {
    pub(crate) value: Bytes,
    pub(crate) lease: i64,
}

/// The rows, revision, history and digest of one keyspace.
#[derive(Debug, Clone)]
pub(crate) struct Keyspace<S = Packed> {
    tag: KeyspaceTag,
    revision: Revision,
    rows: S,
    history: History,
    /// Wrapping sum of the digests of all rows.
    digest: u128,
    /// Bytes of all keys and values.
    bytes: u64,
}

impl<S: RowStorage> Keyspace<S> {
    /// An empty keyspace at `revision`, which can be watched from `floor` on.
    pub(crate) fn new(tag: KeyspaceTag, revision: Revision, floor: Revision) -> Self {
        Self {
            tag,
            revision,
            rows: S::default(),
            history: History::new(floor),
            digest: 0,
            bytes: 0,
        }
    }

    /// Restores from a snapshot.
    pub(crate) fn from_parts(tag: KeyspaceTag, revision: Revision, rows: S, history: History) -> Self {
        let (mut digest, mut bytes) = (0u128, 0);
        rows.each(|key, row| {
            digest = digest.wrapping_add(digest::row(tag, key, row));
            bytes += row_bytes(key, row);
        });
        Self {
            tag,
            revision,
            rows,
            history,
            digest,
            bytes,
        }
    }

    pub(crate) fn tag(&self) -> KeyspaceTag {
        self.tag
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn clear_history(&mut self) {
        self.history = History::new(self.revision.next());
    }

    pub(crate) fn digest(&self) -> u128 {
        self.digest
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The rows whose keys start with `prefix`. The iterator owns a clone of the rows, and can move between
    /// threads.
    pub(crate) fn cursor(&self, prefix: Vec<u8>) -> Cursor<S> {
        Cursor::new(self.rows.clone(), prefix)
    }

    /// Iterates over a clone of all rows; see [`RowStorage::drain`].
    pub(crate) fn drain(&self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<S> {
        self.rows.clone().drain()
    }

    /// Applies the writes as one revision. Returns `None` if nothing changed. Deleting a missing key is not a
    /// change, but a put always is, even of the same value.
    pub(crate) fn commit(&mut self, writes: Vec<Write>) -> Option<Arc<ChangeSet>> {
        let write = |(key, value): Write| self.write(key, value.map(|value| RowWrite { value, lease: 0 }));
        let changes = writes.into_iter().filter_map(write).collect();
        let set = self.close(changes)?;
        self.history.trim();
        Some(set)
    }

    /// Applies one write of the next revision. Returns `None` if it changes nothing. The caller must pass all
    /// changes to [`Keyspace::close`], or drop the keyspace.
    pub(crate) fn write(&mut self, key: Bytes, written: Option<RowWrite>) -> Option<Change> {
        let revision = self.revision.next();
        let (key, before, after) = match written {
            Some(written) => {
                let row = |before: Option<&Row>| Row::written(written, before, revision);
                let Put { key, before, after } = self.rows.put(key, row);
                (key, before, Some(after))
            }
            None => {
                let before = self.rows.take(&key)?;
                (key, Some(before), None)
            }
        };
        if let Some(row) = before.as_deref().map(RowRef::new) {
            self.digest = self.digest.wrapping_sub(digest::row(self.tag, &key, row));
            self.bytes -= row_bytes(&key, row);
        }
        if let Some(row) = after.as_deref().map(RowRef::new) {
            self.digest = self.digest.wrapping_add(digest::row(self.tag, &key, row));
            self.bytes += row_bytes(&key, row);
        }
        Some(Change { key, before, after })
    }

    /// Completes the next revision. If there are no changes, keeps the current revision and returns `None`.
    pub(crate) fn close(&mut self, changes: Vec<Change>) -> Option<Arc<ChangeSet>> {
        if changes.is_empty() {
            return None;
        }
        self.revision = self.revision.next();
        let set = Arc::new(ChangeSet {
            revision: self.revision,
            changes,
        });
        self.history.push(Arc::clone(&set));
        Some(set)
    }

    /// Drops the changes below `floor`.
    pub(crate) fn discard_history_before(&mut self, floor: Revision) {
        self.history.discard_before(floor);
    }

    /// Raises the floor of the history, and leaves the sets below it in memory. `changes` and `bytes` are the
    /// totals of the sets passed.
    pub(crate) fn raise_floor(&mut self, floor: Revision, changes: usize, bytes: usize) {
        self.history.raise_floor(floor, changes, bytes);
    }

    /// Removes a set that lies below the floor.
    pub(crate) fn remove_compacted(&mut self, revision: Revision) {
        self.history.remove_compacted(revision);
    }

    pub(crate) fn recomputed_digest(&self) -> u128 {
        let mut sum = 0u128;
        self.rows
            .each(|key, row| sum = sum.wrapping_add(digest::row(self.tag, key, row)));
        sum
    }
}

fn row_bytes(key: &[u8], row: RowRef<'_>) -> u64 {
    (key.len() + row.value.len()) as u64
}

/// Reads of packed rows.
impl Keyspace {
    pub(crate) fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.rows.value(key)
    }

    /// Copies a row out of its page.
    pub(crate) fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        self.rows.row(key)
    }

    /// The keys that start with `prefix` and are greater than `after`, in ascending order, with their values.
    pub(crate) fn scan<'a>(
        &'a self,
        prefix: Vec<u8>,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (ScannedKey, &'a [u8])> + use<'a> {
        let from = match after {
            Some(after) if after >= prefix.as_slice() => Bound::Excluded(after),
            _ => Bound::Included(prefix.as_slice()),
        };
        self.rows
            .values(from)
            .take_while(move |(key, _)| key.starts_with(&prefix))
    }
}

/// Reads of shared rows.
impl Keyspace<SharedRows> {
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    /// The rows between two keys, in key order.
    pub(crate) fn between<'a>(
        &'a self,
        bounds: (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)> + use<'a> {
        // Most reads are of one key. A range would seek both of its ends, and allocate for each.
        let (one, many) = match bounds {
            (Bound::Included(first), Bound::Included(last)) if first == last => {
                (self.rows.get_key_value(first), None)
            }
            _ => (None, Some(self.rows.range::<_, [u8]>(bounds))),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    /// The keys whose rows differ from those in `before`, each with its old and new row. The cost is
    /// proportional to the number of differences.
    pub(crate) fn differences<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Arc<Row>>, Option<&'a Arc<Row>>)> + use<'a> {
        before.rows.diff(&self.rows).map(|item| match item {
            DiffItem::Add(key, new_row) => (key, None, Some(new_row)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old_row) => (key, Some(old_row), None),
        })
    }

    pub(crate) fn rows(&self) -> &SharedRows {
        &self.rows
    }
}

impl Row {
    fn written(written: RowWrite, before: Option<&Self>, revision: Revision) -> Self {
        Self {
            value: written.value,
            lease: written.lease,
            create_revision: before.map_or(revision, |row| row.create_revision),
            mod_revision: revision,
            version: before.map_or(1, |row| row.version + 1),
        }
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
    fn a_scan_keeps_to_its_prefix_and_starts_after_its_key() {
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
    fn the_digest_and_the_bytes_follow_every_change() {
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

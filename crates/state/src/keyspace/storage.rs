//! The two ways in which a keyspace stores rows: shared (below), for rows that are often returned to clients,
//! and packed (in another module), for rows that are numerous. Both implement [`RowStorage`].
//!
//! [`super::Keyspace`] adds revisions and history.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use smallvec::SmallVec;

use super::key::SharedKey;
use super::row::{Row, RowRef};

/// An ordered map from keys to rows. Cloning is O(1).
pub trait RowStorage: Clone + Default {
    /// The row of a key.
    fn row(&self, key: &[u8]) -> Option<Arc<Row>>;

    /// Stores the row that the closure `row` builds from the key's current row.
    fn put(&mut self, key: &[u8], row: impl FnOnce(Option<&Row>) -> Row) -> Put;

    /// Adds the row of a key that is not stored yet.
    fn insert_new(&mut self, key: &[u8], row: Row) {
        self.put(key, |_| row);
    }

    /// The stored copy of a key, for a caller that wants to share it. `None` if the storage packs its rows.
    fn stored_key(&self, _key: &[u8]) -> Option<&SharedKey> {
        None
    }

    /// The keys and rows that a caller can share, in key order: none if the storage packs its rows.
    fn iter_shared(&self) -> impl Iterator<Item = (&SharedKey, &Arc<Row>)> {
        std::iter::empty()
    }

    /// Removes a row, and returns it with its key.
    fn take(&mut self, key: &[u8]) -> Option<(SharedKey, Arc<Row>)>;

    /// The number of rows.
    fn row_count(&self) -> usize;

    /// Whether every stored key is less than `key`.
    fn all_keys_are_below(&self, key: &[u8]) -> bool;

    /// Visits all keys and rows in key order.
    fn for_each_row(&self, visit: impl FnMut(&[u8], RowRef<'_>));

    /// The rows from `from` on, in key order, as owned values.
    fn iter_owned(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (Bytes, Arc<Row>)>;

    /// All rows in key order. Each is released once it has been returned, so an iterator over an old state
    /// keeps only its unread rows in memory.
    fn drain(self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<Self>;
}

/// The result of a put.
pub struct Put {
    /// The stored key. If keys are stored in one piece, all versions of the row share this buffer.
    pub key: SharedKey,
    /// The previous row.
    pub before: Option<Arc<Row>>,
    /// The new row.
    pub after: Arc<Row>,
}

/// A copy of a key that a scan returns. The keys of the largest tables fit inline, without an allocation.
pub type ScannedKey = SmallVec<u8, 36>;

#[inline]
pub(crate) fn without_prefix(key: ScannedKey, bytes: usize) -> ScannedKey {
    if bytes == 0 {
        key
    } else {
        ScannedKey::from(&key[bytes..])
    }
}

/// Each row has its own allocation, which readers share.
pub type SharedRows = OrdMap<SharedKey, Arc<Row>>;

impl RowStorage for SharedRows {
    fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        self.get(key).cloned()
    }

    fn put(&mut self, key: &[u8], row: impl FnOnce(Option<&Row>) -> Row) -> Put {
        if let Some((stored, current)) = self.get_key_value_mut(key) {
            let after = Arc::new(row(Some(current)));
            let before = Some(std::mem::replace(current, Arc::clone(&after)));
            return Put {
                key: stored.clone(),
                before,
                after,
            };
        }
        let (key, after) = (SharedKey::from(key), Arc::new(row(None)));
        let before = self.insert(key.clone(), Arc::clone(&after));
        Put { key, before, after }
    }

    fn insert_new(&mut self, key: &[u8], row: Row) {
        self.insert(key.into(), Arc::new(row));
    }

    fn stored_key(&self, key: &[u8]) -> Option<&SharedKey> {
        self.get_key_value(key).map(|(stored, _)| stored)
    }

    fn iter_shared(&self) -> impl Iterator<Item = (&SharedKey, &Arc<Row>)> {
        self.iter()
    }

    fn take(&mut self, key: &[u8]) -> Option<(SharedKey, Arc<Row>)> {
        self.remove_with_key(key)
    }

    fn row_count(&self) -> usize {
        self.len()
    }

    fn all_keys_are_below(&self, key: &[u8]) -> bool {
        self.get_max().is_none_or(|(last, _)| &last[..] < key)
    }

    fn for_each_row(&self, mut visit: impl FnMut(&[u8], RowRef<'_>)) {
        self.iter().for_each(|(key, row)| visit(key, RowRef::new(row)));
    }

    fn iter_owned(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (Bytes, Arc<Row>)> {
        let rows = self.range::<_, [u8]>((from, Bound::Unbounded));
        rows.map(|(key, row)| (key.to_bytes(), Arc::clone(row)))
    }

    fn drain(self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<> {
        self.into_iter().map(|(key, row)| (key.to_bytes(), row))
    }
}

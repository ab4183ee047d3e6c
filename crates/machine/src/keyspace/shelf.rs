//! How a keyspace keeps its rows: whole, for those that are handed out all the time, or packed, for those that are many.
//!
//! Promises: both give back what was put, and reading copies no value. Left out on purpose: revisions and history; see
//! [`super::Keyspace`].

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_types::Revision;
use smallvec::SmallVec;

use super::Row;

/// Rows by key; a clone costs the same whatever the size.
pub(crate) trait Shelf: Clone + Default {
    /// The row under a key.
    fn row(&self, key: &[u8]) -> Option<Arc<Row>>;

    /// Puts a row, which is made from what stands there, under a key.
    fn put(&mut self, key: Bytes, row: impl FnOnce(Option<&Row>) -> Row) -> Put;

    /// The memory of a key that is here in one piece, for whoever would share it.
    fn kept_key(&self, _key: &[u8]) -> Option<&Bytes> {
        None
    }

    /// Takes a row away, and gives it.
    fn take(&mut self, key: &[u8]) -> Option<Arc<Row>>;

    fn len(&self) -> usize;

    /// Whether every key stands before this one.
    fn ends_before(&self, key: &[u8]) -> bool;

    /// Shows all keys and rows, ascending.
    fn each(&self, see: impl FnMut(&[u8], RowRef<'_>));

    /// Rows from a key on, ascending, for those that own what they read.
    fn owned(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (Bytes, Arc<Row>)>;

    /// All rows, ascending, and none is kept once it was given: while a state is read that has changed since, only what is not read
    /// yet takes memory of its own.
    fn drain(self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<Self>;
}

/// What a put came to.
pub(crate) struct Put {
    /// As it is kept, if it is kept in one piece. The same memory for all rows that stood under it.
    pub(crate) key: Bytes,
    /// What stood there.
    pub(crate) before: Option<Arc<Row>>,
    /// What stands there now.
    pub(crate) after: Arc<Row>,
}

/// A key that was read; it may not stand in one piece where it is kept. Those of the largest tables fit without memory of their own.
pub(crate) type ScannedKey = SmallVec<[u8; 36]>;

/// A row where it is kept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowRef<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) create_revision: Revision,
    pub(crate) mod_revision: Revision,
    pub(crate) version: u64,
    pub(crate) lease: i64,
}

impl<'a> RowRef<'a> {
    pub(crate) fn new(row: &'a Row) -> Self {
        Self {
            value: &row.value,
            create_revision: row.create_revision,
            mod_revision: row.mod_revision,
            version: row.version,
            lease: row.lease,
        }
    }

    /// The row with `value`, which is its own in memory that can be kept.
    pub(super) fn owned(&self, value: Bytes) -> Row {
        Row {
            value,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            lease: self.lease,
        }
    }
}

/// Whole rows: whoever reads one shares it.
pub(crate) type Whole = OrdMap<Bytes, Arc<Row>>;

impl Shelf for Whole {
    fn row(&self, key: &[u8]) -> Option<Arc<Row>> {
        self.get(key).cloned()
    }

    fn put(&mut self, key: Bytes, row: impl FnOnce(Option<&Row>) -> Row) -> Put {
        if let Some((kept, stands)) = self.get_key_value_mut(&key) {
            let after = Arc::new(row(Some(stands)));
            let before = Some(std::mem::replace(stands, Arc::clone(&after)));
            return Put {
                key: kept.clone(),
                before,
                after,
            };
        }
        let after = Arc::new(row(None));
        let before = self.insert(key.clone(), Arc::clone(&after));
        Put { key, before, after }
    }

    fn kept_key(&self, key: &[u8]) -> Option<&Bytes> {
        self.get_key_value(key).map(|(kept, _)| kept)
    }

    fn take(&mut self, key: &[u8]) -> Option<Arc<Row>> {
        self.remove(key)
    }

    fn len(&self) -> usize {
        self.len()
    }

    fn ends_before(&self, key: &[u8]) -> bool {
        self.get_max().is_none_or(|(last, _)| &last[..] < key)
    }

    fn each(&self, mut see: impl FnMut(&[u8], RowRef<'_>)) {
        self.iter().for_each(|(key, row)| see(key, RowRef::new(row)));
    }

    fn owned(&self, from: Bound<&[u8]>) -> impl Iterator<Item = (Bytes, Arc<Row>)> {
        let rows = self.range::<_, [u8]>((from, Bound::Unbounded));
        rows.map(|(key, row)| (key.clone(), Arc::clone(row)))
    }

    fn drain(self) -> impl Iterator<Item = (Bytes, Arc<Row>)> + Send + use<> {
        self.into_iter()
    }
}

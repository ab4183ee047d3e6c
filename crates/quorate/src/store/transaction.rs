//! [`Transaction`], through which the closure of `transact` reads and writes.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use quorate_coordinator::{PoolChange, PoolCommand};
use quorate_state::Row;

use super::data_version::DATA_VERSION;
use super::error::StoreError;
use super::pending::{KeyRange, PendingState, Writes, key_after, uncommitted_row, with_writes};
use super::table::Table;
use crate::health::problem::Problem;

/// The reads and writes of one run of a closure; see [`LeaderGuard::transact`](crate::LeaderGuard::transact).
///
/// Reads come from memory, see one consistent state, and include this transaction's own writes. A write that is
/// invalid or too large fails the whole transaction when the closure returns.
pub struct Transaction<'a> {
    pub(super) before: &'a PendingState,
    pub(super) reads: RefCell<Vec<KeyRange>>,
    pub(super) changes: Changes,
    ids: Range<u64>,
    ids_requested: Cell<u64>,
}

#[derive(Default)]
pub(super) struct Changes {
    pub(super) writes: Writes,
    pub(super) items: Vec<PoolCommand>,
    /// A call's stored response. It is apart from `writes`, because the quota treats it differently.
    pub(super) response: Option<(Vec<u8>, Option<Arc<Row>>)>,
    dropped_fields: Vec<Problem>,
    pub(super) error: Option<StoreError>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(before: &'a PendingState, ids: Range<u64>) -> Self {
        Self {
            before,
            reads: RefCell::default(),
            changes: Changes::default(),
            ids,
            ids_requested: Cell::new(0),
        }
    }

    /// The cluster's data version. Write a new field or variant only once it has been
    /// [raised](crate::KeyStore::raise_data_version).
    pub fn data_version(&self) -> Result<u32, StoreError> {
        Ok(self.get(DATA_VERSION, "")?.unwrap_or(0))
    }

    /// Returns the value of the row with this key.
    pub fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<T>, StoreError> {
        let row = self.get_raw(table.stored_key(key).as_bytes());
        row.map(|row| Ok(table.decode(key.as_bytes(), &row)?.value))
            .transpose()
    }

    /// Reads an etcd key. The commit checks only its presence and its value, so use no other field of the row.
    pub(crate) fn get_raw(&self, key: &[u8]) -> Option<Arc<Row>> {
        if let Some(written) = self.changes.writes.get(key) {
            return written.clone();
        }
        let keys = KeyRange::of(key);
        let row = self.before.rows(&keys).next().map(|(_, row)| Arc::clone(row));
        self.reads.borrow_mut().push(keys);
        row
    }

    /// Returns the keys and values of the rows in `keys`, in key order: for example `..`, or `"a".."b"`.
    ///
    /// Limit it with `take`, `next` or `find`. The transaction depends only on the part that it has iterated over.
    pub fn range<'k, T, R: RangeBounds<&'k str>>(
        &self,
        table: Table<T>,
        keys: R,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'_, 'a, T, R> {
        let stored = |key: &str| table.stored_key(key).into_bytes();
        let start = match keys.start_bound() {
            Included(key) => stored(key),
            Excluded(key) => key_after(&stored(key)),
            Unbounded => stored(""),
        };
        let end = match keys.end_bound() {
            Included(key) => key_after(&stored(key)),
            Excluded(key) => stored(key),
            Unbounded => prefix_end(&stored("")),
        };
        let end = end.max(start.clone());
        self.scan(table, KeyRange { start, end })
    }

    /// Like [`Self::range`], for the keys that start with `prefix`.
    pub fn prefix<T>(
        &self,
        table: Table<T>,
        prefix: &str,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'_, 'a, T> {
        let start = table.stored_key(prefix).into_bytes();
        let end = prefix_end(&start);
        self.scan(table, KeyRange { start, end })
    }

    fn scan<T>(
        &self,
        table: Table<T>,
        mut rest: KeyRange,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'_, 'a, T> {
        let read = self.reads.borrow().len();
        self.reads.borrow_mut().push(KeyRange {
            start: rest.start.clone(),
            end: rest.start.clone(),
        });
        std::iter::from_fn(move || {
            let (key, row) = self.next_row(read, &mut rest)?;
            Some(
                table
                    .decode(table.key_in(&key)?, &row)
                    .map(|row| (row.key, row.value)),
            )
        })
    }

    /// Takes the first row of `rest`, and extends the recorded read with the index `read` over it.
    fn next_row(&self, read: usize, rest: &mut KeyRange) -> Option<(Vec<u8>, Arc<Row>)> {
        let next = with_writes(self.before.rows(rest), &self.changes.writes, rest).next();
        let next = next.map(|(key, row)| (key.to_vec(), Arc::clone(row)));
        rest.start = next
            .as_ref()
            .map_or_else(|| rest.end.clone(), |(key, _)| key_after(key));
        quorate_types::planted_bug!(RangeNotChecked => {
            self.reads.borrow_mut().extend(next.as_ref().map(|(key, _)| KeyRange::of(key)));
            return next;
        });
        self.reads.borrow_mut()[read].end.clone_from(&rest.start);
        next
    }

    /// Creates or replaces a row.
    pub fn put<T>(&mut self, table: Table<T>, key: &str, value: &T) {
        let stored_key = table.stored_key(key);
        if let Some((_, old)) = self.before.rows(&KeyRange::of(stored_key.as_bytes())).next() {
            self.changes
                .dropped_fields
                .extend(table.field_check().dropped_from(&stored_key, old));
        }
        match table.encode(key, value) {
            Ok(value) => drop(
                self.changes
                    .writes
                    .insert(table.stored_key(key).into(), Some(uncommitted_row(value))),
            ),
            Err(error) => self.changes.error = Some(error),
        }
    }

    /// Creates a row, or fails with [`StoreError::Exists`].
    pub fn insert<T>(&mut self, table: Table<T>, key: &str, value: &T) -> Result<(), StoreError> {
        let stored_key = table.stored_key(key);
        if self.get_raw(stored_key.as_bytes()).is_some() {
            return Err(StoreError::Exists { key: stored_key });
        }
        self.put(table, key, value);
        Ok(())
    }

    /// Deletes a row, if it exists.
    pub fn delete<T>(&mut self, table: Table<T>, key: &str) {
        self.changes.writes.insert(table.stored_key(key).into(), None);
    }

    /// Creates or changes an item of a pool. The same content changes nothing.
    ///
    /// Below feature level 13, a transaction that changes a pool fails with [`StoreError::Unavailable`].
    pub fn put_item(&mut self, pool: &str, key: &str, payload: &[u8], weight: u64) {
        let (key, payload) = (key.to_owned(), Bytes::copy_from_slice(payload));
        self.changes
            .items
            .push(PoolChange::Put { key, payload, weight }.in_pool(pool));
    }

    /// Deletes an item of a pool, if it exists. Like [`Self::put_item`], it needs feature level 13.
    pub fn delete_item(&mut self, pool: &str, key: &str) {
        self.changes
            .items
            .push(PoolChange::Delete(key.to_owned()).in_pool(pool));
    }

    /// Returns an id that is unique in the cluster, and higher than the ids of all transactions that have finished.
    ///
    /// Pass its error on with `?`. The leader then reserves more ids, and runs the closure again.
    pub fn id(&self) -> Result<u64, StoreError> {
        let id = self.ids.start + self.ids_requested.replace(self.ids_requested.get() + 1);
        let used_up = || StoreError::Unavailable("the reserved ids are used up".to_owned());
        self.ids.contains(&id).then_some(id).ok_or_else(used_up)
    }

    /// Includes the calls of [`Self::id`] that failed.
    pub(crate) fn ids_requested(&self) -> u64 {
        self.ids_requested.get()
    }

    pub(crate) fn put_response(&mut self, stored_key: String, value: Vec<u8>) {
        self.changes.response = Some((stored_key.into(), Some(uncommitted_row(value))));
    }

    pub(crate) fn take_dropped_fields(&mut self) -> Vec<Problem> {
        std::mem::take(&mut self.changes.dropped_fields)
    }

    pub(crate) fn discard_changes(&mut self) {
        self.changes = Changes::default();
    }
}

/// UTF-8 never contains this byte.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[0xff]].concat()
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}

//! [`Transaction`], through which the closure of `transact` reads and writes.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{Range, RangeBounds};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use quorate_client::Target;
use quorate_coordinator::{PoolChange, PoolCommand, check_item_target, check_item_value, check_pool_item};
use quorate_coordinator_api::in_process::stored_target;
use quorate_machine::OwnerCheck;
use quorate_state::Row;

use super::data_version::DATA_VERSION;
use super::error::StoreError;
use super::pending::{KeyRange, PendingState, Writes, key_after, uncommitted_row, with_writes};
use super::read_set::ReadSet;
use super::replaced::ReplacedRows;
use super::table::Table;
use super::txn::OPERATIONS_MAX;
use crate::health::closures::ClosureRun;

/// The reads and writes of one run of a closure; see [`LeaderGuard::transact`](crate::LeaderGuard::transact).
///
/// Reads come from memory, see one consistent state, and include this transaction's own writes. A write that is
/// invalid or too large fails the whole transaction when the closure returns.
///
/// Reads fail once the closure has exceeded its [budget](crate::Builder::transaction_budget), or 10,000 reads and
/// writes. The transaction then fails too, even if the closure ignores the error.
pub struct Transaction<'a> {
    pub(super) before: &'a PendingState,
    pub(super) reads: RefCell<ReadSet>,
    pub(super) changes: Changes,
    ids: Range<u64>,
    ids_requested: Cell<u64>,
    /// A transaction is `UnwindSafe`, and reads only fields of the run that never change.
    run: Option<AssertUnwindSafe<&'a ClosureRun>>,
}

#[derive(Default)]
pub(super) struct Changes {
    pub(super) writes: Writes,
    pub(super) items: Vec<PoolCommand>,
    pub(super) owners: Vec<OwnerCheck>,
    /// A call's stored response. It is apart from `writes`, because the quota treats it differently.
    pub(super) response: Option<(Vec<u8>, Option<Arc<Row>>)>,
    replaced: ReplacedRows,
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
            run: None,
        }
    }

    /// Applies the budget of `run`.
    pub(crate) fn within(mut self, run: &'a ClosureRun) -> Self {
        self.run = Some(AssertUnwindSafe(run));
        self
    }

    pub(crate) fn check_budget(&self) -> Result<(), StoreError> {
        if let Some(run) = &self.run
            && let Some(budget) = run.exceeded_budget()
        {
            let method = run.origin.method.clone();
            return Err(StoreError::OverBudget { method, budget });
        }
        Ok(())
    }

    /// Once this is true, no read or write is recorded. So it stays true, and an endless loop takes no more memory.
    fn is_too_large(&self) -> bool {
        let Changes {
            writes,
            items,
            owners,
            response,
            ..
        } = &self.changes;
        self.reads.borrow().len()
            + writes.len()
            + items.len()
            + owners.len()
            + usize::from(response.is_some())
            > OPERATIONS_MAX
    }

    pub(super) fn check_size(&self) -> Result<(), StoreError> {
        if self.is_too_large() {
            return Err(StoreError::Invalid(format!(
                "the transaction has too many reads and writes; at most {OPERATIONS_MAX} are allowed, and a range counts as one"
            )));
        }
        Ok(())
    }

    fn check_limits(&self) -> Result<(), StoreError> {
        self.check_budget()?;
        self.check_size()
    }

    /// The cluster's data version. Write a new field or variant only once it has been
    /// [raised](crate::KeyStore::raise_data_version).
    pub fn data_version(&self) -> Result<u32, StoreError> {
        Ok(self.get(DATA_VERSION, "")?.unwrap_or(0))
    }

    /// Returns the value of the row with this key.
    pub fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<T>, StoreError> {
        self.check_limits()?;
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
        self.reads.borrow_mut().add(&keys.start, &keys.end);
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
        let mut has_failed = false;
        std::iter::from_fn(move || {
            // The iterator ends after this error, because `count` or `flatten` would otherwise never return.
            if has_failed {
                return None;
            }
            if let Err(error) = self.check_limits() {
                has_failed = true;
                return Some(Err(error));
            }
            let (key, row) = self.next_row(&mut rest)?;
            Some(
                table
                    .decode(table.key_in(&key)?, &row)
                    .map(|row| (row.key, row.value)),
            )
        })
    }

    /// Takes the first row of `rest`, and records the read up to that row.
    fn next_row(&self, rest: &mut KeyRange) -> Option<(Vec<u8>, Arc<Row>)> {
        let next = with_writes(self.before.rows(rest), &self.changes.writes, rest).next();
        let next = next.map(|(key, row)| (key.to_vec(), Arc::clone(row)));
        let read_end = next
            .as_ref()
            .map_or_else(|| rest.end.clone(), |(key, _)| key_after(key));
        let read_start = std::mem::replace(&mut rest.start, read_end);
        quorate_types::planted_bug!(RangeNotChecked => {
            if let Some((key, _)) = &next {
                self.reads.borrow_mut().add(key, &rest.start);
            }
            return next;
        });
        self.reads.borrow_mut().add(&read_start, &rest.start);
        next
    }

    /// Creates or replaces a row.
    ///
    /// The transaction fails if the old row cannot be decoded, or has a [field that the type lacks](Table::removed_fields).
    pub fn put<T>(&mut self, table: Table<T>, key: &str, value: &T) {
        if self.is_too_large() {
            return;
        }
        let (stored_key, changes) = (table.stored_key(key), &mut self.changes);
        let is_first_write = !changes.writes.contains_key(stored_key.as_bytes());
        let checked = changes
            .replaced
            .check_put(self.before, table, &stored_key, is_first_write);
        match checked.and_then(|()| table.encode(key, value)) {
            Ok(value) => drop(
                changes
                    .writes
                    .insert(stored_key.into(), Some(uncommitted_row(value))),
            ),
            Err(error) => changes.error = Some(error),
        }
    }

    /// Creates a row, or fails with [`StoreError::Exists`].
    pub fn insert<T>(&mut self, table: Table<T>, key: &str, value: &T) -> Result<(), StoreError> {
        self.check_limits()?;
        let stored_key = table.stored_key(key);
        if self.get_raw(stored_key.as_bytes()).is_some() {
            return Err(StoreError::Exists { key: stored_key });
        }
        self.put(table, key, value);
        Ok(())
    }

    /// Deletes a row, if it exists.
    ///
    /// A transaction that also puts a row of this type may be moving the row. It fails if the deleted row has a
    /// [field that the type lacks](Table::removed_fields).
    pub fn delete<T>(&mut self, table: Table<T>, key: &str) {
        if self.is_too_large() {
            return;
        }
        let (stored_key, changes) = (table.stored_key(key), &mut self.changes);
        if !changes.writes.contains_key(stored_key.as_bytes())
            && let Err(error) = changes.replaced.check_delete(self.before, table, &stored_key)
        {
            changes.error = Some(error);
        }
        changes.writes.insert(stored_key.into(), None);
    }

    /// Creates or changes an item of a pool. The same content changes nothing.
    ///
    /// Below feature level 13, a transaction that changes a pool fails with [`StoreError::Unavailable`].
    pub fn put_item(&mut self, pool: &str, key: &str, payload: &[u8], weight: u64) {
        if let Err(why) = check_pool_item(key, payload, weight) {
            self.changes.error = Some(StoreError::invalid_item(pool, key, why));
            return;
        }
        let (key, payload) = (key.to_owned(), Bytes::copy_from_slice(payload));
        self.change_pool(PoolChange::Put { key, payload, weight }.in_pool(pool));
    }

    /// Deletes an item of a pool, if it exists. Like [`Self::put_item`], it needs feature level 13.
    ///
    /// The item is still listed, as deleted and stopping, until its handler has ended or its worker's session is over.
    /// If it is put again meanwhile, its new owner starts only after that.
    pub fn delete_item(&mut self, pool: &str, key: &str) {
        if let Err(why) = check_pool_item(key, &[], 0) {
            self.changes.error = Some(StoreError::invalid_item(pool, key, why));
            return;
        }
        self.change_pool(PoolChange::Delete(key.to_owned()).in_pool(pool));
    }

    /// Sets the value of an item, if that exists. Its owner is told, and so is every later owner. Nothing restarts.
    ///
    /// A value has at most 1,024 bytes, and is empty at first. It outlasts a new payload, but not the item's deletion.
    /// Below feature level 15, the transaction fails with [`StoreError::Unavailable`].
    pub fn set_item_value(&mut self, pool: &str, key: &str, value: &[u8]) {
        if let Err(why) = check_item_value(key, value) {
            self.changes.error = Some(StoreError::invalid_item(pool, key, why));
            return;
        }
        let (key, value) = (key.to_owned(), Bytes::copy_from_slice(value));
        self.change_pool(PoolChange::SetValue { key, value }.in_pool(pool));
    }

    /// Sets where an item must run, if that item exists. Put a new item first, in the same transaction.
    ///
    /// With [`Target::Worker`], the item starts only on that worker. If it runs elsewhere, it moves as soon as that
    /// worker is present, and is prepared there first if the worker can do so. [`Target::Wait`] stops it. Puts keep
    /// the target, and a deletion ends it. Below feature level 16, the transaction fails with [`StoreError::Unavailable`].
    pub fn set_item_target(&mut self, pool: &str, key: &str, target: Target<'_>) {
        let target = stored_target(target);
        if let Err(why) = check_item_target(key, target.as_ref()) {
            self.changes.error = Some(StoreError::invalid_item(pool, key, why));
            return;
        }
        let key = key.to_owned();
        self.change_pool(PoolChange::SetTarget { key, target }.in_pool(pool));
    }

    /// Commits the transaction only if the owner of an item has this token. Otherwise nothing is written, and the
    /// transaction fails with [`StoreError::NotOwner`], which a caller sees as `FAILED_PRECONDITION`.
    ///
    /// The check is part of the commit, and sees the item as it is before this transaction. An owner that is stopping
    /// for a move or a drain passes it. One whose session has ended does not, nor one that must stop because its item
    /// was deleted, has a new payload, or missed its deadline. A deleted item's token never passes again.
    ///
    /// Below feature level 15, the transaction fails with [`StoreError::Unavailable`].
    ///
    /// ```no_run
    /// const CHECKPOINTS: quorate::Table<u64> = quorate::Table::new("checkpoints");
    /// # async fn example(leader: quorate::LeaderGuard, key: &str, token: u64) -> Result<(), quorate::StoreError> {
    /// leader.transact(|tx| {
    ///     tx.require_owner("tables", key, token);
    ///     tx.put(CHECKPOINTS, key, &42);
    ///     Ok(())
    /// }).await
    /// # }
    /// ```
    pub fn require_owner(&mut self, pool: &str, key: &str, token: u64) {
        if !self.is_too_large() {
            let (pool, key) = (pool.to_owned(), key.to_owned());
            self.changes.owners.push(OwnerCheck { pool, key, token });
        }
    }

    fn change_pool(&mut self, command: PoolCommand) {
        if !self.is_too_large() {
            self.changes.items.push(command);
        }
    }

    /// Returns an id that is unique in the cluster. Transactions commit in the order of their ids, so a reader that
    /// has seen a row with one id has missed none with a lower id.
    ///
    /// Pass its error on with `?`. The leader then reserves more ids, and runs the closure again.
    pub fn id(&self) -> Result<u64, StoreError> {
        self.check_budget()?;
        let id = self.ids.start + self.ids_requested.replace(self.ids_requested.get() + 1);
        let used_up = || StoreError::Unavailable("the reserved ids are used up".to_owned());
        self.ids.contains(&id).then_some(id).ok_or_else(used_up)
    }

    /// Includes the calls of [`Self::id`] that failed.
    pub(crate) fn ids_requested(&self) -> u64 {
        self.ids_requested.get()
    }

    pub(crate) fn deletion_count(&self) -> usize {
        self.changes.writes.values().filter(|row| row.is_none()).count()
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.changes.writes.is_empty() || !self.changes.items.is_empty()
    }

    pub(crate) fn put_response(&mut self, stored_key: String, value: Vec<u8>) {
        self.changes.response = Some((stored_key.into(), Some(uncommitted_row(value))));
    }

    /// The size of the response's key and value.
    pub(crate) fn response_bytes(&self) -> usize {
        let response = self.changes.response.as_ref();
        response.map_or(0, |(key, row)| {
            key.len() + row.as_ref().map_or(0, |row| row.value.len())
        })
    }

    pub(crate) fn discard_changes(&mut self) {
        // The size may be why the closure has failed, and that error must reach the caller.
        self.changes = Changes {
            error: self.check_size().err(),
            ..Changes::default()
        };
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

//! Keeps a transaction from erasing the fields of a row that another build has written.
//!
//! A put replaces the row with its key. It may also replace a row that the transaction deletes, as when a job moves to
//! another key or table. So a deleted row counts as replaced if the transaction puts any row of its type.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use super::error::StoreError;
use super::pending::{KeyRange, PendingState};
use super::table::Table;

/// Both collections hold names of types, because a row's type need not be `'static`.
#[derive(Default)]
pub(super) struct ReplacedRows {
    put_types: BTreeSet<&'static str>,
    /// The stored key of each deleted row whose type has had no put yet, with the removed fields of its table.
    deletions: BTreeMap<&'static str, Vec<(String, &'static [&'static str])>>,
}

impl ReplacedRows {
    /// `is_first_write` is false if the transaction has already put or deleted this key.
    pub(super) fn check_put<T>(
        &mut self,
        before: &PendingState,
        table: Table<T>,
        stored_key: &str,
        is_first_write: bool,
    ) -> Result<(), StoreError> {
        self.put_types.insert(type_name::<T>());
        for (deleted, removed) in self.deletions.remove(type_name::<T>()).unwrap_or_default() {
            check_deleted(before, table.removed_fields(removed), &deleted)?;
        }
        if is_first_write {
            check(before, table, stored_key)?;
        }
        Ok(())
    }

    /// Call it only for the transaction's first write of the key.
    pub(super) fn check_delete<T>(
        &mut self,
        before: &PendingState,
        table: Table<T>,
        stored_key: &str,
    ) -> Result<(), StoreError> {
        if self.put_types.contains(type_name::<T>()) {
            return check_deleted(before, table, stored_key);
        }
        let deletions = self.deletions.entry(type_name::<T>()).or_default();
        deletions.push((stored_key.to_owned(), table.removed));
        Ok(())
    }
}

fn check<T>(before: &PendingState, table: Table<T>, stored_key: &str) -> Result<(), StoreError> {
    let keys = KeyRange::of(stored_key.as_bytes());
    let old = before.rows(&keys).next();
    old.map_or(Ok(()), |(_, old)| table.check_fields(stored_key, old))
}

/// No new row can derive from one that cannot be decoded.
fn check_deleted<T>(before: &PendingState, table: Table<T>, stored_key: &str) -> Result<(), StoreError> {
    match check(before, table, stored_key) {
        Err(StoreError::Undecodable { .. }) => Ok(()),
        result => result,
    }
}

//! [`ReadTables`], the reads that a transaction and a snapshot share.

use std::ops::RangeBounds;

use super::error::StoreError;
use super::snapshot::Snapshot;
use super::table::{Row, Table};
use super::transaction::Transaction;

mod sealed {
    /// Keeps other crates from implementing the trait, so that it can gain methods.
    pub trait Sealed {}
}

/// Lets one function read from a [`Transaction`] or a [`Snapshot`]. The methods are those of a transaction.
///
/// ```
/// use quorate::{ReadTables, StoreError, Table};
///
/// const SIZES: Table<u64> = Table::new("sizes");
///
/// fn usage(tables: &impl ReadTables, directory: &str) -> Result<u64, StoreError> {
///     tables.prefix(SIZES, directory).map(|row| Ok(row?.1)).sum()
/// }
/// ```
pub trait ReadTables: sealed::Sealed {
    /// Returns the value of the row with this key.
    fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<T>, StoreError>;

    /// Returns the keys and values of the rows in `keys`, in key order: for example `..`, or `"a".."b"`.
    fn range<'k, T, R: RangeBounds<&'k str>>(
        &self,
        table: Table<T>,
        keys: R,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>>;

    /// Like [`Self::range`], for the keys that start with `prefix`.
    fn prefix<'s, T>(
        &'s self,
        table: Table<T>,
        prefix: &str,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'s, Self, T>;

    /// The cluster's [data version](crate::KeyStore::raise_data_version).
    fn data_version(&self) -> Result<u32, StoreError>;
}

impl sealed::Sealed for Transaction<'_> {}

impl<'a> ReadTables for Transaction<'a> {
    fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<T>, StoreError> {
        Transaction::get(self, table, key)
    }

    fn range<'k, T, R: RangeBounds<&'k str>>(
        &self,
        table: Table<T>,
        keys: R,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> {
        Transaction::range(self, table, keys)
    }

    fn prefix<'s, T>(
        &'s self,
        table: Table<T>,
        prefix: &str,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'s, 'a, T> {
        Transaction::prefix(self, table, prefix)
    }

    fn data_version(&self) -> Result<u32, StoreError> {
        Transaction::data_version(self)
    }
}

impl sealed::Sealed for Snapshot {}

impl ReadTables for Snapshot {
    fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<T>, StoreError> {
        Ok(Snapshot::get(self, table, key)?.map(|row| row.value))
    }

    fn range<'k, T, R: RangeBounds<&'k str>>(
        &self,
        table: Table<T>,
        keys: R,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> {
        Snapshot::range(self, table, keys).map(key_and_value)
    }

    fn prefix<'s, T>(
        &'s self,
        table: Table<T>,
        prefix: &str,
    ) -> impl Iterator<Item = Result<(String, T), StoreError>> + use<'s, T> {
        self.rows_with_prefix(table, prefix).map(key_and_value)
    }

    fn data_version(&self) -> Result<u32, StoreError> {
        Snapshot::data_version(self)
    }
}

fn key_and_value<T>(row: Result<Row<T>, StoreError>) -> Result<(String, T), StoreError> {
    row.map(|row| (row.key, row.value))
}

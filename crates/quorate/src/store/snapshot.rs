//! Reads tables from memory.

use std::fmt;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;

use quorate_machine::StateImage;

use super::error::StoreError;
use super::table::{Row, Table};

/// A range seeks once for this many rows.
const PAGE_ROWS: usize = 64;

/// All tables at one revision. Taking it copies nothing, but it keeps replaced rows in memory until it is dropped.
///
/// [`ReadTables`](crate::ReadTables) gives it the read methods of a transaction.
#[derive(Clone)]
pub struct Snapshot(pub(crate) StateImage);

impl Snapshot {
    /// The revision of the store: the same number that the etcd API reports.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.kv_revision().0
    }

    /// Returns the row with this key.
    pub fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<Row<T>>, StoreError> {
        self.range(table, key..=key).next().transpose()
    }

    /// Returns the rows whose keys are in `keys`, in key order: for example `..`, or `"a".."b"`.
    pub fn range<'k, T, R: RangeBounds<&'k str>>(
        &self,
        table: Table<T>,
        keys: R,
    ) -> impl Iterator<Item = Result<Row<T>, StoreError>> + use<'_, T, R> {
        let stored = |key: &&str| table.stored_key(key).into_bytes();
        let start = match keys.start_bound() {
            Unbounded => Included(stored(&"")),
            start => start.map(stored),
        };
        self.scan(table, start, keys.end_bound().map(stored))
    }

    pub(super) fn rows_with_prefix<T>(
        &self,
        table: Table<T>,
        prefix: &str,
    ) -> impl Iterator<Item = Result<Row<T>, StoreError>> + use<'_, T> {
        let start = table.stored_key(prefix).into_bytes();
        // UTF-8 never contains this byte.
        let end = [&start[..], &[0xff]].concat();
        self.scan(table, Included(start), Excluded(end))
    }

    fn scan<T>(
        &self,
        table: Table<T>,
        start: Bound<Vec<u8>>,
        end: Bound<Vec<u8>>,
    ) -> impl Iterator<Item = Result<Row<T>, StoreError>> + use<'_, T> {
        let mut next_start = Some(start);
        let pages = std::iter::from_fn(move || {
            let start = next_start.take()?;
            let rows = self.0.kv_rows((as_slice(&start), Unbounded));
            let rows = rows.take_while(|(key, _)| match as_slice(&end) {
                Included(last) => key[..] <= *last,
                Excluded(end) => key[..] < *end,
                Unbounded => true,
            });
            let page: Vec<_> = rows
                .take(PAGE_ROWS)
                .map(|(key, row)| (key.clone(), Arc::clone(row)))
                .collect();
            next_start = page.get(PAGE_ROWS - 1).map(|(last, _)| Excluded(last.to_vec()));
            Some(page)
        });
        pages
            .flatten()
            .map_while(move |(key, row)| Some(table.decode(table.key_in(&key)?, &row)))
    }
}

fn as_slice(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("revision", &self.revision())
            .finish()
    }
}

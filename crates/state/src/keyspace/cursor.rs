//! Iterates over a clone of the rows, so that a snapshot or a listing does not block writes.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::packed::PackedRows;
use super::row::Row;
use super::storage::RowStorage;

/// The number of rows fetched at once, to amortize the tree lookup.
const BATCH_ROWS: usize = 256;

/// An owning iterator over the rows with a key prefix.
pub struct Cursor<S = PackedRows> {
    rows: S,
    prefix: Vec<u8>,
    /// Key of the last row of the batch; `None` before the first batch.
    after: Option<Bytes>,
    batch: std::vec::IntoIter<(Bytes, Arc<Row>)>,
}

impl<S: RowStorage> Cursor<S> {
    pub(crate) fn new(rows: S, prefix: Vec<u8>) -> Self {
        Self {
            rows,
            prefix,
            after: None,
            batch: Vec::new().into_iter(),
        }
    }

    fn fetch(&self) -> Vec<(Bytes, Arc<Row>)> {
        let from = match &self.after {
            Some(after) => Bound::Excluded(&after[..]),
            None => Bound::Included(self.prefix.as_slice()),
        };
        self.rows
            .iter_owned(from)
            .take_while(|(key, _)| key.starts_with(&self.prefix))
            .take(BATCH_ROWS)
            .collect()
    }
}

impl<S: RowStorage> Iterator for Cursor<S> {
    type Item = (Bytes, Arc<Row>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.batch.len() == 0 {
            self.batch = self.fetch().into_iter();
        }
        let (key, row) = self.batch.next()?;
        if self.batch.len() == 0 {
            self.after = Some(key.clone());
        }
        Some((key, row))
    }
}

//! Follows the changes of a table. A watch reads the store's history, so a slow one delays nothing.

use std::sync::Arc;

use quorate_state::ChangeSet;
use quorate_types::Revision;

use super::error::StoreError;
use super::handle::KeyStore;
use super::table::{Row, Table};

const PAGE_REVISIONS: usize = 256;

/// A change of one row. A value that does not have the table's type is logged, and counts as absent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowChange<T> {
    /// The row before the change; `None` if it was created.
    pub old: Option<Row<T>>,
    /// The row after the change; `None` if it was deleted.
    pub new: Option<Row<T>>,
}

/// The changes of one table, each once and in order.
#[derive(Debug)]
pub struct TableWatch<T> {
    store: KeyStore,
    table: Table<T>,
    revision: u64,
}

impl KeyStore {
    /// Watches the changes of `table` after `revision`, which is usually that of a [`Snapshot`](crate::Snapshot).
    #[must_use]
    pub fn watch<T>(&self, table: Table<T>, revision: u64) -> TableWatch<T> {
        // Revision 1 is the empty store.
        TableWatch {
            store: self.clone(),
            table,
            revision: revision.max(1),
        }
    }

    /// Waits for revisions after `revision`, and returns the first few.
    pub(crate) async fn changes_after(&self, revision: u64) -> Result<Vec<Arc<ChangeSet>>, StoreError> {
        let history = self
            .read_after(revision)
            .await?
            .0
            .kv_history(Revision(revision + 1));
        let page: Vec<_> = history.into_iter().flatten().take(PAGE_REVISIONS).collect();
        if page.is_empty() {
            return Err(StoreError::Compacted);
        }
        Ok(page)
    }
}

impl<T> TableWatch<T> {
    /// Waits for the changes of one or more whole transactions. Cancel-safe.
    pub async fn next(&mut self) -> Result<Vec<RowChange<T>>, StoreError> {
        loop {
            let page = self.store.changes_after(self.revision).await?;
            let mut changes = Vec::new();
            for set in page {
                changes.extend(changes_in(self.table, &set));
                self.revision = set.revision.0;
            }
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// The revision up to which this watch has returned all changes.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }
}

pub(crate) fn changes_in<T>(table: Table<T>, set: &ChangeSet) -> impl Iterator<Item = RowChange<T>> {
    set.changes.iter().filter_map(move |change| {
        let key = table.key_in(&change.key)?;
        let old = change.before.as_ref().and_then(|row| table.decode(key, row).ok());
        let new = change
            .after
            .as_ref()
            .and_then(|row| or_skip(table.decode(key, row)));
        (old.is_some() || new.is_some()).then_some(RowChange { old, new })
    })
}

/// One bad `etcdctl put` must not stop the program on every replica.
pub(crate) fn or_skip<T>(row: Result<Row<T>, StoreError>) -> Option<Row<T>> {
    row.inspect_err(|error| tracing::warn!(%error, "skipping a row; correct or delete it"))
        .ok()
}

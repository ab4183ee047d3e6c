//! Deletes the old rows of Quorate's own tables.

use std::time::Duration;

use tokio::time::sleep;

use super::error::StoreError;
use super::handle::KeyStore;
use super::swap::Swap;
use super::table::{Row, Table};

const ROWS_PER_STEP: usize = 1_024;

/// Deletes each row that was not written for `interval`, if its value `has_expired`. Followers keep time too, so a
/// failover delays nothing.
pub(crate) async fn sweep(
    store: KeyStore,
    table: Table<Vec<u8>>,
    interval: Duration,
    has_expired: impl Fn(&[u8]) -> bool,
) {
    while let Ok(revision) = store.read_after(0).await.map(|snapshot| snapshot.revision()) {
        sleep(interval).await;
        let is_leader = store.replica.leadership().borrow().serving;
        let is_old = |row: &Row<Vec<u8>>| row.revision <= revision && has_expired(&row.value);
        if is_leader && let Err(error) = delete_where(&store, table, is_old).await {
            tracing::debug!(%error, "stored responses are deleted in the next round");
        }
    }
}

async fn delete_where(
    store: &KeyStore,
    table: Table<Vec<u8>>,
    is_old: impl Fn(&Row<Vec<u8>>) -> bool,
) -> Result<(), StoreError> {
    let mut next = String::new();
    loop {
        let snapshot = store.read_local()?;
        let page: Vec<_> = snapshot
            .range(table, next.as_str()..)
            .flatten()
            .take(ROWS_PER_STEP)
            .collect();
        let Some(last) = page.last() else { return Ok(()) };
        let idle = page.iter().filter(|row| is_old(row));
        let deletions = Vec::from_iter(idle.map(|row| Swap::delete(table, row)));
        if !deletions.is_empty() {
            match store.swap(deletions).await {
                // A client has returned. The page is read again.
                Err(StoreError::Conflict) => continue,
                result => result?,
            }
        }
        next = format!("{}\0", last.key);
        tokio::task::yield_now().await;
    }
}

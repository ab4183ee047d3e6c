//! [`KeyStore`], the program's handle to its tables.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Replica, Unavailable};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::error::StoreError;
use super::pool_feed::PoolFeeds;
use super::quiet_tables::QuietTables;
use super::snapshot::Snapshot;
use super::table::{Row, Table};
use crate::health::state::Health;
use crate::yielding::yield_before_error;

/// How long a read or a write waits for a leader and for its result.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads and watches tables from any replica, in process. Cheap to clone.
///
/// A call waits up to ten seconds, for example during an election. It needs no login.
#[derive(Clone)]
pub struct KeyStore {
    pub(crate) replica: Replica,
    /// Cancelled when the replica stops.
    pub(crate) stopped: CancellationToken,
    /// Cancelled when the program is about to stop the replica, or when it stops.
    pub(crate) draining: CancellationToken,
    pub(crate) health: Arc<Health>,
    pub(crate) quiet_tables: Arc<QuietTables>,
    pub(crate) pool_feeds: Arc<PoolFeeds>,
}

impl KeyStore {
    /// Returns all tables, with every write that any replica acknowledged before this call.
    pub async fn read(&self) -> Result<Snapshot, StoreError> {
        let read = Box::pin(self.replica.read_anywhere(Instant::now() + TIMEOUT));
        let image = yield_before_error(read).await;
        image.map(Snapshot).map_err(StoreError::unavailable)
    }

    /// Returns all tables as this replica has them now. It asks no other replica, so they may be stale.
    pub fn read_local(&self) -> Result<Snapshot, StoreError> {
        self.replica
            .stale_image()
            .map(Snapshot)
            .map_err(StoreError::unavailable)
    }

    /// Returns one row, as [`Self::read`] sees it.
    pub async fn get<T>(&self, table: Table<T>, key: &str) -> Result<Option<Row<T>>, StoreError> {
        self.read().await?.get(table, key)
    }

    /// Updates get a tenth more, because a program must often update a row before it can delete it.
    pub(crate) fn check_space(&self, may_create: impl FnOnce() -> bool) -> Result<(), StoreError> {
        let space = self.replica.kv_space();
        if space.is_full()
            && (may_create() || space.taken_bytes - space.quota_bytes >= space.quota_bytes / 10)
        {
            return Err(StoreError::Full(format!(
                "the quota of {} bytes is used up; delete rows and compact, or raise quota_backend_bytes",
                space.quota_bytes
            )));
        }
        Ok(())
    }

    /// Waits for a local state that is newer than `revision`.
    pub(crate) async fn read_after(&self, revision: u64) -> Result<Snapshot, StoreError> {
        let advanced = async {
            let mut revisions = self.replica.kv_revisions().await;
            revisions.wait_for(|current| current.0 > revision).await.is_ok()
        };
        match self.stopped.run_until_cancelled(advanced).await {
            Some(true) => self.read_local(),
            _ => Err(StoreError::unavailable(Unavailable::Stopped)),
        }
    }
}

impl fmt::Debug for KeyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyStore").finish_non_exhaustive()
    }
}

//! [`KeyStore`], the program's handle to its tables.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_replica::{Replica, Unavailable};
use quorate_types::Term;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::error::StoreError;
use super::quiet_tables::QuietTables;
use super::snapshot::Snapshot;
use super::table::{Row, Table};
use super::txn::{Txn, revision_of};
use crate::cancellation::uninterrupted;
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
    /// Set in the store of a leader's guard, whose writes stop with the other leader code.
    pub(crate) leader_term: Option<Term>,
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

    /// Commits a transaction through whichever replica leads, at most once, and returns the store's revision.
    ///
    /// Even through a leader's guard, it can commit after that leader's term; the log warns of the first such write.
    /// For a decision that only the leader may make, use [`LeaderGuard::transact`](crate::LeaderGuard::transact).
    #[doc(hidden)]
    pub async fn txn(&self, txn: Txn) -> Result<u64, StoreError> {
        yield_before_error(pin!(self.commit_anywhere(txn))).await
    }

    async fn commit_anywhere(&self, txn: Txn) -> Result<u64, StoreError> {
        if txn.has_put() {
            self.check_quota(&txn)?;
        }
        self.wait_for_barrier().await;
        self.permission(self.leader_term).await?;
        self.warn_of_dropped_fields(&txn);
        self.health.note_keys(txn.written_keys());
        let (conflicts, command) = (txn.conflicts(), txn.build()?);
        let proposed = uninterrupted(Box::pin(
            self.replica.propose_anywhere(command, Instant::now() + TIMEOUT),
        ))
        .await;
        let revision = revision_of(proposed.map_err(StoreError::unavailable)?.0, &conflicts)?;
        self.warn_if_term_has_ended();
        Ok(revision)
    }

    /// Lets a transaction go first that direct writes, such as the caller's, keep from committing.
    pub(crate) async fn wait_for_barrier(&self) {
        if let Some(barrier) = self.health.queue.begin_direct_write() {
            let mut leadership = self.replica.leadership();
            let deposed = leadership.wait_for(|state| !state.serving);
            // The write is correct without the wait, so a closure that is stuck only delays it.
            let _ = timeout(TIMEOUT, barrier.run_until_cancelled(deposed)).await;
        }
    }

    fn warn_if_term_has_ended(&self) {
        if let Some(term) = self.leader_term
            && self.replica.leadership().borrow().term != term
        {
            self.health.late_write_warning.call_once(|| {
                tracing::warn!(
                    %term,
                    "a write through leader.store().txn succeeded after that leader's term had ended; use transact \
                     for a decision that only the leader may make"
                );
            });
        }
    }

    pub(crate) fn warn_of_dropped_fields(&self, txn: &Txn) {
        let Ok(snapshot) = self.read_local() else { return };
        txn.dropped_fields(&snapshot.0)
            .for_each(|problem| self.health.record(problem));
    }

    pub(crate) fn check_quota(&self, txn: &Txn) -> Result<(), StoreError> {
        self.check_space(|| txn.may_create())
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

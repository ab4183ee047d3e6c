//! Follows the changes of a table. A watch reads the store's history, so a slow one delays nothing.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_state::ChangeSet;
use quorate_types::Revision;
use tokio::time::sleep;

use super::error::StoreError;
use super::handle::KeyStore;
use super::quiet_tables::{QuietSpan, QuietTable};
use super::snapshot::Snapshot;
use super::table::{Row, Table};
use crate::health::problem::{Kind, Problem};
use crate::health::reserved_keys::{self, skips_up_to};
use crate::yielding::yield_before_error;

const PAGE_REVISIONS: usize = 256;
/// A watch may wait for a revision this far in the future. A later one is from before a restore.
const FUTURE_REVISIONS_MAX: u64 = 1_000_000;
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A change of one row. A value that cannot be decoded is `None` here, but takes effect only if an operator skips it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowChange<T> {
    /// The row before the change; `None` if it was created.
    pub old: Option<Row<T>>,
    /// The row after the change; `None` if it was deleted, or cannot be decoded.
    pub new: Option<Row<T>>,
    is_deletion: bool,
}

impl<T> RowChange<T> {
    /// Whether the row is really gone. False if it was replaced by a value that this build cannot decode.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.is_deletion
    }
}

/// The changes of one table, each once and in order.
#[derive(Debug)]
pub struct TableWatch<T> {
    store: KeyStore,
    table: Table<T>,
    revision: u64,
    requires_leader: bool,
    quiet_table: Arc<QuietTable>,
    /// The span that this watch has reached, and whose end it awaits.
    quiet_span: Option<Arc<QuietSpan>>,
}

impl KeyStore {
    /// Watches the changes of `table` after `revision`, which is usually that of a [`Snapshot`](crate::Snapshot).
    ///
    /// The watch fails with [`StoreError::Compacted`] if that revision is older than the history. It also does if the
    /// revision is over a million ahead of the cluster's, as one from before a restore can be.
    #[must_use]
    pub fn watch<T>(&self, table: Table<T>, revision: u64) -> TableWatch<T> {
        // Revision 1 is the empty store.
        TableWatch {
            store: self.clone(),
            table,
            revision: revision.max(1),
            requires_leader: false,
            quiet_table: self
                .quiet_tables
                .follow(&self.replica, table.stored_key(""), &self.stopped),
            quiet_span: None,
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
    /// Makes [`Self::next`] fail with [`StoreError::Unavailable`] while this replica is cut off from the leader, so that
    /// a client can resume at another replica. By default, a watch waits through an outage. A failover does not count.
    ///
    /// It fails in the same way after [`Coordinator::begin_shutdown`](crate::Coordinator::begin_shutdown). A position
    /// beyond the cluster's next revision fails with [`StoreError::Compacted`], because that client has seen lost writes.
    #[must_use]
    pub fn require_leader(mut self) -> Self {
        self.requires_leader = true;
        self
    }

    /// Waits for the changes of one or more whole transactions. Cancel-safe.
    ///
    /// At a row that it cannot decode, it fails with [`StoreError::Undecodable`], and stays before that transaction.
    /// Once the row is corrected or deleted, it fails with [`StoreError::Compacted`]: read the table again.
    pub async fn next(&mut self) -> Result<Vec<RowChange<T>>, StoreError> {
        yield_before_error(pin!(self.next_unless_cut_off())).await
    }

    async fn next_unless_cut_off(&mut self) -> Result<Vec<RowChange<T>>, StoreError> {
        let (mut contact, requires_leader) = (self.store.replica.contact(), self.requires_leader);
        let draining = self.store.draining.clone();
        tokio::select! {
            biased;
            // This comes first, because a busy table always has changes.
            () = draining.cancelled(), if requires_leader => {
                Err(StoreError::Unavailable("this replica is stopping; watch at another one".to_owned()))
            }
            changes = self.next_changes() => changes,
            Ok(_) = contact.wait_for(|state| state.is_cut_off()), if requires_leader => {
                Err(StoreError::Unavailable("this replica has no leader; watch at another one".to_owned()))
            }
        }
    }

    async fn skip_quiet_span(&mut self) {
        self.revision = self.revision();
        // A watch that is behind reads the history itself, so that its first poll returns what is already applied.
        let is_current = self
            .store
            .read_local()
            .is_ok_and(|snapshot| snapshot.revision() <= self.revision);
        self.quiet_span =
            Some(self.quiet_table.latest_span()).filter(|span| is_current && span.start <= self.revision);
        if let Some(span) = &self.quiet_span {
            span.ended.cancelled().await;
            (self.revision, self.quiet_span) = (self.revision(), None);
        }
    }

    /// Fails if the position is from a history that a restore or a recovery has discarded.
    async fn check_position(&self) -> Result<(), StoreError> {
        let allowed = if self.requires_leader {
            1
        } else {
            FUTURE_REVISIONS_MAX
        };
        let least = self.revision.saturating_sub(allowed);
        let is_reached = |snapshot: Snapshot| snapshot.revision() >= least;
        // This replica may only be behind, so the leader decides.
        while least > 0 && !self.store.read_local().is_ok_and(is_reached) {
            match self.store.stopped.run_until_cancelled(self.store.read()).await {
                Some(Ok(current)) => return is_reached(current).then_some(()).ok_or(StoreError::Compacted),
                Some(Err(_)) => sleep(READ_RETRY_INTERVAL).await,
                None => break,
            }
        }
        Ok(())
    }

    async fn next_changes(&mut self) -> Result<Vec<RowChange<T>>, StoreError> {
        self.check_position().await?;
        loop {
            self.skip_quiet_span().await;
            let page = self.store.changes_after(self.revision).await?;
            let mut changes = Vec::new();
            for set in page {
                match self.changes_in(&set) {
                    Ok(decoded) => changes.extend(decoded),
                    Err(error) if changes.is_empty() => return Err(error),
                    Err(_) => break,
                }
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
            .max(self.quiet_span.as_ref().map_or(0, |span| span.end()))
    }

    fn changes_in(&self, set: &ChangeSet) -> Result<Vec<RowChange<T>>, StoreError> {
        let mut changes = Vec::new();
        for stored in &set.changes[..] {
            let Some(key) = self.table.key_in(&stored.key) else {
                continue;
            };
            let (old, new) = (stored.before.as_deref(), stored.after.as_deref());
            let (change, why) = decode_change(self.table, key, old, new);
            let has_old = change.as_ref().is_some_and(|change| change.old.is_some());
            if let Some(row) = new.filter(|_| why.is_some()).or(old.filter(|_| !has_old)) {
                self.require_skip(&stored.key, key, row.mod_revision)?;
            }
            changes.extend(change);
        }
        Ok(changes)
    }

    /// Fails unless an operator has skipped the undecodable value that the row had at `revision`.
    fn require_skip(&self, stored_key: &[u8], key: &[u8], revision: Revision) -> Result<(), StoreError> {
        let image = self.store.read_local()?.0;
        if revision.0 <= skips_up_to(&image) {
            return Ok(());
        }
        let current = reserved_keys::get(&image, stored_key);
        let Some(why) = current.and_then(|row| self.table.try_decode(key, &row).err()) else {
            // The history cannot be repaired, but the table has been.
            return Err(StoreError::Compacted);
        };
        let (table, key) = (self.table.stored_key(""), String::from_utf8_lossy(stored_key));
        let health = &self.store.health;
        // A view reports the row itself, and only until it is corrected.
        let has_view = health
            .state
            .borrow()
            .undecodable()
            .any(|(prefix, _)| *prefix == table);
        if !has_view {
            health.record(Problem::new(Kind::UndecodableRow, &table, &key, &why));
        }
        let key = key.into_owned();
        Err(StoreError::Undecodable { key, why })
    }
}

/// Returns the change, unless neither row can be decoded, and why the new row cannot.
pub(super) fn decode_change<T>(
    table: Table<T>,
    key: &[u8],
    old: Option<&quorate_state::Row>,
    new: Option<&quorate_state::Row>,
) -> (Option<RowChange<T>>, Option<String>) {
    let is_deletion = new.is_none();
    let old = old.and_then(|row| table.try_decode(key, row).ok());
    let (new, why) = match new.map(|row| table.try_decode(key, row)).transpose() {
        Ok(new) => (new, None),
        Err(why) => (None, Some(why)),
    };
    (
        (old.is_some() || new.is_some()).then_some(RowChange {
            old,
            new,
            is_deletion,
        }),
        why,
    )
}

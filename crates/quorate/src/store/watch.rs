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
use crate::yielding::yield_before_error;

const PAGE_REVISIONS: usize = 256;
/// A watch may wait for a revision this far in the future. A later one is from before a restore.
const FUTURE_REVISIONS_MAX: u64 = 1_000_000;
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A change of one row. A value that does not have the table's type is `None` here.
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
        self.health.note_keys([table.stored_key("")]);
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
            let changes: Vec<_> = page.iter().flat_map(|set| self.changes_in(set)).collect();
            let revision = page.last().map_or(self.revision, |set| set.revision.0);
            // The caller may take this for a deletion. Its writes are held only once a view has met the row.
            if changes
                .iter()
                .any(|change| change.new.is_none() && !change.is_deletion)
            {
                let reached = self.store.health.views_reached(revision);
                self.store.stopped.run_until_cancelled(reached).await;
            }
            self.revision = revision;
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

    fn changes_in(&self, set: &ChangeSet) -> impl Iterator<Item = RowChange<T>> {
        set.changes.iter().filter_map(|stored| {
            let key = self.table.key_in(&stored.key)?;
            let (change, why) =
                decode_change(self.table, key, stored.before.as_deref(), stored.after.as_deref());
            if let Some(why) = why {
                let (table, key) = (self.table.stored_key(""), String::from_utf8_lossy(&stored.key));
                let health = &self.store.health;
                // A view reports the row itself, and only until it is corrected.
                let has_view = health
                    .state
                    .borrow()
                    .undecodable()
                    .any(|(prefix, _)| *prefix == table);
                if !has_view {
                    health.record(Problem::new(Kind::SkippedRow, &table, &key, &why));
                }
            }
            change
        })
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

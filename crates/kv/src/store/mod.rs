//! The etcd store: keys with their versions since the last compaction, leases, users and roles. A row is a
//! key's value with its metadata, and a change set is the list of writes of one revision.
//!
//! A read at any revision that is not compacted returns what it would have returned at the time. A read in a
//! transaction sees that transaction's earlier writes. As in etcd, an empty store is at revision 1, and each
//! transaction that changes a key creates one revision. Every attached lease exists, and a lease's keys are
//! deleted with it.
//!
//! The `apply` module validates and executes commands. The leader keeps the lease timers.
//!
//! Old versions are in a separate index, so that a write is not slower if its key has a million versions.

pub(crate) mod compaction;
pub(crate) mod lease;
mod memory;
pub(crate) mod recently_compacted;
#[cfg(test)]
mod tests;
pub(crate) mod versions;

use std::ops::Bound;
use std::sync::Arc;

use quorate_state::{
    Change, ChangeSet, Compacted, History, Keyspace, KeyspaceTag, Row, RowWrite, SharedKey, SharedRows,
};
use quorate_types::Revision;

use crate::auth::{AuthWrite, KvAuth};
use crate::rejection::KvRejection;
use compaction::Compaction;
use lease::{KvLease, KvLeases, Leases};
use recently_compacted::RecentlyCompacted;
use versions::OldVersions;

/// The revision of an empty store.
const INITIAL_REVISION: Revision = Revision(1);

/// The state behind the etcd API. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct KvStore {
    rows: Keyspace<SharedRows>,
    /// The rows that were replaced or deleted since the last compaction.
    pub(crate) old_versions: OldVersions,
    /// The changes of the transaction in progress.
    changes: Vec<Change>,
    leases: Leases,
    /// Copied only when it changes, so that users and roles add no cost to writing a key.
    auth: Arc<KvAuth>,
    /// The most recently compacted change sets.
    recently_compacted: RecentlyCompacted,
    compaction: Compaction,
}

impl Default for KvStore {
    fn default() -> Self {
        Self {
            rows: Keyspace::new(KeyspaceTag::Kv, INITIAL_REVISION, INITIAL_REVISION),
            old_versions: OldVersions::default(),
            changes: Vec::new(),
            leases: Leases::new(),
            auth: Arc::new(KvAuth::new()),
            recently_compacted: RecentlyCompacted::default(),
            compaction: Compaction::default(),
        }
    }
}

impl KvStore {
    /// Restores from a snapshot, and rebuilds the old versions from the history. Returns `None` if a user or
    /// a role cannot be decoded.
    pub fn from_parts(
        revision: Revision,
        rows: SharedRows,
        history: History,
        (leases_revision, leases): (Revision, SharedRows),
        (auth_revision, auth): (Revision, SharedRows),
    ) -> Option<Self> {
        let (mut old_versions, mut compaction) = (OldVersions::default(), Compaction::default());
        for set in history.between(history.floor(), Revision(u64::MAX)) {
            compaction.record(set);
            for change in &set.changes {
                old_versions.insert(change, set.revision);
            }
        }
        Some(Self {
            leases: Leases::from_parts(leases_revision, leases, &rows),
            auth: Arc::new(KvAuth::from_parts(auth_revision, auth)?),
            rows: Keyspace::from_parts(KeyspaceTag::Kv, revision, rows, history),
            old_versions,
            changes: Vec::new(),
            recently_compacted: RecentlyCompacted::default(),
            compaction,
        })
    }

    /// The current rows and their history.
    pub fn rows(&self) -> &Keyspace<SharedRows> {
        &self.rows
    }

    /// The revision that the current transaction sees. After its first write, that is the next revision.
    pub fn revision(&self) -> Revision {
        if self.changes.is_empty() {
            self.rows.revision()
        } else {
            self.rows.revision().next()
        }
    }

    /// The approximate memory size of the keys and their versions, in bytes.
    pub fn bytes(&self) -> u64 {
        memory::current_bytes(&self.rows) + self.compaction.obsolete_bytes()
    }

    /// At least the size of the keys and values that a snapshot stores for the history. It has each replaced value once,
    /// and the current ones that were written since the last compaction.
    pub fn stored_history_bytes(&self) -> u64 {
        let all_changes = self.rows.history().bytes() as u64;
        all_changes.min(self.compaction.replaced_bytes() + self.rows.bytes())
    }

    /// The number of keys that have a lease.
    pub fn leased_key_count(&self) -> usize {
        self.leases.key_count()
    }

    /// The oldest revision that can be read; 0 before the first compaction.
    pub fn compacted(&self) -> Revision {
        // The history's floor is the first revision after the compacted one.
        Revision(self.rows.history().floor().0 - 1)
    }

    /// The first revision whose changes are still available.
    pub fn history_floor(&self) -> Revision {
        let floor = self.rows.history().floor();
        self.recently_compacted
            .first()
            .map_or(floor, |first| first.min(floor))
    }

    /// The changes from revision `from` on, including those in `recently_compacted`.
    pub fn history(
        &self,
        from: Revision,
    ) -> Result<impl Iterator<Item = Arc<ChangeSet>> + Send + use<>, Compacted> {
        let floor = self.history_floor();
        if from < floor {
            return Err(Compacted { floor });
        }
        let history = self.rows.history();
        let kept = history.iter_from(from.max(history.floor()))?;
        Ok(self.recently_compacted.iter_from(from).chain(kept))
    }

    /// Checks that `revision` is neither compacted nor in the future; 0 means the current revision.
    pub(crate) fn check_revision(&self, revision: u64) -> Result<(), KvRejection> {
        if revision > self.revision().0 {
            return Err(KvRejection::FutureRevision { revision });
        }
        if revision != 0 && revision < self.compacted().0 {
            let floor = self.compacted().0;
            return Err(KvRejection::Compacted { floor });
        }
        Ok(())
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    /// The current rows of a range, in key order.
    pub(crate) fn current_rows<'a>(
        &'a self,
        key: &'a [u8],
        range_end: &'a [u8],
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        bounds(key, range_end)
            .into_iter()
            .flat_map(|bounds| self.rows.between(bounds))
    }

    /// The rows of a range at `revision`, in key order.
    pub(crate) fn rows_at<'a>(
        &'a self,
        key: &'a [u8],
        range_end: &'a [u8],
        revision: Revision,
    ) -> impl Iterator<Item = (&'a SharedKey, &'a Arc<Row>)> + use<'a> {
        let current = self.current_rows(key, range_end);
        let mut current = current
            .filter(move |(_, row)| row.mod_revision <= revision)
            .peekable();
        let old = bounds(key, range_end).into_iter();
        let mut old = old
            .flat_map(move |bounds| self.old_versions.rows_at(bounds, revision))
            .peekable();
        std::iter::from_fn(move || match (current.peek(), old.peek()) {
            (Some((current_key, _)), Some((old_key, _))) if old_key < current_key => old.next(),
            (Some(_), _) => current.next(),
            (None, _) => old.next(),
        })
    }

    /// Puts a row, and returns the previous one.
    pub(crate) fn put(&mut self, key: &[u8], written: RowWrite) -> Option<Arc<Row>> {
        self.write(key, Some(written))
    }

    #[cfg(test)]
    pub(crate) fn delete(&mut self, key: &[u8]) -> Option<Arc<Row>> {
        self.write(key, None)
    }

    /// Deletes the current rows of a range, and returns their changes.
    pub(crate) fn delete_range(&mut self, key: &[u8], range_end: &[u8]) -> &[Change] {
        self.delete_all(self.current_rows(key, range_end).map(clone_entry).collect())
    }

    /// Deletes current rows, which must be in key order.
    fn delete_all(&mut self, rows: Vec<(SharedKey, Arc<Row>)>) -> &[Change] {
        self.rows.delete_sorted(&rows);
        let first = self.changes.len();
        self.changes.extend(rows.into_iter().map(|(key, row)| Change {
            key,
            before: Some(row),
            after: None,
        }));
        let changes = &self.changes[first..];
        self.old_versions
            .insert_sorted(changes, self.rows.revision().next());
        for change in changes {
            self.leases.update_index(change);
        }
        changes
    }

    fn write(&mut self, key: &[u8], written: Option<RowWrite>) -> Option<Arc<Row>> {
        let revision = self.rows.revision().next();
        let change = self.rows.write(key, written)?;
        self.old_versions.insert(&change, revision);
        let before = change.before.clone();
        self.leases.update_index(&change);
        self.changes.push(change);
        before
    }

    pub(crate) fn has_no_pending_changes(&self) -> bool {
        self.changes.is_empty()
    }

    /// Commits the transaction in progress. Returns `None` if it changed nothing.
    pub(crate) fn commit(&mut self) -> Option<Arc<ChangeSet>> {
        let changes = std::mem::take(&mut self.changes);
        let set = self.rows.finish_revision(changes)?;
        self.compaction.record(&set);
        Some(set)
    }

    /// The rows of the lease table.
    pub fn leases(&self) -> &Keyspace<SharedRows> {
        self.leases.rows()
    }

    /// The leases.
    pub fn lease_table(&self) -> &KvLeases {
        self.leases.table()
    }

    /// The keys attached to a lease, in ascending order.
    pub fn lease_keys(&self, lease: i64) -> impl Iterator<Item = &SharedKey> + use<'_> {
        self.leases.keys(lease)
    }

    pub(crate) fn first_lease_key_from(&self, lease: i64, from: &[u8]) -> Option<&SharedKey> {
        self.leases.first_key_from(lease, from)
    }

    /// Grants a lease. The id must be unused. The revision of the keys does not change.
    pub(crate) fn grant(&mut self, lease: i64, ttl_s: u64, secret_hash: Option<u64>) -> KvLease {
        self.leases.grant(lease, ttl_s, secret_hash)
    }

    pub(crate) fn end_lease(&mut self, lease: i64) {
        let rows = self
            .leases
            .keys(lease)
            .filter_map(|key| self.rows.rows().get_key_value(key));
        self.delete_all(rows.map(clone_entry).collect());
        self.leases.end(lease);
    }

    pub(crate) fn leased_keys(&self) -> impl Iterator<Item = &SharedKey> + use<'_> {
        self.leases.leased_keys()
    }

    /// The rows that store users and roles.
    pub fn auth_rows(&self) -> &Keyspace<SharedRows> {
        self.auth.rows()
    }

    /// The users and roles.
    pub fn auth(&self) -> &KvAuth {
        &self.auth
    }

    /// Changes users and roles. The revision of the keys does not change.
    pub(crate) fn write_auth(&mut self, writes: impl IntoIterator<Item = AuthWrite>) {
        Arc::make_mut(&mut self.auth).write(writes.into_iter());
    }

    /// Checks the decoded users and roles against their rows.
    pub fn auth_is_consistent(&self) -> bool {
        self.auth.is_consistent()
    }

    /// Checks the leases and their index against the keys.
    pub fn leases_are_consistent(&self) -> bool {
        self.leases.is_consistent(self.rows.rows())
    }

    #[cfg(test)]
    fn version_count(&self) -> usize {
        self.rows.row_count() + self.old_versions.iter_from(Bound::Unbounded).count()
    }
}

fn clone_entry((key, row): (&SharedKey, &Arc<Row>)) -> (SharedKey, Arc<Row>) {
    (key.clone(), Arc::clone(row))
}

/// Converts etcd's `key` and `range_end` to bounds. Returns `None` if the range is empty.
pub(crate) fn bounds<'a>(key: &'a [u8], range_end: &'a [u8]) -> Option<(Bound<&'a [u8]>, Bound<&'a [u8]>)> {
    match range_end {
        [] => Some((Bound::Included(key), Bound::Included(key))),
        [0] => Some((Bound::Included(key), Bound::Unbounded)),
        end if key < end => Some((Bound::Included(key), Bound::Excluded(end))),
        _ => None,
    }
}

impl KvStore {
    /// Makes `revision` the oldest readable one, and releases the quota of the versions that this discards.
    pub(crate) fn compact(&mut self, revision: u64) -> Result<(), KvRejection> {
        if revision <= self.compacted().0 {
            let floor = self.compacted().0;
            return Err(KvRejection::Compacted { floor });
        }
        if revision > self.rows.revision().0 {
            return Err(KvRejection::FutureRevision { revision });
        }
        let (history, floor) = (self.rows.history(), Revision(revision).next());
        let dropped = self.compaction.advance(history, Revision(revision));
        self.recently_compacted
            .extend(history.between(history.floor(), floor));
        self.rows
            .raise_floor(floor, dropped.changes, dropped.history_bytes);
        Ok(())
    }

    /// The changes of the compacted revision itself, if they are known.
    pub fn compacted_set(&self) -> Option<Arc<ChangeSet>> {
        self.recently_compacted.iter_from(self.compacted()).next()
    }

    /// Sets the changes of the compacted revision, in a store that was just restored.
    pub fn restore_compacted_set(&mut self, changes: Vec<Change>) {
        let (revision, changes) = (self.compacted(), changes.into());
        self.recently_compacted
            .extend([Arc::new(ChangeSet { revision, changes })].iter());
    }

    /// Copies some rows from key `from` on to new allocations, and returns the key to continue at. Rows that the
    /// history shares stay, because a copy would double them.
    pub fn defragment(&mut self, from: &[u8]) -> Option<Vec<u8>> {
        let floor = self.history_floor();
        self.rows
            .defragment_rows(from, floor, |key, row| self.leases.share_key(row.lease, key))
    }

    /// Whether compacted history is still in memory.
    pub fn has_compacted(&self) -> bool {
        self.rows.history().oldest_compacted().is_some()
    }

    /// Removes the versions of up to `changes_max` compacted changes, and returns the change sets that are
    /// completely freed. The oldest changes go first.
    pub fn free_compacted(&mut self, changes_max: usize) -> Vec<Arc<ChangeSet>> {
        let (mut budget, mut finished) = (changes_max, Vec::new());
        while budget > 0
            && let Some(set) = self.rows.history().oldest_compacted().cloned()
        {
            for change in set.changes[self.compaction.freed_changes..].iter().take(budget) {
                self.old_versions.remove(change, set.revision);
                self.compaction.freed_changes += 1;
                budget -= 1;
            }
            if self.compaction.freed_changes == set.changes.len() {
                self.compaction.freed_changes = 0;
                self.rows.remove_compacted(set.revision);
                finished.push(set);
            }
        }
        finished
    }
}

//! etcd's keys: what there is, and what there was since the last compaction.
//!
//! Promises: a read at a revision gives what a read then would have given, for every revision that is not compacted; a
//! write is seen by the reads behind it in the same transaction; a clone costs the same whatever the size. Revisions are
//! etcd's: an empty keyspace is at 1, each transaction that changes something makes one. Left out on purpose: what a
//! transaction may ask ([`crate::domain::kv`]), and leases' clocks.
//! Every key's lease exists, and a lease's keys go with it.
//!
//! Old versions are kept beside the rows and not in them, so that a key that is written a million times between two
//! compactions costs each write the same.

mod auth;
mod compaction;
mod cost;
mod hash;
mod lease;
mod range;
mod tail;
mod versions;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::Revision;

use crate::keyspace::{Change, ChangeSet, Compacted, History, Keyspace, KeyspaceTag, Row, Whole, Written};
use crate::refusal::Refusal;
use compaction::Compaction;
use lease::Leases;
use tail::Tail;
use versions::{Versions, taken_by_key};

pub(crate) use auth::{AuthWrite, Head as AuthHead, is_secret};
pub use auth::{
    KV_ROOT, KvAccess, KvAuth, KvCaller, KvNeed, KvPassword, KvPasswordKind, KvPermission, KvSecret, KvUser,
};
pub use lease::{KvGrant, KvLease, KvLeaseNews, KvLeases};

pub use cost::KvCost;
pub use hash::KvHash;
pub(crate) use range::Overlay;

/// Revision of a keyspace that was never written.
const FIRST: Revision = Revision(1);

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct User {
    rows: Keyspace<Whole>,
    /// Every version since the last compaction, and the one that stood then.
    versions: Versions,
    /// Bytes that the present keys take beside their versions.
    key_bytes: u64,
    /// Of the transaction that is going on.
    changes: Vec<Change>,
    leases: Leases,
    /// Shared until it changes, so that a write of a key costs the same whether there are users or not.
    auth: Arc<KvAuth>,
    /// What the history has lost last.
    tail: Tail,
    compaction: Compaction,
}

impl User {
    /// Without keys.
    pub(crate) fn new() -> Self {
        Self {
            rows: Keyspace::new(KeyspaceTag::User, FIRST, FIRST),
            versions: Versions::default(),
            key_bytes: 0,
            changes: Vec::new(),
            leases: Leases::new(),
            auth: Arc::new(KvAuth::new()),
            tail: Tail::default(),
            compaction: Compaction::default(),
        }
    }

    /// From the parts of a snapshot. The versions follow from the rows and the history. `None` when a user or a role cannot be
    /// read.
    pub(crate) fn from_parts(
        revision: Revision,
        rows: Whole,
        history: History,
        (leases_revision, leases): (Revision, Whole),
        (auth_revision, auth): (Revision, Whole),
    ) -> Option<Self> {
        let (mut versions, mut compaction) = (Versions::default(), Compaction::default());
        for (key, row) in &rows {
            versions.keep(key.clone(), row.mod_revision, Some(Arc::clone(row)));
        }
        // In their order: a transaction may delete a key and put it again, and the last write stands.
        for set in history.all() {
            compaction.record(&set);
            for change in &set.changes {
                if let Some(before) = &change.before {
                    versions.keep(change.key.clone(), before.mod_revision, Some(Arc::clone(before)));
                }
                versions.keep(change.key.clone(), set.revision, change.after.clone());
            }
        }
        Some(Self {
            key_bytes: rows.keys().map(|key| taken_by_key(key.len())).sum(),
            leases: Leases::from_parts(leases_revision, leases, &rows),
            auth: Arc::new(KvAuth::from_parts(auth_revision, auth)?),
            rows: Keyspace::from_parts(KeyspaceTag::User, revision, rows, history),
            versions,
            changes: Vec::new(),
            tail: Tail::default(),
            compaction,
        })
    }

    /// The present rows, and the history.
    pub(crate) fn rows(&self) -> &Keyspace<Whole> {
        &self.rows
    }

    /// The revision as the transaction that is going on sees it: the next one once it has changed something.
    pub(crate) fn revision(&self) -> Revision {
        match self.changes.is_empty() {
            true => self.rows.revision(),
            false => self.rows.revision().next(),
        }
    }

    /// Bytes that the keys and their versions take in memory, roughly.
    pub(crate) fn bytes(&self) -> u64 {
        self.versions.bytes() + self.key_bytes
    }

    /// The oldest revision that can be read; 0 while nothing was compacted.
    pub(crate) fn compacted(&self) -> Revision {
        Revision(self.rows.history().floor().0 - 1)
    }

    /// The first revision whose changes can still be had.
    pub(crate) fn history_floor(&self) -> Revision {
        let floor = self.rows.history().floor();
        self.tail.first().map_or(floor, |first| first.min(floor))
    }

    /// Changes from `from` on, those among them that a compaction has forgotten just now.
    pub(crate) fn history(
        &self,
        from: Revision,
    ) -> Result<impl Iterator<Item = Arc<ChangeSet>> + Send + use<>, Compacted> {
        let floor = self.history_floor();
        if from < floor {
            return Err(Compacted { floor });
        }
        let history = self.rows.history();
        let kept = history.since(from.max(history.floor()))?;
        Ok(self.tail.since(from).chain(kept))
    }

    /// Whether a read at `revision` can be answered; 0 stands for the present one.
    pub(crate) fn check_revision(&self, revision: u64) -> Result<(), Refusal> {
        if revision > self.revision().0 {
            return Err(Refusal::KvFutureRevision { revision });
        }
        if revision != 0 && revision < self.compacted().0 {
            let floor = self.compacted().0;
            return Err(Refusal::KvCompacted { floor });
        }
        Ok(())
    }

    /// The hash of the keys as they stood at `revision`; 0 stands for the present one.
    pub(crate) fn hash(&self, revision: u64) -> Result<KvHash, Refusal> {
        self.check_revision(revision)?;
        let revision = match revision {
            0 => self.revision(),
            revision => Revision(revision),
        };
        Ok(KvHash::new(self, revision))
    }

    /// The present row under a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Arc<Row>> {
        self.rows.get(key)
    }

    /// The present rows of a range, ascending.
    pub(crate) fn present<'a>(
        &'a self,
        key: &'a [u8],
        range_end: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)> + use<'a> {
        bounds(key, range_end)
            .into_iter()
            .flat_map(|bounds| self.rows.between(bounds))
    }

    /// The rows of a range as they stood at `revision`, ascending.
    fn past<'a>(
        &'a self,
        key: &'a [u8],
        range_end: &'a [u8],
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Arc<Row>)> + use<'a> {
        let bounds = bounds(key, range_end);
        bounds
            .into_iter()
            .flat_map(move |bounds| self.versions.standing(bounds, revision))
    }

    /// Puts a row, and gives what stood there.
    pub(crate) fn put(&mut self, key: Bytes, written: Written) -> Option<Arc<Row>> {
        self.write(key, Some(written))
    }

    /// Deletes a row, and gives it.
    pub(crate) fn delete(&mut self, key: Bytes) -> Option<Arc<Row>> {
        self.write(key, None)
    }

    fn write(&mut self, key: Bytes, written: Option<Written>) -> Option<Arc<Row>> {
        let revision = self.rows.revision().next();
        let change = self.rows.write(key, written)?;
        self.versions
            .keep(change.key.clone(), revision, change.after.clone());
        match (&change.before, &change.after) {
            (None, Some(_)) => self.key_bytes += taken_by_key(change.key.len()),
            (Some(_), None) => self.key_bytes -= taken_by_key(change.key.len()),
            _ => {}
        }
        let before = change.before.clone();
        self.leases.follow(&change);
        // Most transactions make one, and it is kept until a compaction: a vector that grows by itself has room for four.
        if self.changes.is_empty() {
            self.changes.reserve_exact(1);
        }
        self.changes.push(change);
        before
    }

    /// Whether no transaction is going on that has changed something.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.changes.is_empty()
    }

    /// Ends the transaction that is going on. `None` when it changed nothing.
    pub(crate) fn close(&mut self) -> Option<Arc<ChangeSet>> {
        let changes = std::mem::take(&mut self.changes);
        let set = self.rows.close(changes)?;
        self.compaction.record(&set);
        Some(set)
    }

    /// The leases, as rows.
    pub(crate) fn leases(&self) -> &Keyspace<Whole> {
        self.leases.rows()
    }

    /// The leases.
    pub(crate) fn lease_table(&self) -> &KvLeases {
        self.leases.table()
    }

    /// The keys that die with a lease, ascending.
    pub(crate) fn lease_keys(&self, lease: i64) -> impl Iterator<Item = &Bytes> + use<'_> {
        self.leases.keys(lease)
    }

    /// Grants a lease; there is none of this id. That is no change of the keyspace.
    pub(crate) fn grant(&mut self, lease: i64, ttl_s: u64) -> KvLease {
        self.leases.grant(lease, ttl_s)
    }

    /// Ends a lease and deletes its keys.
    pub(crate) fn end_lease(&mut self, lease: i64) {
        let doomed: Vec<Bytes> = self.leases.keys(lease).cloned().collect();
        for key in doomed {
            self.delete(key);
        }
        self.leases.end(lease);
    }

    /// All keys that have a lease.
    fn leased_keys(&self) -> impl Iterator<Item = &Bytes> + use<'_> {
        self.leases.leased_keys()
    }

    /// Users and roles, as rows.
    pub(crate) fn auth_rows(&self) -> &Keyspace<Whole> {
        self.auth.rows()
    }

    /// Users and roles.
    pub(crate) fn auth(&self) -> &KvAuth {
        &self.auth
    }

    /// Changes users and roles. That is no change of the keyspace.
    pub(crate) fn write_auth(&mut self, writes: impl IntoIterator<Item = AuthWrite>) {
        Arc::make_mut(&mut self.auth).write(writes.into_iter());
    }

    /// Whether users and roles are what their rows say, from scratch.
    pub(crate) fn auth_fits(&self) -> bool {
        self.auth.fits()
    }

    /// Whether leases and keys fit together, from scratch.
    pub(crate) fn leases_fit(&self) -> bool {
        self.leases.fit(self.rows.rows())
    }

    /// Versions that are kept, for tests and for who wants to know the memory.
    #[cfg(test)]
    fn versions(&self) -> usize {
        self.versions.by_key().len()
    }
}

/// What a range covers: see [`crate::KvRange::range_end`]. `None` is an empty range.
pub(crate) fn bounds<'a>(key: &'a [u8], range_end: &'a [u8]) -> Option<(Bound<&'a [u8]>, Bound<&'a [u8]>)> {
    match range_end {
        [] => Some((Bound::Included(key), Bound::Included(key))),
        [0] => Some((Bound::Included(key), Bound::Unbounded)),
        end if key < end => Some((Bound::Included(key), Bound::Excluded(end))),
        _ => None,
    }
}

#[cfg(test)]
mod tests;

//! Builds a store without a log: from an etcd database, or by bumping the revision of another store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Change, ChangeSet, History, Keyspace, Row, RowStorage, SharedRows};
use quorate_types::Revision;
use quorate_types::limits::KV_LEASE_TTL_S_MAX;

use crate::auth::AuthWrite;
use crate::auth::row::{AuthSettings, KvPermission, KvUser};
use crate::store::KvStore;

/// Collects the contents of an etcd database, and builds a state from them.
pub struct KvImport {
    revision: Revision,
    compacted: Revision,
    rows: SharedRows,
    history: Vec<(Revision, Vec<Change>)>,
    /// The changes of the compacted revision that the database still has.
    compacted_changes: Vec<Change>,
    has_all_compacted_changes: bool,
    /// TTLs in seconds, by lease id.
    leases: BTreeMap<i64, u64>,
    auth: Vec<AuthWrite>,
}

impl KvImport {
    /// Starts a state that is compacted at `compacted`, or not at all if that is 0.
    pub fn new(compacted: Revision) -> Self {
        Self {
            revision: compacted.max(Revision(1)),
            compacted,
            rows: SharedRows::new(),
            history: Vec::new(),
            compacted_changes: Vec::new(),
            has_all_compacted_changes: false,
            leases: BTreeMap::new(),
            auth: Vec::new(),
        }
    }

    /// Raises the current revision to at least `revision`.
    pub fn advance(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Puts a key's value and metadata (`row`), or deletes the key if `None`. Call this in revision order.
    pub fn change(&mut self, revision: Revision, key: Bytes, row: Option<Row>) {
        self.advance(revision);
        let (key, before, after) = match row {
            Some(row) => {
                let put = RowStorage::put(&mut self.rows, &key, |_| row);
                (put.key, put.before, Some(put.after))
            }
            None => match RowStorage::take(&mut self.rows, &key) {
                Some((key, before)) => (key, Some(before), None),
                None => ((&key).into(), None, None),
            },
        };
        let change = Change { key, before, after };
        if revision == self.compacted {
            self.compacted_changes.push(change);
            return;
        }
        if revision < self.compacted || (change.before.is_none() && change.after.is_none()) {
            return;
        }
        match self.history.last_mut() {
            Some((last, changes)) if *last == revision => changes.push(change),
            _ => self.history.push((revision, vec![change])),
        }
    }

    /// Declares that all changes of the compacted revision were imported, so that a watch may start there.
    pub fn mark_compacted_revision_complete(&mut self) {
        self.has_all_compacted_changes = true;
    }

    /// The number of keys after the changes so far.
    pub fn keys(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Adds a lease. Its id must not be 0.
    pub fn lease(&mut self, lease: i64, ttl_s: u64) {
        self.leases.insert(lease, ttl_s);
    }

    /// Creates each missing lease that a key refers to, with the longest TTL. Returns their ids.
    pub fn add_missing_leases(&mut self) -> Vec<i64> {
        let used = self.rows.values().map(|row| row.lease);
        let missing: BTreeSet<i64> = used
            .filter(|lease| *lease != 0 && !self.leases.contains_key(lease))
            .collect();
        self.leases
            .extend(missing.iter().map(|lease| (*lease, KV_LEASE_TTL_S_MAX)));
        missing.into_iter().collect()
    }

    /// Adds a user.
    pub fn user(&mut self, name: String, user: KvUser) {
        self.auth.push(AuthWrite::User(name, Some(user)));
    }

    /// Adds a role. Its permissions must be sorted by key.
    pub fn role(&mut self, name: String, permissions: Vec<KvPermission>) {
        self.auth.push(AuthWrite::Role(name, Some(permissions)));
    }

    /// Sets whether authentication is on, and the auth revision.
    ///
    /// There is no key to sign tokens with until the first login sets a random one. A key derived from
    /// the file would let everyone who has the file forge a token.
    pub fn auth(&mut self, is_on: bool, revision: u64) {
        self.auth.push(AuthWrite::Settings(AuthSettings {
            is_on,
            revision,
            signing_key: None,
            enabled_at_revision: 0,
        }));
    }

    /// Builds the store.
    pub fn finish(mut self) -> KvStore {
        // Compact all history if it ends before the current revision, or watchers would never catch up.
        let end = self.history.last().map_or(Revision(1), |(revision, _)| *revision);
        if end < self.revision && self.compacted < self.revision {
            self.compacted = self.revision;
            self.has_all_compacted_changes = false;
            self.history.clear();
        }
        let sets = self.history.into_iter().map(|(revision, changes)| ChangeSet {
            revision,
            changes: changes.into(),
        });
        let history = History::restored(self.compacted.next(), sets.map(Arc::new));
        let mut store = with_keys(&KvStore::default(), self.revision, self.rows, history);
        if self.has_all_compacted_changes && self.compacted > Revision(0) {
            store.restore_compacted_set(self.compacted_changes);
        }
        for (lease, ttl_s) in self.leases {
            store.grant(lease, ttl_s, None);
        }
        store.write_auth(self.auth);
        store
    }
}

impl KvStore {
    /// A copy of the store advanced to `revision` and compacted at it. `revision` must not be in the past.
    #[must_use]
    pub fn at_revision(&self, revision: Revision) -> Self {
        let history = History::restored(revision.next(), []);
        let mut store = with_keys(self, revision, self.rows().rows().clone(), history);
        if revision > self.revision() {
            // No write created this revision, so its change set is empty.
            store.restore_compacted_set(Vec::new());
        }
        store
    }
}

/// Returns a store with the given keys, and with the leases, users and roles of `store`.
fn with_keys(store: &KvStore, revision: Revision, rows: SharedRows, history: History) -> KvStore {
    let parts = |keyspace: &Keyspace<SharedRows>| (keyspace.revision(), keyspace.rows().clone());
    let (leases, auth) = (parts(store.leases()), parts(store.auth_rows()));
    KvStore::from_parts(revision, rows, history, leases, auth).expect("existing auth rows decode")
}

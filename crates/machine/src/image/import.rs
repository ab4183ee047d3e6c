//! States for a new cluster that no log has produced: one imported from etcd, and one with bumped revisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_types::limits::{KV_LEASE_TTL_S_MAX, KV_RESTORED_REVISION_MAX};
use quorate_types::{Index, Revision};

use super::Image;
use crate::command::Command;
use crate::feature;
use crate::keyspace::{Change, ChangeSet, History, Keyspace, KeyspaceTag, Packed, Row, Shelf, Whole};
use crate::machine::Machine;
use crate::user::{AuthHead, AuthWrite, KvPermission, KvUser, User};

/// Collects the contents of an etcd database, and builds a state from them.
pub struct KvImport {
    revision: Revision,
    compacted: Revision,
    rows: Whole,
    history: Vec<ChangeSet>,
    /// TTLs in seconds, by lease id.
    leases: BTreeMap<i64, u64>,
    auth: Vec<AuthWrite>,
}

impl KvImport {
    /// Starts a state that is compacted at `compacted`, or not at all if that is 0.
    #[must_use]
    pub fn new(compacted: Revision) -> Self {
        Self {
            revision: compacted.max(Revision(1)),
            compacted,
            rows: Whole::new(),
            history: Vec::new(),
            leases: BTreeMap::new(),
            auth: Vec::new(),
        }
    }

    /// Raises the current revision to at least `revision`.
    pub fn advance(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision);
    }

    /// Puts a row, or deletes it with `None`. Calls must come in the order of their revisions.
    pub fn change(&mut self, revision: Revision, key: Bytes, row: Option<Row>) {
        self.advance(revision);
        let (key, before, after) = match row {
            Some(row) => {
                let put = Shelf::put(&mut self.rows, key, |_| row);
                (put.key, put.before, Some(put.after))
            }
            None => {
                let before = Shelf::take(&mut self.rows, &key);
                (key, before, None)
            }
        };
        if revision <= self.compacted || (before.is_none() && after.is_none()) {
            return;
        }
        let change = Change { key, before, after };
        match self.history.last_mut() {
            Some(last) if last.revision == revision => last.changes.push(change),
            _ => self.history.push(ChangeSet {
                revision,
                changes: vec![change],
            }),
        }
    }

    /// The number of keys after the changes so far.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Adds a lease. Its id must not be 0.
    pub fn lease(&mut self, lease: i64, ttl_s: u64) {
        self.leases.insert(lease, ttl_s);
    }

    /// Adds, with the longest TTL, each lease that a key refers to and that does not exist. Returns their ids.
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
    /// There is no secret to sign tokens with until the first login sets a random one. A secret derived from the file
    /// would let everyone who has the file forge a token.
    pub fn auth(&mut self, is_on: bool, revision: u64) {
        self.auth.push(AuthWrite::Head(AuthHead {
            is_on,
            revision,
            secret: None,
            enabled_at: 0,
        }));
    }

    /// Builds the state. Its feature level is fixed, so that later releases build the same state from the same file.
    #[must_use]
    pub fn finish(mut self) -> Image {
        let level = feature::ETCD_OPERATIONS;
        let raise = Command::RaiseFeatureLevel { level }.encode(0, None);
        let mut machine = Machine::genesis();
        machine.skip(Index(0)).expect("the first entry");
        machine.apply(Index(1), &raise).expect("a known level");

        // A watcher catches up by reading the history to its end, so that must be the current revision.
        let end = self.history.last().map_or(Revision(1), |set| set.revision);
        if end < self.revision {
            self.compacted = self.revision;
            self.history.clear();
        }
        let history = History::restored(self.compacted.next(), self.history);
        let mut user = with_keys(&User::new(), self.revision, self.rows, history);
        for (lease, ttl_s) in self.leases {
            user.grant(lease, ttl_s);
        }
        user.write_auth(self.auth);
        let mut image = machine.image();
        Arc::make_mut(&mut image.state).user = user;
        image
    }
}

impl Image {
    /// Adds `amount` to the revisions of the etcd keys and of the coordinator metadata, and compacts both there. A watcher
    /// that resumes from an earlier revision then gets an error and reads the state again.
    ///
    /// Returns `None` if a revision would become too large.
    #[must_use]
    pub fn with_bumped_revisions(mut self, amount: u64) -> Option<Self> {
        let bumped = |revision: Revision| {
            let sum = revision.0.checked_add(amount)?;
            (sum <= KV_RESTORED_REVISION_MAX).then_some(Revision(sum))
        };
        let no_history = |revision: Revision| History::restored(revision.next(), []);
        let (keys, meta) = (bumped(self.kv_revision())?, bumped(self.revision())?);
        let state = Arc::make_mut(&mut self.state);

        let rows = state.user.rows().rows().clone();
        state.user = with_keys(&state.user, keys, rows, no_history(keys));

        let mut rows = Packed::default();
        for (key, row) in state.meta.drain() {
            Shelf::put(&mut rows, key, |_| Arc::unwrap_or_clone(row));
        }
        state.meta = Keyspace::from_parts(KeyspaceTag::Meta, meta, rows, no_history(meta));
        Some(self)
    }
}

/// The leases, users and roles of `user`, with other keys.
fn with_keys(user: &User, revision: Revision, rows: Whole, history: History) -> User {
    let parts = |keyspace: &Keyspace<Whole>| (keyspace.revision(), keyspace.rows().clone());
    let (leases, auth) = (parts(user.leases()), parts(user.auth_rows()));
    User::from_parts(revision, rows, history, leases, auth).expect("the users of a state can be read")
}

//! A 128-bit digest of the state, updated in O(1) for each change.
//!
//! Replicas that applied the same log have the same digest at the same index. It covers everything that they
//! must agree on: rows, counters, clients and their cached results, log time, feature level, log position and
//! history floor. The digest of a collection of items is the wrapping sum of their xxh3-128 hashes, so one
//! item can be added or removed on its own. The digest detects divergence and corruption, but not tampering.

use quorate_types::{ClientId, Revision};
use xxhash_rust::xxh3::xxh3_128;

use crate::feature;
use crate::keyspace::{KeyspaceTag, RowRef};
use crate::state::State;

/// The input of a hash. Variable-length fields have a length prefix, so that the encoding is unambiguous.
struct Input(Vec<u8>);

impl Input {
    /// `kind` separates the hashes of different kinds of item.
    fn new(kind: u8, capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity + 1);
        bytes.push(kind);
        Self(bytes)
    }

    fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    fn wide(mut self, number: u128) -> Self {
        self.0.extend_from_slice(&number.to_le_bytes());
        self
    }

    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.0.extend_from_slice(bytes);
        self
    }

    /// Adds the etcd keys, leases and users, each only if the feature level includes it.
    fn kv_store(self, state: &State) -> Self {
        if state.head.feature_level < feature::KV {
            return self;
        }
        let rows = state.kv.rows();
        let keys = self
            .number(u64::from(rows.tag().number()))
            .number(rows.revision().0)
            .wide(rows.digest())
            .number(rows.history().floor().0)
            .number(rows.history().changes() as u64);
        if state.head.feature_level < feature::KV_LEASES {
            return keys;
        }
        let leases = state.kv.leases();
        let leases = keys
            .number(u64::from(leases.tag().number()))
            .number(leases.revision().0)
            .wide(leases.digest());
        if state.head.feature_level < feature::KV_AUTH {
            return leases;
        }
        let auth = state.kv.auth_rows();
        leases
            .number(u64::from(auth.tag().number()))
            .number(auth.revision().0)
            .wide(auth.digest())
    }

    fn digest(self) -> u128 {
        xxh3_128(&self.0)
    }
}

/// A row of a keyspace.
pub(crate) fn row(keyspace: KeyspaceTag, key: &[u8], row: RowRef<'_>) -> u128 {
    let input = Input::new(b'r', 56 + key.len() + row.value.len())
        .number(u64::from(keyspace.number()))
        .bytes(key)
        .number(row.create_revision.0)
        .number(row.mod_revision.0)
        .number(row.version)
        .bytes(row.value);
    match keyspace {
        KeyspaceTag::Meta | KeyspaceTag::Leases | KeyspaceTag::Auth => input.digest(),
        KeyspaceTag::Kv => input.number(row.lease.cast_unsigned()).digest(),
    }
}

/// The etcd keys at a revision. `sum` is the wrapping sum of their row digests.
pub(crate) fn keys(revision: Revision, sum: u128) -> u128 {
    Input::new(b'k', 24).number(revision.0).wide(sum).digest()
}

/// A registered client, without its cached results.
pub(crate) fn client(id: ClientId, floor: u64, last_used_ms: u64) -> u128 {
    Input::new(b'c', 32)
        .wide(id.0)
        .number(floor)
        .number(last_used_ms)
        .digest()
}

/// A cached result.
pub(crate) fn answer(id: ClientId, sequence: u64, answer: &[u8]) -> u128 {
    Input::new(b'a', 32 + answer.len())
        .wide(id.0)
        .number(sequence)
        .bytes(answer)
        .digest()
}

/// A recently evicted client.
pub(crate) fn retired(id: ClientId) -> u128 {
    Input::new(b'e', 16).wide(id.0).digest()
}

/// The state without the log position and log time, which advance even when an entry changes nothing.
///
/// Feature levels above [`feature::WORK`] are ignored. Raising them changes no rows, and a newer build raises
/// them as soon as it restores a backup, which must not change this digest.
pub(crate) fn content(state: &State) -> u128 {
    let meta = &state.meta;
    Input::new(b'd', 128)
        .number(u64::from(meta.tag().number()))
        .number(meta.revision().0)
        .wide(meta.digest())
        .number(meta.history().floor().0)
        .number(meta.history().changes() as u64)
        .number(state.head.last_id)
        .number(state.head.last_epoch)
        .number(u64::from(state.head.feature_level.min(feature::WORK)))
        .wide(state.clients.digest())
        .kv_store(state)
        .digest()
}

/// The whole state.
pub(crate) fn state(state: &State) -> u128 {
    let meta = &state.meta;
    Input::new(b's', 160)
        .number(u64::from(meta.tag().number()))
        .number(meta.revision().0)
        .wide(meta.digest())
        .number(meta.history().floor().0)
        .number(meta.history().changes() as u64)
        .number(state.head.last_id)
        .number(state.head.last_epoch)
        .number(u64::from(state.head.feature_level))
        .number(state.log_time.0)
        .number(u64::from(state.position.is_some()))
        .number(state.position.map_or(0, |index| index.0))
        .wide(state.clients.digest())
        .kv_store(state)
        .digest()
}

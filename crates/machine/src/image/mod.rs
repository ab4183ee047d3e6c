//! Defines [`StateImage`], an immutable, read-only view of the replicated state.
//!
//! Any number of threads can read an image without locks. A lookup costs O(log n), and a page of a listing
//! costs in proportion to its rows. The code that hands out an image must ensure that it is recent enough for
//! the read.

mod kv;

use std::ops::Deref;
use std::sync::Arc;

use crate::outcome::decode_outcome;
use crate::snapshot::size;
use crate::snapshot::write::write;
use bytes::Bytes;
use quorate_coordinator::CoordinatorState;
use quorate_state::Inconsistency;
use quorate_types::{ClientId, Index};

use crate::clients::IdleClient;
use crate::reply::Outcome;
use crate::state::State;
use crate::{audit, digest};

/// An immutable copy of the state, which dereferences to the coordinator's part. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct StateImage {
    /// An `Arc` keeps images small: every read clones one, and many futures hold one.
    pub(crate) state: Arc<State>,
}

impl Deref for StateImage {
    type Target = CoordinatorState;

    fn deref(&self) -> &CoordinatorState {
        &self.state.coordinator
    }
}

/// The number of objects of each kind in a state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Databases.
    pub databases: u64,
    /// Collections in all databases.
    pub collections: u64,
    /// Partitions of all collections.
    pub partitions: u64,
    /// Aliases in all databases.
    pub aliases: u64,
    /// Live sessions.
    pub sessions: u64,
    /// Registered clients.
    pub clients: u64,
    /// Results cached for the retries of those clients.
    pub answers: u64,
    /// Rows of all tables, plus etcd keys.
    pub rows: u64,
    /// Bytes of all keys and values.
    pub row_bytes: u64,
    /// Changes kept for watchers.
    pub history_changes: u64,
    /// Bytes of keys and values in these changes, both old and new versions. Data shared with a current row
    /// is counted again.
    pub history_bytes: u64,
}

/// The applied index, counters and digests.
impl StateImage {
    pub(crate) fn new(state: State) -> Self {
        Self {
            state: Arc::new(state),
        }
    }

    /// Index of the last entry that the image includes; `None` before the first.
    pub fn applied_index(&self) -> Option<Index> {
        self.state.applied_index
    }

    /// The digest of everything that replicas must agree on at this index. O(1).
    pub fn digest(&self) -> u128 {
        digest::state(&self.state)
    }

    /// The digest without the log position and log time. A cluster restored from a backup has the backup's
    /// content digest until its state changes. O(1).
    pub fn content_digest(&self) -> u128 {
        digest::content(&self.state)
    }

    /// Checks that every row decodes, that indexes match their objects, and that counts and digests are
    /// correct. O(n log n), so it is meant for tests and for diagnosing a replica.
    pub fn audit(&self) -> Result<(), Inconsistency> {
        audit::state(&self.state)
    }

    /// The number of objects of each kind. O(1).
    pub fn counts(&self) -> Counts {
        let State {
            coordinator,
            kv,
            clients,
            ..
        } = &*self.state;
        let (meta, counts) = (&coordinator.metadata.rows, coordinator.object_counts);
        Counts {
            databases: counts.databases,
            collections: counts.collections,
            partitions: counts.partitions,
            aliases: counts.aliases,
            sessions: counts.sessions,
            clients: clients.len() as u64,
            answers: clients.result_count() as u64,
            rows: (meta.row_count() + kv.rows().row_count()) as u64,
            row_bytes: meta.bytes() + kv.rows().bytes(),
            history_changes: (meta.history().changes() + kv.rows().history().changes()) as u64,
            history_bytes: (meta.history().bytes() + kv.rows().history().bytes()) as u64,
        }
    }
}

/// Request ids, feature levels and snapshots.
impl StateImage {
    /// Whether a client is registered.
    pub fn is_registered(&self, client: ClientId) -> bool {
        self.state.clients.get(client).is_some()
    }

    /// The cached result of a request; `None` if there is none, or the client has acknowledged it.
    pub fn cached_result(&self, client: ClientId, sequence: u64) -> Option<Outcome> {
        decode_outcome(self.state.clients.get(client)?.results.get(&sequence)?)
    }

    /// The clients that the leader should evict, at most one command's worth: idle ones, and the least
    /// recently used above the limit. Scans all clients, so do not call it for every entry.
    pub fn clients_to_evict(&self) -> Vec<IdleClient> {
        self.state.clients.to_evict(self.state.metadata().log_time)
    }

    /// Like [`Self::clients_to_evict`], but no client counts as idle.
    pub fn clients_above_limit(&self) -> Vec<IdleClient> {
        self.state.clients.to_evict(quorate_types::LogTime(0))
    }

    /// Drops the metadata history, to save memory in an image that is held for a long time. The returned
    /// image's digest no longer matches the digest of any replica.
    #[must_use]
    pub fn without_history(mut self) -> Self {
        Arc::make_mut(&mut self.state)
            .coordinator
            .metadata
            .rows
            .clear_history();
        self
    }

    /// Drops the etcd store and the clients. An image that is renewed only when the coordinator's state changes
    /// would otherwise keep every value that has been overwritten since.
    #[must_use]
    pub fn coordinator_only(self) -> Self {
        let state = State {
            coordinator: self.state.coordinator.clone(),
            kv: Default::default(),
            clients: Default::default(),
            applied_index: self.state.applied_index,
        };
        Self {
            state: Arc::new(state),
        }
    }

    /// The size of a snapshot of this state, or a little more. O(1).
    pub fn estimated_snapshot_bytes(&self) -> u64 {
        size::estimate(&self.state)
    }

    /// The whole state as records for [`Machine::restore`](crate::Machine::restore). Each record is an
    /// envelope with one protobuf message, of bounded size unless a single row is larger. The caller frames
    /// the records to store or send them. The iterator does not borrow the image.
    pub fn snapshot_records(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        quorate_types::planted_bug!(SnapshotOmitsResults => {
            // A deliberate bug, which the simulation must detect: the snapshot omits the clients.
            let clients = Default::default();
            return write(&State { clients, ..State::clone(&self.state) });
        });
        write(&self.state)
    }
}

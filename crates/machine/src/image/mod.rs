//! Images: immutable copies of the state for readers.
//!
//! Any number of threads can read an image without locks. A lookup costs O(log n), and a page costs in
//! proportion to its rows. The code that hands out an image must ensure that it is recent enough for the
//! read.

mod catalog;
mod data;
mod import;
mod index;
mod kv;
mod operations;
mod query;
mod roles;
mod sessions;
mod work;

use std::sync::Arc;

use bytes::Bytes;
use quorate_types::{Index, LogTime, Revision};

use crate::audit::{self, Damage};
use crate::domain::timestamp;
use crate::keyspace::{Compacted, HistoryIter, Row};
use crate::resource::{Resource, ResourceKind};
use crate::state::State;
use crate::work::leadership;
use crate::{digest, snapshot};

pub use import::KvImport;

/// An immutable copy of the state. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct Image {
    /// Behind a pointer, because every read clones an image, and a large one would enlarge every future that
    /// holds it.
    state: Arc<State>,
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

/// Position, counters and digests.
impl Image {
    pub(crate) fn new(state: State) -> Self {
        Self {
            state: Arc::new(state),
        }
    }

    /// Index of the last entry that the image includes; `None` before the first.
    #[must_use]
    pub fn position(&self) -> Option<Index> {
        self.state.position
    }

    /// Revision of the metadata.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.state.meta.revision()
    }

    /// The highest proposer timestamp in the log so far.
    #[must_use]
    pub fn log_time(&self) -> LogTime {
        self.state.log_time
    }

    /// The Unix time, in milliseconds, from which no timestamp has been allocated.
    #[must_use]
    pub fn timestamp_bound_ms(&self) -> u64 {
        timestamp::bound_ms(&self.state.meta)
    }

    /// The replicated feature level.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.state.head.feature_level
    }

    /// The last id that was allocated, for any kind of object. Objects created later have larger ids.
    #[must_use]
    pub fn last_id(&self) -> u64 {
        self.state.head.last_id
    }

    /// The digest of everything that replicas must agree on at this position. O(1).
    #[must_use]
    pub fn digest(&self) -> u128 {
        digest::state(&self.state)
    }

    /// The digest without the log position and log time. A cluster restored from a backup has the backup's
    /// content digest until its state changes. O(1).
    #[must_use]
    pub fn content_digest(&self) -> u128 {
        digest::content(&self.state)
    }

    /// Checks that every row decodes, that indexes match their objects, and that counts and digests are
    /// correct. O(n log n), so it is meant for tests and for diagnosing a replica.
    ///
    /// # Errors
    /// [`Damage`] names the first inconsistency.
    pub fn audit(&self) -> Result<(), Damage> {
        audit::state(&self.state)
    }

    /// The number of objects of each kind. O(1).
    #[must_use]
    pub fn counts(&self) -> Counts {
        let State {
            meta,
            kv,
            head,
            clients,
            ..
        } = &*self.state;
        Counts {
            databases: head.tally.databases,
            collections: head.tally.collections,
            partitions: head.tally.partitions,
            aliases: head.tally.aliases,
            sessions: head.tally.sessions,
            clients: clients.len() as u64,
            answers: clients.answers() as u64,
            rows: (meta.len() + kv.rows().len()) as u64,
            row_bytes: meta.bytes() + kv.rows().bytes(),
            history_changes: (meta.history().changes() + kv.rows().history().changes()) as u64,
            history_bytes: (meta.history().bytes() + kv.rows().history().bytes()) as u64,
        }
    }
}

/// Watches and snapshots.
impl Image {
    /// All changes from revision `from` on; none if `from` is in the future. The iterator does not borrow the
    /// image.
    ///
    /// # Errors
    /// [`Compacted`] names the floor when `from` lies below it.
    pub fn history(&self, from: Revision) -> Result<HistoryIter, Compacted> {
        self.state.meta.history().since(from)
    }

    /// The first revision whose changes are kept.
    #[must_use]
    pub fn history_floor(&self) -> Revision {
        self.state.meta.history().floor()
    }

    /// Drops the metadata history, to save memory in an image that is held for a long time. The digest of the
    /// result matches no replica's.
    #[must_use]
    pub fn without_history(mut self) -> Self {
        Arc::make_mut(&mut self.state).meta.clear_history();
        self
    }

    /// The current resources of a kind in key order, each with the revision of its last change. The iterator
    /// does not borrow the image.
    pub fn resources(&self, kind: ResourceKind) -> impl Iterator<Item = (Revision, Resource)> + Send + use<> {
        let meta = &self.state.meta;
        let rows: Box<dyn Iterator<Item = (Bytes, Arc<Row>)> + Send> = match kind {
            // These rows share their table with all other assignments, of which there may be millions.
            ResourceKind::ShardLeadership => Box::new(leadership::rows(meta)),
            _ => Box::new(meta.cursor(kind.prefix())),
        };
        rows.filter_map(|(key, row)| Some((row.mod_revision, Resource::read(&key, &row.value)?)))
    }

    /// The whole state as records for [`Machine::restore`](crate::Machine::restore). Each record is an
    /// envelope with one protobuf message, of bounded size unless a single row is larger. The caller frames
    /// the records to store or send them. The iterator does not borrow the image.
    pub fn snapshot_records(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        quorate_types::sabotage!(SnapshotForgets => {
            let clients = Default::default();
            return snapshot::write(&State { clients, ..State::clone(&self.state) });
        });
        snapshot::write(&self.state)
    }
}

//! The whole state as one value. Cloning is O(1), because the large parts are persistent maps.

use quorate_types::{Index, LogTime, Revision};

use crate::clients::Clients;
use crate::feature;
use crate::keyspace::{Keyspace, KeyspaceTag};
use crate::user::KvStore;

/// The replicated state.
#[derive(Debug, Clone)]
pub(crate) struct State {
    /// The typed rows of the coordinator.
    pub(crate) meta: Keyspace,
    /// The etcd store, which is empty below its feature level.
    pub(crate) kv: KvStore,
    pub(crate) head: Head,
    /// The registered clients and their cached results.
    pub(crate) clients: Clients,
    /// The highest proposer timestamp in the log so far.
    pub(crate) log_time: LogTime,
    /// Index of the last entry; `None` before the first.
    pub(crate) position: Option<Index>,
}

/// Counters outside the rows. A transaction stages them with its writes, but they change no revision and
/// notify no watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    /// The last id that was allocated, for any kind of object.
    pub(crate) last_id: u64,
    /// The last epoch that was allocated.
    pub(crate) last_epoch: u64,
    /// The replicated feature level.
    pub(crate) feature_level: u32,
    pub(crate) tally: Tally,
}

/// The number of objects of each kind. Snapshots omit these counts, and a restore recomputes them from the
/// rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) databases: u64,
    pub(crate) collections: u64,
    pub(crate) partitions: u64,
    pub(crate) aliases: u64,
    pub(crate) sessions: u64,
    /// Sum over all collections of shards times partitions.
    pub(crate) capacity: u64,
}

impl State {
    /// A state without rows, not even the default database.
    pub(crate) fn empty() -> Self {
        Self {
            meta: Keyspace::new(KeyspaceTag::Meta, Revision(0), Revision(1)),
            kv: KvStore::new(),
            head: Head {
                last_id: 0,
                last_epoch: 0,
                feature_level: feature::FEATURE_LEVEL_FIRST,
                tally: Tally::default(),
            },
            clients: Clients::default(),
            log_time: LogTime(0),
            position: None,
        }
    }

    /// The index that the next entry must have.
    pub(crate) fn next_index(&self) -> Index {
        self.position.map_or(Index(0), |last| Index(last.0 + 1))
    }
}

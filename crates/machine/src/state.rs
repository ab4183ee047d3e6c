//! The whole replicated state as one value. Cloning is O(1), because the large parts are persistent maps.

use quorate_coordinator::CoordinatorState;
use quorate_kv::KvStore;
use quorate_state::{Metadata, feature};
use quorate_types::{Index, Revision};

use crate::clients::Clients;

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The coordinator's state. Its metadata also holds etcd's alarms and pending members.
    pub(crate) coordinator: CoordinatorState,
    /// The etcd store, which is empty until the cluster's feature level enables it.
    pub(crate) kv: KvStore,

    /// The registered clients and their cached results.
    pub(crate) clients: Clients,

    /// `None` before the first log entry.
    pub(crate) applied_index: Option<Index>,
}

impl State {
    pub(crate) fn metadata(&self) -> &Metadata {
        &self.coordinator.metadata
    }

    /// Advances etcd's keys and the metadata to these revisions, and compacts both there.
    pub(crate) fn jump_to_revisions(&mut self, keys: Revision, meta: Revision) {
        // Below this level, a snapshot omits the keys' revision.
        if self.coordinator.feature_level() >= feature::KV {
            self.kv = self.kv.at_revision(keys);
        }
        let metadata = &mut self.coordinator.metadata;
        metadata.rows = metadata.rows.at_revision(meta);
    }

    /// The index that the next entry must have.
    pub(crate) fn next_index(&self) -> Index {
        self.applied_index.map_or(Index(0), |last| Index(last.0 + 1))
    }
}

//! The whole replicated state as one value. Cloning is O(1), because the large parts are persistent maps.

use quorate_coordinator::CoordinatorState;
use quorate_kv::KvStore;
use quorate_state::Metadata;
use quorate_types::Index;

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

    /// The index that the next entry must have.
    pub(crate) fn next_index(&self) -> Index {
        self.applied_index.map_or(Index(0), |last| Index(last.0 + 1))
    }
}

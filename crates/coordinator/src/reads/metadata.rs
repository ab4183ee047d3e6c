//! Reads of the counters, and of the resources and changes that watchers see.

use std::sync::Arc;

use bytes::Bytes;
use quorate_state::{Compacted, HistoryIter, Row};
use quorate_types::{LogTime, Revision};

use crate::resource::{Resource, ResourceKind};
use crate::state::CoordinatorState;
use crate::timestamp;
use crate::work::leadership;

impl CoordinatorState {
    /// Revision of the metadata.
    pub fn revision(&self) -> Revision {
        self.metadata.rows.revision()
    }

    /// The latest wall-clock time that a leader has written into an applied log entry.
    pub fn log_time(&self) -> LogTime {
        self.metadata.log_time
    }

    /// All allocated timestamps are before this Unix time, in milliseconds.
    pub fn timestamp_bound_ms(&self) -> u64 {
        timestamp::bound_ms(&self.metadata.rows)
    }

    /// The feature level, which enables new commands as etcd's cluster version does.
    pub fn feature_level(&self) -> u32 {
        self.metadata.counters.feature_level
    }

    /// The last id that was allocated, for any kind of object. Objects created later have larger ids.
    pub fn last_id(&self) -> u64 {
        self.metadata.counters.last_id
    }

    /// All changes from revision `from` on; none if `from` is in the future. The iterator does not borrow the
    /// state. Fails with [`Compacted`], with the oldest retained revision, if `from` is older than that.
    pub fn history(&self, from: Revision) -> Result<HistoryIter, Compacted> {
        self.metadata.rows.history().iter_from(from)
    }

    /// The first revision whose changes are kept.
    pub fn history_floor(&self) -> Revision {
        self.metadata.rows.history().floor()
    }

    /// The current resources of a kind in key order, each with the revision of its last change. The iterator
    /// does not borrow the state.
    pub fn resources(&self, kind: ResourceKind) -> impl Iterator<Item = (Revision, Resource)> + Send + use<> {
        let keyspace = &self.metadata.rows;
        let rows: Box<dyn Iterator<Item = (Bytes, Arc<Row>)> + Send> = match kind {
            // These rows share their table with all other assignments, of which there may be millions.
            ResourceKind::ShardLeadership => Box::new(leadership::candidate_rows(keyspace)),
            _ => Box::new(keyspace.cursor(kind.prefix())),
        };
        rows.filter_map(|(key, row)| Some((row.mod_revision, Resource::decode_row(&key, &row.value)?)))
    }
}

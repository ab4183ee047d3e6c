//! Stores the [`Load`] of each loaded collection: its served partitions, its replicas and their groups.
//!
//! As in Milvus (`internal/querycoordv2/{services.go,job/job_load.go,job/job_release.go}`), loading a loaded
//! collection is not an error, and may change its number of replicas. Releasing its last partition releases
//! the collection. Releasing a collection or partition that is not loaded is not an error.

use quorate_state::{Rows, Table, TableTag, truncated};
use quorate_types::LogTime;

use super::partitions::LoadedPartitions;
use crate::object_id::{CollectionId, QueryReplicaId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::vector::catalog::collection::Collection;

pub(crate) const LOADS: Table<CollectionId, Load> = Table::new(TableTag::Load);

/// A collection that is loaded, wholly or in part.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Load {
    pub collection: CollectionId,
    pub partitions: LoadedPartitions,
    /// The replicas, in id order. Never empty.
    pub replicas: Vec<QueryReplica>,
    /// The log time at which the collection was loaded. A later change of the load does not update it.
    pub since: LogTime,
}

/// One served copy of a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryReplica {
    /// The replica id.
    pub id: QueryReplicaId,
    /// The group whose nodes serve it.
    pub resource_group: String,
}

impl Load {
    /// A replica by its id.
    pub fn replica(&self, id: QueryReplicaId) -> Option<&QueryReplica> {
        self.replicas.iter().find(|replica| replica.id == id)
    }
}

pub(crate) fn get(rows: &impl Rows, collection: CollectionId) -> Option<Load> {
    LOADS.get(rows, collection)
}

pub(crate) fn require_loaded(rows: &impl Rows, collection: &Collection) -> Result<Load, Rejection> {
    get(rows, collection.id).ok_or_else(|| Rejection::CollectionNotLoaded {
        collection: truncated(&collection.name),
    })
}

pub(crate) fn all_after<R: Rows>(rows: &R, after: CollectionId) -> impl Iterator<Item = Load> + use<'_, R> {
    let after = LOADS.key(after);
    LOADS
        .scan(rows, LOADS.table_prefix(), Some(&after))
        .map(|(_, load)| load)
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Load> {
    LOADS.decode(key, value)
}

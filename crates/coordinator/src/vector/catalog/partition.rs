//! Partitions: the parts of a collection that can be loaded and dropped separately.
//!
//! As in Milvus (`internal/rootcoord/{create,drop}_partition_task.go`, and the proxy's tasks of the same
//! names), a collection has a default partition that cannot be dropped, and others that can be created and
//! dropped. With a partition key, it has a fixed set of partitions instead. Creating an existing partition
//! and dropping a missing one are not errors.

use quorate_state::{Page, PageRequest, Rows, ScopedName, Table, TableTag, truncated};
use quorate_types::LogTime;

use super::collection::{self, Collection};
use crate::object_id::{CollectionId, PartitionId};
use crate::rejection::CoordinatorRejection as Rejection;

pub(crate) const PARTITIONS: Table<(CollectionId, PartitionId), Partition> = Table::new(TableTag::Partition);
pub(crate) const BY_NAME: Table<ScopedName<CollectionId>, PartitionId> = Table::new(TableTag::PartitionName);

/// The partition that a collection without a partition key always has.
pub const DEFAULT_PARTITION: &str = "_default";

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Partition {
    pub id: PartitionId,
    pub collection_id: CollectionId,
    /// The name, which is unique in the collection.
    pub name: String,
    pub created_at: LogTime,
}

pub(crate) fn exists(rows: &impl Rows, collection: CollectionId, id: PartitionId) -> bool {
    PARTITIONS.has(rows, (collection, id))
}

pub(crate) fn has(rows: &impl Rows, database: &str, collection: &str, name: &str) -> Result<bool, Rejection> {
    let collection = collection::find(rows, database, collection)?;
    Ok(BY_NAME.has(rows, (collection, name)))
}

pub(crate) fn describe(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    name: &str,
) -> Result<Partition, Rejection> {
    let collection = collection::describe(rows, database, collection)?;
    let id = find(rows, &collection, name)?;
    Ok(PARTITIONS
        .get(rows, (collection.id, id))
        .expect("the index refers to an existing partition"))
}

pub(crate) fn find(rows: &impl Rows, collection: &Collection, name: &str) -> Result<PartitionId, Rejection> {
    let id = BY_NAME.get(rows, (collection.id, name));
    id.ok_or_else(|| Rejection::PartitionNotFound {
        collection: truncated(&collection.name),
        name: truncated(name),
    })
}

pub(crate) fn get(rows: &impl Rows, collection: CollectionId, id: PartitionId) -> Option<Partition> {
    PARTITIONS.get(rows, (collection, id))
}

/// Lists partitions in id order, which is the order of creation.
pub(crate) fn list(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    page: &PageRequest,
) -> Result<Page<Partition>, Rejection> {
    let collection = collection::find(rows, database, collection)?;
    page.read(PARTITIONS, rows, PARTITIONS.prefix(collection), |partition| {
        partition
    })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Partition> {
    PARTITIONS.decode(key, value)
}

pub(crate) fn decode_name_row(key: &[u8], value: &[u8]) -> Option<PartitionId> {
    BY_NAME.decode(key, value)
}

pub(crate) fn name_key(partition: &Partition) -> Vec<u8> {
    BY_NAME.key((partition.collection_id, &partition.name))
}

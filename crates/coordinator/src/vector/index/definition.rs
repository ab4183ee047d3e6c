//! Stores and reads the definitions of the indexes on collection fields.
//!
//! As in Milvus (`internal/datacoord/index_meta.go`, `internal/proxy/task_index.go`), a field has at most one
//! index, and an unnamed index is named after its field. Creating an identical index again returns its id,
//! and dropping a missing one is not an error. Milvus alters and drops an index only while the collection is
//! not loaded. Quorate also allows that while it is loaded: the query nodes then reload its segments.

use quorate_format::v1;
use quorate_state::{Page, PageRequest, Rows, Table, TableTag, stored_row, truncated};
use quorate_types::LogTime;

use super::rules::{IndexType, MetricType};
use crate::object_id::{CollectionId, IndexId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::properties::Properties;

pub(crate) const INDEXES: Table<(CollectionId, IndexId), FieldIndex> = Table::new(TableTag::Index);

/// An index of a collection's field.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct FieldIndex {
    pub collection: CollectionId,
    pub id: IndexId,
    /// The name, which is unique in the collection.
    pub name: String,
    pub field_id: u64,
    /// The name of the indexed field.
    pub field: String,
    pub index_type: IndexType,
    /// The metric; `None` for an index on a scalar field.
    pub metric_type: Option<MetricType>,
    /// The parameters for building and serving it.
    pub params: Properties,
    /// Starts at 1, and rises when the parameters are altered.
    pub version: u32,
    pub created_at: LogTime,
}

stored_row! {
    FieldIndex <=> v1::IndexRow {
        name, field_id, field, index_type, metric_type, params, version; created_at_ms: created_at
    }
    key (CollectionId, IndexId) = (collection, id) => [collection, id];
}

/// The indexes of a collection in id order. There is at most one for each field.
pub(crate) fn of_collection(rows: &impl Rows, collection: CollectionId) -> Vec<FieldIndex> {
    let indexes = INDEXES.scan(rows, INDEXES.prefix(collection), None);
    indexes.map(|(_, index)| index).collect()
}

pub(crate) fn get(rows: &impl Rows, collection: CollectionId, id: IndexId) -> Option<FieldIndex> {
    INDEXES.get(rows, (collection, id))
}

pub(crate) fn describe(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    name: &str,
) -> Result<FieldIndex, Rejection> {
    find(rows, &collection::describe(rows, database, collection)?, name)
}

pub(crate) fn find(rows: &impl Rows, collection: &Collection, name: &str) -> Result<FieldIndex, Rejection> {
    let mut indexes = of_collection(rows, collection.id).into_iter();
    indexes
        .find(|index| index.name == name)
        .ok_or_else(|| Rejection::IndexNotFound {
            collection: truncated(&collection.name),
            name: truncated(name),
        })
}

pub(crate) fn list(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    page: &PageRequest,
) -> Result<Page<FieldIndex>, Rejection> {
    let collection = collection::describe(rows, database, collection)?;
    page.read(INDEXES, rows, INDEXES.prefix(collection.id), |index| index)
}

pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = FieldIndex> + use<'_, R> {
    INDEXES
        .scan(rows, INDEXES.table_prefix(), None)
        .map(|(_, index)| index)
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<FieldIndex> {
    INDEXES.decode(key, value)
}

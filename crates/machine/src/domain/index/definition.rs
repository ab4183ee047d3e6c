//! Index definitions.
//!
//! As in Milvus (`internal/datacoord/index_meta.go`, `internal/proxy/task_index.go`), a field has at most one
//! index, and an unnamed index is named after its field. Creating an identical index again returns its id,
//! and dropping a missing one is not an error. Milvus alters and drops an index only while the collection is
//! not loaded. Here, the query nodes reload its segments.

use quorate_format::v1;
use quorate_types::LogTime;

use super::build::{self, begin};
use super::{AlterIndex, CreateIndex, DropIndex, IndexReply, IndexType, MetricType, rules};
use crate::domain::root::{Collection, Properties, collection, name, properties};
use crate::object_id::{CollectionId, IndexId};
use crate::page::{Page, PageRequest};
use crate::refusal::{IndexConflict, IndexRule, NameKind, Refusal, shown};
use crate::stored::stored_row;
use crate::table::{Rows, Table, TableTag};
use crate::txn::Txn;
use crate::work::ChoreKind;

const INDEXES: Table<(CollectionId, IndexId), FieldIndex> = Table::new(TableTag::Index);

/// An index of a collection's field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldIndex {
    /// The collection.
    pub collection: CollectionId,
    /// The index id.
    pub id: IndexId,
    /// The name, which is unique in the collection.
    pub name: String,
    /// The id of the indexed field.
    pub field_id: u64,
    /// The name of the indexed field.
    pub field: String,
    /// The index type.
    pub index_type: IndexType,
    /// The metric; `None` for an index on a scalar field.
    pub metric_type: Option<MetricType>,
    /// The parameters for building and serving it.
    pub params: Properties,
    /// Starts at 1, and rises when the parameters are altered.
    pub version: u32,
    /// Log time of its creation.
    pub created_at: LogTime,
}

stored_row! {
    FieldIndex <=> v1::IndexRow {
        name, field_id, field, index_type, metric_type, params, version; created_at_ms: created_at
    }
    key (CollectionId, IndexId) = (collection, id) => [collection, id];
}

impl FieldIndex {
    /// Whether the command would create this index. Alterable parameters are ignored, so that a retried
    /// create still succeeds after the index was altered.
    fn is_same(&self, command: &CreateIndex, metric_type: Option<MetricType>) -> bool {
        (self.index_type, self.metric_type) == (command.index_type, metric_type)
            && rules::build_params(&self.params).eq(rules::build_params(&command.params))
    }
}

pub(super) fn create(txn: &mut Txn<'_>, command: &CreateIndex) -> Result<IndexReply, Refusal> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let fields = &collection.schema.fields;
    let field = fields.iter().find(|field| field.name == command.field);
    let field = field.ok_or_else(|| Refusal::InvalidIndex {
        name: shown(&command.field),
        rule: IndexRule::NoField,
    })?;
    let metric_type = rules::check(field, command.index_type, command.metric_type, &command.params)?;
    let indexes = of_collection(txn, collection.id);
    let of_field = indexes.iter().find(|index| index.field_id == field.id);
    let name = match (command.name.as_str(), of_field) {
        ("", Some(index)) => index.name.as_str(),
        ("", None) => field.name.as_str(),
        (name, _) => name,
    };
    name::check(NameKind::Index, name)?;
    let exists = |why| Refusal::IndexExists {
        collection: shown(&collection.name),
        name: shown(name),
        why,
    };
    if let Some(index) = of_field {
        return if index.name == name && index.is_same(command, metric_type) {
            Ok(IndexReply::Created { id: index.id })
        } else {
            Err(exists(IndexConflict::FieldTaken))
        };
    }
    if indexes.iter().any(|index| index.name == name) {
        return Err(exists(IndexConflict::NameTaken));
    }
    let index = FieldIndex {
        collection: collection.id,
        id: IndexId(txn.next_id()),
        name: name.to_owned(),
        field_id: field.id,
        field: field.name.clone(),
        index_type: command.index_type,
        metric_type,
        params: command.params.clone(),
        version: 1,
        created_at: txn.log_time,
    };
    INDEXES.put(txn, (index.collection, index.id), &index);
    begin(txn, ChoreKind::BuildIndex, index.collection, index.id);
    Ok(IndexReply::Created { id: index.id })
}

pub(super) fn alter(txn: &mut Txn<'_>, command: &AlterIndex) -> Result<IndexReply, Refusal> {
    let mut index = describe(txn, &command.database, &command.collection, &command.name)?;
    rules::check_change(&command.set, &command.remove)?;
    let params = properties::merge(&index.params, &command.set, &command.remove)?;
    if params != index.params {
        (index.params, index.version) = (params, index.version.wrapping_add(1));
        INDEXES.put(txn, (index.collection, index.id), &index);
    }
    begin(txn, ChoreKind::BuildIndex, index.collection, index.id);
    Ok(IndexReply::Altered)
}

pub(super) fn drop_index(txn: &mut Txn<'_>, command: &DropIndex) -> Result<IndexReply, Refusal> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let index = named(txn, &collection, &command.name);
    if let Ok(index) = &index {
        INDEXES.delete(txn, (index.collection, index.id));
        build::end(txn, index);
        begin(txn, ChoreKind::ForgetIndex, index.collection, index.id);
    }
    Ok(IndexReply::Dropped {
        existed: index.is_ok(),
    })
}

/// Drops the indexes of a dropped collection.
pub(crate) fn collection_dropped(txn: &mut Txn<'_>, collection: CollectionId) {
    let indexes = of_collection(txn, collection);
    for index in &indexes {
        INDEXES.delete(txn, (collection, index.id));
        build::end(txn, index);
    }
    if !indexes.is_empty() {
        begin(txn, ChoreKind::ForgetIndex, collection, build::ALL);
    }
}

/// The indexes of a collection in id order. There is at most one for each field.
pub(crate) fn of_collection(rows: &impl Rows, collection: CollectionId) -> Vec<FieldIndex> {
    let indexes = INDEXES.scan(rows, INDEXES.prefix(collection), None);
    indexes.map(|(_, index)| index).collect()
}

pub(crate) fn get(rows: &impl Rows, collection: CollectionId, id: IndexId) -> Option<FieldIndex> {
    INDEXES.get(rows, (collection, id))
}

/// An index by its name.
pub(crate) fn describe(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    name: &str,
) -> Result<FieldIndex, Refusal> {
    named(rows, &collection::describe(rows, database, collection)?, name)
}

fn named(rows: &impl Rows, collection: &Collection, name: &str) -> Result<FieldIndex, Refusal> {
    let mut indexes = of_collection(rows, collection.id).into_iter();
    indexes
        .find(|index| index.name == name)
        .ok_or_else(|| Refusal::IndexNotFound {
            collection: shown(&collection.name),
            name: shown(name),
        })
}

/// Lists the indexes of a collection in id order, which is the order of creation.
pub(crate) fn list(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    page: &PageRequest,
) -> Result<Page<FieldIndex>, Refusal> {
    let collection = collection::describe(rows, database, collection)?;
    page.read(INDEXES, rows, INDEXES.prefix(collection.id), |index| index)
}

/// All indexes, ordered by collection.
pub(super) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = FieldIndex> + use<'_, R> {
    INDEXES.scan(rows, INDEXES.start(), None).map(|(_, index)| index)
}

/// Decodes a row of the index table.
pub(crate) fn read(key: &[u8], value: &[u8]) -> Option<FieldIndex> {
    INDEXES.decode(key, value)
}

//! Creates, alters and drops indexes.

use quorate_state::truncated;

use crate::object_id::{CollectionId, IndexId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::NameKind;
use crate::rejection::index::{IndexConflict, IndexViolation};
use crate::txn::Txn;
use crate::vector::catalog::{collection, name, properties};
use crate::vector::index::build;
use crate::vector::index::command::{AlterIndex, CreateIndex, DropIndex, IndexReply};
use crate::vector::index::definition::{self, FieldIndex, INDEXES};
use crate::vector::index::rules::{self, MetricType};
use crate::work::job::{self, JobKind};

impl FieldIndex {
    /// Whether the command would create this index. Alterable parameters are ignored, so that a retried
    /// create still succeeds after the index was altered.
    fn matches_command(&self, command: &CreateIndex, metric_type: Option<MetricType>) -> bool {
        (self.index_type, self.metric_type) == (command.index_type, metric_type)
            && rules::build_params(&self.params).eq(rules::build_params(&command.params))
    }
}

pub(crate) fn create(txn: &mut Txn<'_>, command: &CreateIndex) -> Result<IndexReply, Rejection> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let fields = &collection.schema.fields;
    let field = fields.iter().find(|field| field.name == command.field);
    let field = field.ok_or_else(|| Rejection::InvalidIndex {
        name: truncated(&command.field),
        rule: IndexViolation::NoField,
    })?;
    let metric_type = rules::check(field, command.index_type, command.metric_type, &command.params)?;
    let indexes = definition::of_collection(txn, collection.id);
    let existing = indexes.iter().find(|index| index.field_id == field.id);
    let name = match (command.name.as_str(), existing) {
        ("", Some(index)) => index.name.as_str(),
        ("", None) => field.name.as_str(),
        (name, _) => name,
    };
    name::check(NameKind::Index, name)?;
    let conflict = |why| Rejection::IndexExists {
        collection: truncated(&collection.name),
        name: truncated(name),
        why,
    };
    if let Some(index) = existing {
        return if index.name == name && index.matches_command(command, metric_type) {
            Ok(IndexReply::Created { id: index.id })
        } else {
            Err(conflict(IndexConflict::FieldTaken))
        };
    }
    if indexes.iter().any(|index| index.name == name) {
        return Err(conflict(IndexConflict::NameTaken));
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
    job::start(txn, JobKind::BuildIndex, index.collection, index.id.0);
    Ok(IndexReply::Created { id: index.id })
}

pub(crate) fn alter(txn: &mut Txn<'_>, command: &AlterIndex) -> Result<IndexReply, Rejection> {
    let mut index = definition::describe(txn, &command.database, &command.collection, &command.name)?;
    rules::check_change(&command.set, &command.remove)?;
    let params = properties::merge(&index.params, &command.set, &command.remove)?;
    if params != index.params {
        (index.params, index.version) = (params, index.version.wrapping_add(1));
        INDEXES.put(txn, (index.collection, index.id), &index);
    }
    job::start(txn, JobKind::BuildIndex, index.collection, index.id.0);
    Ok(IndexReply::Altered)
}

pub(crate) fn drop_index(txn: &mut Txn<'_>, command: &DropIndex) -> Result<IndexReply, Rejection> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let index = definition::find(txn, &collection, &command.name);
    if let Ok(index) = &index {
        INDEXES.delete(txn, (index.collection, index.id));
        job::cancel(txn, JobKind::BuildIndex, index.collection, index.id.0);
        job::start(txn, JobKind::RemoveIndex, index.collection, index.id.0);
    }
    Ok(IndexReply::Dropped {
        existed: index.is_ok(),
    })
}

pub(crate) fn on_collection_dropped(txn: &mut Txn<'_>, collection: CollectionId) {
    let indexes = definition::of_collection(txn, collection);
    for index in &indexes {
        INDEXES.delete(txn, (collection, index.id));
        job::cancel(txn, JobKind::BuildIndex, index.collection, index.id.0);
    }
    if !indexes.is_empty() {
        job::start(txn, JobKind::RemoveIndex, collection, build::ALL_INDEXES.0);
    }
}

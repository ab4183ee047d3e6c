//! The commands on indexes, their results, and the stored form of both.

use quorate_format::v1;
use quorate_format::v1::index_command::Command as StoredCommand;
use quorate_format::v1::index_reply::Reply as StoredReply;
use quorate_state::{stored_enum, stored_messages, stored_struct};

use super::rules::{IndexType, MetricType};
use crate::object_id::IndexId;
use crate::vector::catalog::properties::Properties;

/// A change to the indexes of a collection.
#[derive(Debug, Clone, PartialEq)]
pub enum IndexCommand {
    /// Creates an index, and schedules its build for all segments.
    Create(CreateIndex),
    /// Changes how an index is served, and retries its abandoned builds.
    Alter(AlterIndex),
    /// Drops an index.
    Drop(DropIndex),
}

/// The arguments of [`IndexCommand::Create`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CreateIndex {
    pub database: String,
    /// The name of the collection, or an alias.
    pub collection: String,
    pub field: String,
    /// If empty, the name of the field's existing index, or else of the field.
    pub name: String,
    pub index_type: IndexType,
    /// `None` selects the default for the field's type.
    pub metric_type: Option<MetricType>,
    pub params: Properties,
}

/// The result of an [`IndexCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum IndexReply {
    /// The index was created, or already existed with the same definition.
    Created {
        id: IndexId,
    },
    Altered,
    Dropped {
        existed: bool,
    },
}

stored_enum! {
    IndexCommand <=> StoredCommand {
        Create(create) <=> Create(create);
        Alter(alter) <=> Alter(alter);
        Drop(drop) <=> Drop(drop);
    }
}

stored_messages! {
    /// Sets and removes parameters of an index.
    AlterIndex { database: String, collection: String, name: String, set: Properties, remove: Vec<String> }
    /// Drops an index.
    DropIndex { database: String, collection: String, name: String }
}

stored_struct! {
    CreateIndex <=> v1::CreateIndex { database, collection, field, name, index_type, metric_type, params }
}

stored_enum! {
    IndexReply <=> StoredReply {
        Created { id } <=> Created(id);
        Altered <=> Altered;
        Dropped { existed } <=> Dropped(existed);
    }
}

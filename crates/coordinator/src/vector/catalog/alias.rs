//! Aliases: alternative names of collections, which can be moved to another collection atomically.
//!
//! As in Milvus (`internal/rootcoord/meta_table.go`), aliases and collections share one namespace in a
//! database, and an alias cannot point at another alias. Creating an existing alias is an error only if it
//! points at another collection. Dropping a missing alias is not an error.
//!
//! A collection's row lists its aliases, so that its watchers see them change. This limits their number.

use quorate_state::{Rows, ScopedName, Table, TableTag, truncated};

use super::database::{self, or_default};
use crate::object_id::{CollectionId, DatabaseId};
use crate::rejection::CoordinatorRejection as Rejection;

pub(crate) const ALIASES: Table<ScopedName<DatabaseId>, Alias> = Table::new(TableTag::Alias);

/// An alias.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alias {
    /// The name, which is unique among the collections and aliases of its database.
    pub name: String,
    /// The database of the alias and of its collection.
    pub database_id: DatabaseId,
    /// The collection it points at.
    pub collection_id: CollectionId,
    /// That collection's name.
    pub collection_name: String,
}

pub(crate) fn target_collection(rows: &impl Rows, database: DatabaseId, name: &str) -> Option<CollectionId> {
    ALIASES
        .get(rows, (database, name))
        .map(|alias| alias.collection_id)
}

pub(crate) fn exists(rows: &impl Rows, database: DatabaseId, name: &str) -> bool {
    ALIASES.has(rows, (database, name))
}

pub(crate) fn describe(rows: &impl Rows, database: &str, name: &str) -> Result<Alias, Rejection> {
    let id = database::find(rows, database)?;
    ALIASES
        .get(rows, (id, name))
        .ok_or_else(|| Rejection::AliasNotFound {
            database: truncated(or_default(database)),
            name: truncated(name),
        })
}

/// Whether an alias has this name. False if the database does not exist.
pub(crate) fn has(rows: &impl Rows, database: &str, name: &str) -> bool {
    describe(rows, database, name).is_ok()
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Alias> {
    ALIASES.decode(key, value)
}

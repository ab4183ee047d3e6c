//! Databases: the namespaces of collections and aliases.
//!
//! As in Milvus (`internal/rootcoord/meta_table.go`), there are at most 64, and the default one always
//! exists. A database with collections cannot be dropped. Dropping a missing one is not an error.

use quorate_state::{Page, PageRequest, Rows, Table, TableTag, truncated};
use quorate_types::LogTime;

use super::properties::Properties;
use crate::object_id::DatabaseId;
use crate::rejection::CoordinatorRejection as Rejection;

pub(crate) const DATABASES: Table<DatabaseId, Database> = Table::new(TableTag::Database);
pub(crate) const BY_NAME: Table<String, DatabaseId> = Table::new(TableTag::DatabaseName);

/// The database that always exists, and that an empty name refers to.
pub const DEFAULT_DATABASE: &str = "default";

/// A database.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Database {
    /// The database id. The default database has id 1.
    pub id: DatabaseId,
    /// The name, which is unique in the cluster.
    pub name: String,
    pub properties: Properties,
    pub created_at: LogTime,
}

/// The id of the named database. An empty name means the default database.
pub(crate) fn find(rows: &impl Rows, name: &str) -> Result<DatabaseId, Rejection> {
    let name = or_default(name);
    BY_NAME
        .get(rows, name)
        .ok_or_else(|| Rejection::DatabaseNotFound {
            name: truncated(name),
        })
}

pub(crate) fn describe(rows: &impl Rows, name: &str) -> Result<Database, Rejection> {
    let id = find(rows, name)?;
    Ok(DATABASES
        .get(rows, id)
        .expect("the index refers to an existing database"))
}

pub(crate) fn has(rows: &impl Rows, name: &str) -> bool {
    find(rows, name).is_ok()
}

/// Lists databases in id order, which is the order of creation.
pub(crate) fn list(rows: &impl Rows, page: &PageRequest) -> Result<Page<Database>, Rejection> {
    page.read(DATABASES, rows, DATABASES.table_prefix(), |database| database)
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Database> {
    DATABASES.decode(key, value)
}

pub(crate) fn decode_name_row(key: &[u8], value: &[u8]) -> Option<DatabaseId> {
    BY_NAME.decode(key, value)
}

pub(crate) fn name_key(database: &Database) -> Vec<u8> {
    BY_NAME.key(&database.name)
}

pub(crate) fn or_default(database: &str) -> &str {
    if database.is_empty() {
        DEFAULT_DATABASE
    } else {
        database
    }
}

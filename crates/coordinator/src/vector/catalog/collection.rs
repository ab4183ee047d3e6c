//! Collections.
//!
//! As in Milvus (`internal/rootcoord/create_collection_task.go`, `drop_collection_task.go`, `meta_table.go`,
//! `ddl_callbacks_rename_collection.go`), creating an identical collection again returns its id, even if its
//! properties differ. Dropping a missing collection is not an error. A collection cannot be dropped or
//! renamed through an alias. A collection that has aliases cannot be dropped or moved to another database.
//!
//! Milvus also compares manually added partitions to decide whether two collections are identical. Here they
//! are ignored, so that a retried create still succeeds.

use quorate_state::{Page, PageRequest, Rows, ScopedName, Table, TableTag, coded_enum, truncated};
use quorate_types::LogTime;

use super::alias::{self, ALIASES, Alias};
use super::channel::Shard;
use super::database::{self, or_default};
use super::properties::Properties;
use super::schema::Schema;
use crate::object_id::{CollectionId, DatabaseId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::AliasConflict;
use crate::txn::Txn;

pub(crate) const COLLECTIONS: Table<CollectionId, Collection> = Table::new(TableTag::Collection);
pub(crate) const BY_NAME: Table<ScopedName<DatabaseId>, CollectionId> = Table::new(TableTag::CollectionName);

pub(crate) const INDEXED_ROW_EXISTS: &str = "the index refers to an existing collection";

coded_enum! {
    /// How fresh the data of a search must be.
    ConsistencyLevel {
        Strong = 1 => "strong",
        Session = 2 => "session",
        Bounded = 3 => "bounded",
        Eventually = 4 => "eventually",
    }
}

/// A collection.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Collection {
    pub id: CollectionId,
    pub database_id: DatabaseId,
    /// The name, which is unique among the collections and aliases of its database.
    pub name: String,
    pub description: String,
    pub schema: Schema,
    pub shards: Vec<Shard>,
    /// The default consistency level of searches.
    pub consistency_level: ConsistencyLevel,
    pub properties: Properties,
    pub created_at: LogTime,
    /// The number of partitions.
    pub partitions: u32,
    /// The aliases that point at it, sorted.
    pub aliases: Vec<String>,
}

pub(crate) fn alias_conflict(database: &str, name: &str, why: AliasConflict) -> Rejection {
    Rejection::CollectionAliasConflict {
        database: truncated(database),
        name: truncated(name),
        why,
    }
}

fn not_found(database: &str, name: &str) -> Rejection {
    Rejection::CollectionNotFound {
        database: truncated(or_default(database)),
        name: truncated(name),
    }
}

pub(crate) fn put(txn: &mut Txn<'_>, collection: &Collection) {
    COLLECTIONS.put(txn, collection.id, collection);
}

pub(crate) fn any_in_database(rows: &impl Rows, database: DatabaseId) -> bool {
    BY_NAME
        .scan(rows, BY_NAME.prefix(database), None)
        .next()
        .is_some()
}

/// Whether this is the name of a collection, and not of an alias.
pub(crate) fn is_real_name(rows: &impl Rows, database: DatabaseId, name: &str) -> bool {
    BY_NAME.has(rows, (database, name))
}

/// Looks up a collection by its real name. An alias is rejected.
pub(crate) fn by_real_name(rows: &impl Rows, database: &str, name: &str) -> Result<Collection, Rejection> {
    let database_id = database::find(rows, database)?;
    if alias::exists(rows, database_id, name) {
        return Err(alias_conflict(or_default(database), name, AliasConflict::IsAlias));
    }
    let id = BY_NAME.get(rows, (database_id, name));
    let id = id.ok_or_else(|| not_found(database, name))?;
    Ok(COLLECTIONS.get(rows, id).expect(INDEXED_ROW_EXISTS))
}

/// Looks up a collection's id by its name or an alias.
pub(crate) fn find(rows: &impl Rows, database: &str, name: &str) -> Result<CollectionId, Rejection> {
    let database_id = database::find(rows, database)?;
    BY_NAME
        .get(rows, (database_id, name))
        .or_else(|| alias::target_collection(rows, database_id, name))
        .ok_or_else(|| not_found(database, name))
}

/// The collection with the next id after `id`, in any database.
pub(crate) fn next_after(rows: &impl Rows, id: CollectionId) -> Option<Collection> {
    let after = COLLECTIONS.key(id);
    let next = COLLECTIONS
        .scan(rows, COLLECTIONS.table_prefix(), Some(&after))
        .next();
    next.map(|(_, collection)| collection)
}

pub(crate) fn exists(rows: &impl Rows, id: CollectionId) -> bool {
    COLLECTIONS.has(rows, id)
}

/// Checks that the collection exists. A segment does not prove that, as it outlives its collection.
pub(crate) fn check_exists(rows: &impl Rows, id: CollectionId) -> Result<(), Rejection> {
    exists(rows, id)
        .then_some(())
        .ok_or(Rejection::CollectionIdNotFound { id })
}

pub(crate) fn by_id(rows: &impl Rows, id: CollectionId) -> Option<Collection> {
    COLLECTIONS.get(rows, id)
}

/// Looks up a collection by its name or an alias.
pub(crate) fn describe(rows: &impl Rows, database: &str, name: &str) -> Result<Collection, Rejection> {
    let id = find(rows, database, name)?;
    Ok(COLLECTIONS.get(rows, id).expect(INDEXED_ROW_EXISTS))
}

/// Whether a collection or an alias has this name. As in Milvus, false if the database does not exist.
pub(crate) fn has(rows: &impl Rows, database: &str, name: &str) -> bool {
    find(rows, database, name).is_ok()
}

/// Lists the collections of a database in name order.
pub(crate) fn list(
    rows: &impl Rows,
    database: &str,
    page: &PageRequest,
) -> Result<Page<Collection>, Rejection> {
    let database_id = database::find(rows, database)?;
    page.read(BY_NAME, rows, BY_NAME.prefix(database_id), |id| {
        COLLECTIONS.get(rows, id).expect(INDEXED_ROW_EXISTS)
    })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<Collection> {
    COLLECTIONS.decode(key, value)
}

pub(crate) fn decode_name_row(key: &[u8], value: &[u8]) -> Option<CollectionId> {
    BY_NAME.decode(key, value)
}

pub(crate) fn name_key(collection: &Collection) -> Vec<u8> {
    BY_NAME.key((collection.database_id, &collection.name))
}

pub(crate) fn alias_row(collection: &Collection, name: &str) -> Alias {
    Alias {
        name: name.to_owned(),
        database_id: collection.database_id,
        collection_id: collection.id,
        collection_name: collection.name.clone(),
    }
}

/// Lists the aliases of a collection in name order, or those of the whole database if `collection` is empty.
pub(crate) fn list_aliases(
    rows: &impl Rows,
    database: &str,
    collection: &str,
    page: &PageRequest,
) -> Result<Page<Alias>, Rejection> {
    let database_id = database::find(rows, database)?;
    let prefix = ALIASES.prefix(database_id);
    if collection.is_empty() {
        return page.read(ALIASES, rows, prefix, |alias| alias);
    }
    let collection = describe(rows, database, collection)?;
    let after = page.after(&prefix)?;
    let keyed = collection.aliases.iter().map(|name| {
        let key = ALIASES.key((database_id, name));
        (key, alias_row(&collection, name))
    });
    page.collect(keyed.filter(|(key, _)| after.as_ref().is_none_or(|after| key > after)))
}

//! Reads of the catalog. An empty database name means the default database.

use quorate_state::{Page, PageRequest};

use crate::object_id::{CollectionId, PartitionId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::state::CoordinatorState;
use crate::vector::catalog::alias::{self, Alias};
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::database::{self, Database};
use crate::vector::catalog::partition::{self, Partition};

impl CoordinatorState {
    /// A database by its name.
    pub fn describe_database(&self, name: &str) -> Result<Database, Rejection> {
        database::describe(&self.metadata.rows, name)
    }

    /// Whether a database has this name.
    pub fn has_database(&self, name: &str) -> bool {
        database::has(&self.metadata.rows, name)
    }

    /// Lists databases in id order.
    pub fn list_databases(&self, page: &PageRequest) -> Result<Page<Database>, Rejection> {
        database::list(&self.metadata.rows, page)
    }

    /// A collection by its name or an alias.
    pub fn describe_collection(&self, database: &str, name: &str) -> Result<Collection, Rejection> {
        collection::describe(&self.metadata.rows, database, name)
    }

    /// A collection by its id, in any database.
    pub fn describe_collection_by_id(&self, id: CollectionId) -> Result<Collection, Rejection> {
        collection::by_id(&self.metadata.rows, id).ok_or(Rejection::CollectionIdNotFound { id })
    }

    /// Whether a collection or an alias has this name. False if the database does not exist.
    pub fn has_collection(&self, database: &str, name: &str) -> bool {
        collection::has(&self.metadata.rows, database, name)
    }

    /// Lists the collections of a database in name order.
    pub fn list_collections(
        &self,
        database: &str,
        page: &PageRequest,
    ) -> Result<Page<Collection>, Rejection> {
        collection::list(&self.metadata.rows, database, page)
    }

    /// A partition of a collection by its name.
    pub fn describe_partition(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<Partition, Rejection> {
        partition::describe(&self.metadata.rows, database, collection, name)
    }

    /// Whether a collection has a partition with this name.
    pub fn has_partition(&self, database: &str, collection: &str, name: &str) -> Result<bool, Rejection> {
        partition::has(&self.metadata.rows, database, collection, name)
    }

    /// Lists the partitions of a collection in id order.
    pub fn list_partitions(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<Partition>, Rejection> {
        partition::list(&self.metadata.rows, database, collection, page)
    }

    /// A partition's id by its name.
    pub fn find_partition(&self, collection: &Collection, name: &str) -> Result<PartitionId, Rejection> {
        partition::find(&self.metadata.rows, collection, name)
    }

    /// An alias by its name.
    pub fn describe_alias(&self, database: &str, name: &str) -> Result<Alias, Rejection> {
        alias::describe(&self.metadata.rows, database, name)
    }

    /// Whether an alias has this name. False if the database does not exist.
    pub fn has_alias(&self, database: &str, name: &str) -> bool {
        alias::has(&self.metadata.rows, database, name)
    }

    /// Lists the aliases of a collection in name order. An empty `collection` means the whole database.
    pub fn list_aliases(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<Alias>, Rejection> {
        collection::list_aliases(&self.metadata.rows, database, collection, page)
    }
}

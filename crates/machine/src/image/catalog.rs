//! Reads of the catalog. An empty database name means the default database.

use super::Image;
use crate::domain::root::{Alias, Collection, Database, Partition, alias, collection, database, partition};
use crate::object_id::{CollectionId, PartitionId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;

impl Image {
    /// A database by its name.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_database(&self, name: &str) -> Result<Database, Refusal> {
        database::describe(&self.state.meta, name)
    }

    /// Whether a database has this name.
    #[must_use]
    pub fn has_database(&self, name: &str) -> bool {
        database::has(&self.state.meta, name)
    }

    /// Lists databases in id order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid.
    pub fn list_databases(&self, page: &PageRequest) -> Result<Page<Database>, Refusal> {
        database::list(&self.state.meta, page)
    }

    /// A collection by its name or an alias.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_collection(&self, database: &str, name: &str) -> Result<Collection, Refusal> {
        collection::describe(&self.state.meta, database, name)
    }

    /// A collection by its id, in any database.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_collection_by_id(&self, id: CollectionId) -> Result<Collection, Refusal> {
        collection::by_id(&self.state.meta, id).ok_or(Refusal::CollectionIdNotFound { id })
    }

    /// Whether a collection or an alias has this name. False if the database does not exist.
    #[must_use]
    pub fn has_collection(&self, database: &str, name: &str) -> bool {
        collection::has(&self.state.meta, database, name)
    }

    /// Lists the collections of a database in name order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such database.
    pub fn list_collections(&self, database: &str, page: &PageRequest) -> Result<Page<Collection>, Refusal> {
        collection::list(&self.state.meta, database, page)
    }

    /// A partition of a collection by its name.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_partition(
        &self,
        database: &str,
        collection: &str,
        name: &str,
    ) -> Result<Partition, Refusal> {
        partition::describe(&self.state.meta, database, collection, name)
    }

    /// Whether a collection has a partition with this name.
    ///
    /// # Errors
    /// A rejection if there is no such collection.
    pub fn has_partition(&self, database: &str, collection: &str, name: &str) -> Result<bool, Refusal> {
        partition::has(&self.state.meta, database, collection, name)
    }

    /// Lists the partitions of a collection in id order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such collection.
    pub fn list_partitions(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<Partition>, Refusal> {
        partition::list(&self.state.meta, database, collection, page)
    }

    /// A partition's id by its name.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn find_partition(&self, collection: &Collection, name: &str) -> Result<PartitionId, Refusal> {
        partition::find(&self.state.meta, collection, name)
    }

    /// An alias by its name.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_alias(&self, database: &str, name: &str) -> Result<Alias, Refusal> {
        alias::describe(&self.state.meta, database, name)
    }

    /// Whether an alias has this name. False if the database does not exist.
    #[must_use]
    pub fn has_alias(&self, database: &str, name: &str) -> bool {
        alias::has(&self.state.meta, database, name)
    }

    /// Lists the aliases of a collection in name order, or those of the whole database if `collection` is
    /// empty.
    ///
    /// # Errors
    /// A rejection if the page request is invalid, or there is no such database or collection.
    pub fn list_aliases(
        &self,
        database: &str,
        collection: &str,
        page: &PageRequest,
    ) -> Result<Page<Alias>, Refusal> {
        alias::list(&self.state.meta, database, collection, page)
    }
}

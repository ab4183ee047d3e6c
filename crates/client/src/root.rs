//! The `Root` service, like Milvus' RootCoord: databases, collections, partitions and aliases.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::methods::methods;
use crate::pages::all_pages;

/// The `Root` service: databases, collections, partitions and aliases. An empty database name means
/// "default". Reads are linearizable, and each write is applied at most once.
#[derive(Debug, Clone)]
pub struct Root {
    handle: Handle,
}

impl Root {
    quorate_api::with_methods!(Root, methods);

    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all databases. Each page is linearizable; the listing as a whole is not.
    pub fn list_databases_all(&self) -> impl Stream<Item = Result<v1::Database, Error>> + Send + use<> {
        let request = v1::ListDatabasesRequest::default();
        all_pages!(self.list_databases(request).databases)
    }

    /// Streams all collections of a database. Each page is linearizable; the listing as a whole is not.
    pub fn list_collections_all(
        &self,
        database: &str,
    ) -> impl Stream<Item = Result<v1::Collection, Error>> + Send + use<> {
        let request = v1::ListCollectionsRequest {
            database: database.to_owned(),
            page: None,
        };
        all_pages!(self.list_collections(request).collections)
    }

    /// Streams all partitions of a collection. Each page is linearizable; the listing as a whole is not.
    pub fn list_partitions_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::Partition, Error>> + Send + use<> {
        let request = v1::ListPartitionsRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        all_pages!(self.list_partitions(request).partitions)
    }

    /// Streams all aliases of a collection, or of a database if `collection` is empty. Each page is
    /// linearizable; the listing as a whole is not.
    pub fn list_aliases_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::Alias, Error>> + Send + use<> {
        let request = v1::ListAliasesRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        all_pages!(self.list_aliases(request).aliases)
    }
}

//! The `Root` service: databases, collections, partitions and aliases.

use futures_util::Stream;
use quorate_api::v1;

use crate::error::Error;
use crate::handle::Handle;
use crate::pages::rows;

/// The `Root` service: databases, collections, partitions and aliases. An empty database name means
/// "default". Reads are linearizable, and each write is applied at most once.
#[derive(Debug, Clone)]
pub struct Root {
    handle: Handle,
}

macro_rules! writes {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident;)*) => {
        impl Root {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.write(request).await
                }
            )*
        }
    };
}

macro_rules! reads {
    ($($(#[$doc:meta])* $method:ident($request:ident) -> $answer:ident, $name:literal;)*) => {
        impl Root {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// See [`Error`].
                pub async fn $method(&self, request: v1::$request) -> Result<v1::$answer, Error> {
                    self.handle.read(concat!("/quorate.v1.Root/", $name), request).await
                }
            )*
        }
    };
}

writes! {
    /// Creates a database.
    create_database(CreateDatabaseRequest) -> CreateDatabaseResponse;
    /// Drops a database; rejected if it still has collections.
    drop_database(DropDatabaseRequest) -> DropDatabaseResponse;
    /// Sets and removes properties of a database.
    alter_database(AlterDatabaseRequest) -> AlterDatabaseResponse;
    /// Creates a collection.
    create_collection(CreateCollectionRequest) -> CreateCollectionResponse;
    /// Drops a collection by name, not by alias. If it does not exist, the call succeeds with `existed`
    /// false.
    drop_collection(DropCollectionRequest) -> DropCollectionResponse;
    /// Sets and removes properties of a collection, or changes its description.
    alter_collection(AlterCollectionRequest) -> AlterCollectionResponse;
    /// Renames a collection, or moves it to another database.
    rename_collection(RenameCollectionRequest) -> RenameCollectionResponse;
    /// Creates a partition.
    create_partition(CreatePartitionRequest) -> CreatePartitionResponse;
    /// Drops a partition.
    drop_partition(DropPartitionRequest) -> DropPartitionResponse;
    /// Creates an alias.
    create_alias(CreateAliasRequest) -> CreateAliasResponse;
    /// Drops an alias.
    drop_alias(DropAliasRequest) -> DropAliasResponse;
    /// Points an existing alias at another collection.
    alter_alias(AlterAliasRequest) -> AlterAliasResponse;
}

reads! {
    /// One database.
    describe_database(DescribeDatabaseRequest) -> DescribeDatabaseResponse, "DescribeDatabase";
    /// Whether a database exists.
    has_database(HasDatabaseRequest) -> HasDatabaseResponse, "HasDatabase";
    /// One page of the databases; see [`Root::list_databases_all`].
    list_databases(ListDatabasesRequest) -> ListDatabasesResponse, "ListDatabases";
    /// One collection, by name, alias or id.
    describe_collection(DescribeCollectionRequest) -> DescribeCollectionResponse, "DescribeCollection";
    /// Whether a collection of that name or alias exists.
    has_collection(HasCollectionRequest) -> HasCollectionResponse, "HasCollection";
    /// One page of a database's collections; see [`Root::list_collections_all`].
    list_collections(ListCollectionsRequest) -> ListCollectionsResponse, "ListCollections";
    /// One partition.
    describe_partition(DescribePartitionRequest) -> DescribePartitionResponse, "DescribePartition";
    /// Whether a partition exists.
    has_partition(HasPartitionRequest) -> HasPartitionResponse, "HasPartition";
    /// One page of a collection's partitions; see [`Root::list_partitions_all`].
    list_partitions(ListPartitionsRequest) -> ListPartitionsResponse, "ListPartitions";
    /// One alias.
    describe_alias(DescribeAliasRequest) -> DescribeAliasResponse, "DescribeAlias";
    /// Whether an alias exists.
    has_alias(HasAliasRequest) -> HasAliasResponse, "HasAlias";
    /// One page of the aliases; see [`Root::list_aliases_all`].
    list_aliases(ListAliasesRequest) -> ListAliasesResponse, "ListAliases";
}

impl Root {
    pub(crate) fn new(handle: Handle) -> Self {
        Self { handle }
    }

    /// Streams all databases. Each page is linearizable; the listing as a whole is not.
    pub fn list_databases_all(&self) -> impl Stream<Item = Result<v1::Database, Error>> + Send + use<> {
        let root = self.clone();
        rows(move |page| {
            let root = root.clone();
            async move {
                let answer = root
                    .list_databases(v1::ListDatabasesRequest { page: Some(page) })
                    .await?;
                Ok((answer.databases, answer.next_token))
            }
        })
    }

    /// Streams all collections of a database. Each page is linearizable; the listing as a whole is not.
    pub fn list_collections_all(
        &self,
        database: &str,
    ) -> impl Stream<Item = Result<v1::Collection, Error>> + Send + use<> {
        let (root, database) = (self.clone(), database.to_owned());
        rows(move |page| {
            let (root, database) = (root.clone(), database.clone());
            async move {
                let page = Some(page);
                let answer = root
                    .list_collections(v1::ListCollectionsRequest { database, page })
                    .await?;
                Ok((answer.collections, answer.next_token))
            }
        })
    }

    /// Streams all partitions of a collection. Each page is linearizable; the listing as a whole is not.
    pub fn list_partitions_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::Partition, Error>> + Send + use<> {
        let root = self.clone();
        let request = v1::ListPartitionsRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        rows(move |page| {
            let (root, mut request) = (root.clone(), request.clone());
            async move {
                request.page = Some(page);
                let answer = root.list_partitions(request).await?;
                Ok((answer.partitions, answer.next_token))
            }
        })
    }

    /// Streams all aliases of a collection, or of a database if `collection` is empty. Each page is
    /// linearizable; the listing as a whole is not.
    pub fn list_aliases_all(
        &self,
        database: &str,
        collection: &str,
    ) -> impl Stream<Item = Result<v1::Alias, Error>> + Send + use<> {
        let root = self.clone();
        let request = v1::ListAliasesRequest {
            database: database.to_owned(),
            collection: collection.to_owned(),
            page: None,
        };
        rows(move |page| {
            let (root, mut request) = (root.clone(), request.clone());
            async move {
                request.page = Some(page);
                let answer = root.list_aliases(request).await?;
                Ok((answer.aliases, answer.next_token))
            }
        })
    }
}

//! Converts the catalog's messages, writes and reads. The `Root` (linearizable) and `StaleRoot` (local)
//! services share the reads. `self;` and `self, image;` name the variables that a macro's entries can use:
//! the converted value, and a read-only view of the state. `name`, `keys`, `properties` and `description`
//! validate a field and return its value.

use quorate_api::v1;
use quorate_coordinator::{
    Alias, AlterAlias, AlterCollection, AlterDatabase, Collection, CollectionId, ConsistencyLevel,
    CoordinatorReply, CreateAlias, CreateCollection, CreateDatabase, CreatePartition, Database, DropAlias,
    DropCollection, DropDatabase, DropPartition, Partition, RenameCollection, Shard,
};
use quorate_machine::{Command, Reply};

use super::proto::{IntoProto, ProtoEnum, enums, messages};
use super::read::{names, reads};
use super::write::writes;
use super::{Malformed, description, keys, name, page, properties, schema};

enums! {
    ConsistencyLevel <=> v1::ConsistencyLevel { Strong, Session, Bounded, Eventually }
}

messages! {
    self;

    Database => v1::Database { id, name, properties; created_at_ms: self.created_at }
    Collection => v1::Collection {
        id, database_id, name, description, schema, shards, consistency_level, properties, partitions,
        aliases;
        created_at_ms: self.created_at,
    }
    Shard => v1::Shard { virtual_channel, physical_channel }
    Partition => v1::Partition { id, collection_id, name; created_at_ms: self.created_at }
    Alias => v1::Alias { name, database_id, collection_id, collection_name }
}

writes! {
    self; // Each entry is `Request -> Response as command, expected reply => response fields`.

    CreateDatabaseRequest -> CreateDatabaseResponse as Command::from(CreateDatabase {
        name: name("name", self.name)?,
        properties: properties("properties", self.properties)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseCreated { id }) => { database_id: id.0 };

    DropDatabaseRequest -> DropDatabaseResponse as Command::from(DropDatabase {
        name: name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseDropped { existed }) => { existed };

    AlterDatabaseRequest -> AlterDatabaseResponse as Command::from(AlterDatabase {
        name: name("name", self.name)?,
        set: properties("set", self.set)?,
        remove: keys("remove", self.remove)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseAltered) => {};

    CreateCollectionRequest -> CreateCollectionResponse as Command::from(CreateCollection {
        database: name("database", self.database)?,
        name: name("name", self.name)?,
        description: description("description", self.description)?,
        schema: schema::from_proto(self.schema.ok_or_else(|| Malformed::missing("schema"))?)
            .map_err(|malformed| malformed.under("schema"))?,
        shards: self.shards,
        // Milvus has the same default.
        consistency_level: ConsistencyLevel::optional("consistency_level", self.consistency_level)?
            .unwrap_or(ConsistencyLevel::Bounded),
        properties: properties("properties", self.properties)?,
        partitions: self.partitions,
    }), Reply::Coordinator(CoordinatorReply::CollectionCreated { id, shards }) => {
        collection_id: id.0,
        shards: shards.into_proto(),
    };

    DropCollectionRequest -> DropCollectionResponse as Command::from(DropCollection {
        database: name("database", self.database)?,
        name: name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::CollectionDropped { existed }) => { existed };

    AlterCollectionRequest -> AlterCollectionResponse as Command::from(AlterCollection {
        database: name("database", self.database)?,
        name: name("name", self.name)?,
        set: properties("set", self.set)?,
        remove: keys("remove", self.remove)?,
        description: self.description.map(|text| description("description", text)).transpose()?,
    }), Reply::Coordinator(CoordinatorReply::CollectionAltered) => {};

    RenameCollectionRequest -> RenameCollectionResponse as Command::from(RenameCollection {
        database: name("database", self.database)?,
        name: name("name", self.name)?,
        new_name: name("new_name", self.new_name)?,
        new_database: name("new_database", self.new_database)?,
    }), Reply::Coordinator(CoordinatorReply::CollectionRenamed) => {};

    CreatePartitionRequest -> CreatePartitionResponse as Command::from(CreatePartition {
        database: name("database", self.database)?,
        collection: name("collection", self.collection)?,
        name: name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::PartitionCreated { id }) => { partition_id: id.0 };

    DropPartitionRequest -> DropPartitionResponse as Command::from(DropPartition {
        database: name("database", self.database)?,
        collection: name("collection", self.collection)?,
        name: name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::PartitionDropped { existed }) => { existed };

    CreateAliasRequest -> CreateAliasResponse as Command::from(CreateAlias {
        database: name("database", self.database)?,
        collection: name("collection", self.collection)?,
        alias: name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasCreated) => {};

    DropAliasRequest -> DropAliasResponse as Command::from(DropAlias {
        database: name("database", self.database)?,
        alias: name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasDropped { existed }) => { existed };

    AlterAliasRequest -> AlterAliasResponse as Command::from(AlterAlias {
        database: name("database", self.database)?,
        collection: name("collection", self.collection)?,
        alias: name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasAltered) => {};
}

reads! {
    self, image;

    DescribeDatabaseRequest -> DescribeDatabaseResponse {
        check names!(self.name);
        respond { database: image.describe_database(&self.name)?.into_proto() }
    }

    HasDatabaseRequest -> HasDatabaseResponse {
        check names!(self.name);
        respond { exists: image.has_database(&self.name) }
    }

    ListDatabasesRequest -> ListDatabasesResponse {
        check page::check(self.page.as_ref());
        let (databases, next_token) = page::read(self.page.as_ref(), |page| image.list_databases(page))?;
        respond { databases, next_token }
    }

    DescribeCollectionRequest -> DescribeCollectionResponse {
        check names!(self.database, self.name);
        check has_name_or_id(self);
        let collection = if self.name.is_empty() {
            image.describe_collection_by_id(CollectionId(self.collection_id))?
        } else {
            image.describe_collection(&self.database, &self.name)?
        };
        respond { collection: collection.into_proto() }
    }

    HasCollectionRequest -> HasCollectionResponse {
        check names!(self.database, self.name);
        respond { exists: image.has_collection(&self.database, &self.name) }
    }

    ListCollectionsRequest -> ListCollectionsResponse {
        check names!(self.database);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_collections(&self.database, page);
        let (collections, next_token) = page::read(self.page.as_ref(), list)?;
        respond { collections, next_token }
    }

    DescribePartitionRequest -> DescribePartitionResponse {
        check names!(self.database, self.collection, self.name);
        let partition = image.describe_partition(&self.database, &self.collection, &self.name)?;
        respond { partition: partition.into_proto() }
    }

    HasPartitionRequest -> HasPartitionResponse {
        check names!(self.database, self.collection, self.name);
        respond { exists: image.has_partition(&self.database, &self.collection, &self.name)? }
    }

    ListPartitionsRequest -> ListPartitionsResponse {
        check names!(self.database, self.collection);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_partitions(&self.database, &self.collection, page);
        let (partitions, next_token) = page::read(self.page.as_ref(), list)?;
        respond { partitions, next_token }
    }

    DescribeAliasRequest -> DescribeAliasResponse {
        check names!(self.database, self.alias);
        respond { alias: image.describe_alias(&self.database, &self.alias)?.into_proto() }
    }

    HasAliasRequest -> HasAliasResponse {
        check names!(self.database, self.alias);
        respond { exists: image.has_alias(&self.database, &self.alias) }
    }

    ListAliasesRequest -> ListAliasesResponse {
        check names!(self.database, self.collection);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_aliases(&self.database, &self.collection, page);
        let (aliases, next_token) = page::read(self.page.as_ref(), list)?;
        respond { aliases, next_token }
    }
}

fn has_name_or_id(request: &v1::DescribeCollectionRequest) -> Result<(), Malformed> {
    if request.name.is_empty() && request.collection_id == 0 {
        let why = "is empty; name the collection, or give its collection_id";
        return Err(Malformed::new("name", why));
    }
    Ok(())
}

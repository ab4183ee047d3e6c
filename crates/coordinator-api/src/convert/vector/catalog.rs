//! Converts the catalog's messages, writes and reads. The `Root` (linearizable) and `StaleRoot` (local)
//! services share the reads. `self;` and `self, image;` name the variables that a macro's entries can use:
//! the converted value, and a read-only view of the state.

use quorate_api::v1;
use quorate_coordinator::{
    Alias, AlterAlias, AlterCollection, AlterDatabase, Collection, CollectionId, ConsistencyLevel,
    CoordinatorReply, CreateAlias, CreateCollection, CreateDatabase, CreatePartition, Database, DropAlias,
    DropCollection, DropDatabase, DropPartition, Partition, RenameCollection, Shard,
};
use quorate_machine::{Command, Reply};

use super::schema;
use crate::convert::proto::{IntoProto, ProtoEnum, proto_enums, proto_messages};
use crate::convert::read::{impl_reads, name_lengths};
use crate::convert::write::writes;
use crate::convert::{Malformed, page, valid_description, valid_keys, valid_name, valid_properties};

proto_enums! {
    ConsistencyLevel <=> v1::ConsistencyLevel { Strong, Session, Bounded, Eventually }
}

proto_messages! {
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
        name: valid_name("name", self.name)?,
        properties: valid_properties("properties", self.properties)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseCreated { id }) => { database_id: id.0 };

    DropDatabaseRequest -> DropDatabaseResponse as Command::from(DropDatabase {
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseDropped { existed }) => { existed };

    AlterDatabaseRequest -> AlterDatabaseResponse as Command::from(AlterDatabase {
        name: valid_name("name", self.name)?,
        set: valid_properties("set", self.set)?,
        remove: valid_keys("remove", self.remove)?,
    }), Reply::Coordinator(CoordinatorReply::DatabaseAltered) => {};

    CreateCollectionRequest -> CreateCollectionResponse as Command::from(CreateCollection {
        database: valid_name("database", self.database)?,
        name: valid_name("name", self.name)?,
        description: valid_description("description", self.description)?,
        schema: schema::from_proto(self.schema.ok_or_else(|| Malformed::missing("schema"))?)
            .map_err(|malformed| malformed.nested_in("schema"))?,
        shards: self.shards,
        // Milvus has the same default.
        consistency_level: ConsistencyLevel::optional("consistency_level", self.consistency_level)?
            .unwrap_or(ConsistencyLevel::Bounded),
        properties: valid_properties("properties", self.properties)?,
        partitions: self.partitions,
    }), Reply::Coordinator(CoordinatorReply::CollectionCreated { id, shards }) => {
        collection_id: id.0,
        shards: shards.into_proto(),
    };

    DropCollectionRequest -> DropCollectionResponse as Command::from(DropCollection {
        database: valid_name("database", self.database)?,
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::CollectionDropped { existed }) => { existed };

    AlterCollectionRequest -> AlterCollectionResponse as Command::from(AlterCollection {
        database: valid_name("database", self.database)?,
        name: valid_name("name", self.name)?,
        set: valid_properties("set", self.set)?,
        remove: valid_keys("remove", self.remove)?,
        description: self.description.map(|text| valid_description("description", text)).transpose()?,
    }), Reply::Coordinator(CoordinatorReply::CollectionAltered) => {};

    RenameCollectionRequest -> RenameCollectionResponse as Command::from(RenameCollection {
        database: valid_name("database", self.database)?,
        name: valid_name("name", self.name)?,
        new_name: valid_name("new_name", self.new_name)?,
        new_database: valid_name("new_database", self.new_database)?,
    }), Reply::Coordinator(CoordinatorReply::CollectionRenamed) => {};

    CreatePartitionRequest -> CreatePartitionResponse as Command::from(CreatePartition {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::PartitionCreated { id }) => { partition_id: id.0 };

    DropPartitionRequest -> DropPartitionResponse as Command::from(DropPartition {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::PartitionDropped { existed }) => { existed };

    CreateAliasRequest -> CreateAliasResponse as Command::from(CreateAlias {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        alias: valid_name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasCreated) => {};

    DropAliasRequest -> DropAliasResponse as Command::from(DropAlias {
        database: valid_name("database", self.database)?,
        alias: valid_name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasDropped { existed }) => { existed };

    AlterAliasRequest -> AlterAliasResponse as Command::from(AlterAlias {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        alias: valid_name("alias", self.alias)?,
    }), Reply::Coordinator(CoordinatorReply::AliasAltered) => {};
}

impl_reads! {
    self, image;

    DescribeDatabaseRequest -> DescribeDatabaseResponse {
        check name_lengths!(self.name);
        respond { database: image.describe_database(&self.name)?.into_proto() }
    }

    HasDatabaseRequest -> HasDatabaseResponse {
        check name_lengths!(self.name);
        respond { exists: image.has_database(&self.name) }
    }

    ListDatabasesRequest -> ListDatabasesResponse {
        check page::check(self.page.as_ref());
        let (databases, next_token) = page::read(self.page.as_ref(), |page| image.list_databases(page))?;
        respond { databases, next_token }
    }

    DescribeCollectionRequest -> DescribeCollectionResponse {
        check name_lengths!(self.database, self.name);
        check has_name_or_id(self);
        let collection = if self.name.is_empty() {
            image.describe_collection_by_id(CollectionId(self.collection_id))?
        } else {
            image.describe_collection(&self.database, &self.name)?
        };
        respond { collection: collection.into_proto() }
    }

    HasCollectionRequest -> HasCollectionResponse {
        check name_lengths!(self.database, self.name);
        respond { exists: image.has_collection(&self.database, &self.name) }
    }

    ListCollectionsRequest -> ListCollectionsResponse {
        check name_lengths!(self.database);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_collections(&self.database, page);
        let (collections, next_token) = page::read(self.page.as_ref(), list)?;
        respond { collections, next_token }
    }

    DescribePartitionRequest -> DescribePartitionResponse {
        check name_lengths!(self.database, self.collection, self.name);
        let partition = image.describe_partition(&self.database, &self.collection, &self.name)?;
        respond { partition: partition.into_proto() }
    }

    HasPartitionRequest -> HasPartitionResponse {
        check name_lengths!(self.database, self.collection, self.name);
        respond { exists: image.has_partition(&self.database, &self.collection, &self.name)? }
    }

    ListPartitionsRequest -> ListPartitionsResponse {
        check name_lengths!(self.database, self.collection);
        check page::check(self.page.as_ref());
        let list = |page: &_| image.list_partitions(&self.database, &self.collection, page);
        let (partitions, next_token) = page::read(self.page.as_ref(), list)?;
        respond { partitions, next_token }
    }

    DescribeAliasRequest -> DescribeAliasResponse {
        check name_lengths!(self.database, self.alias);
        respond { alias: image.describe_alias(&self.database, &self.alias)?.into_proto() }
    }

    HasAliasRequest -> HasAliasResponse {
        check name_lengths!(self.database, self.alias);
        respond { exists: image.has_alias(&self.database, &self.alias) }
    }

    ListAliasesRequest -> ListAliasesResponse {
        check name_lengths!(self.database, self.collection);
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

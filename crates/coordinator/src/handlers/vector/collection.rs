//! Creates, alters, renames and drops collections.

#[cfg(test)]
mod tests;

use quorate_state::{ValueRule, check_range, truncated};
use quorate_types::limits::{
    COLLECTIONS_MAX, GENERAL_CAPACITY_MAX, PARTITIONS_PER_COLLECTION_MAX, PARTITIONS_WITH_KEY_DEFAULT,
    SHARDS_MAX,
};

use super::{index, load, partition};
use crate::command::{AlterCollection, CreateCollection, DropCollection, RenameCollection};
use crate::handlers;
use crate::object_id::{CollectionId, DatabaseId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::{AliasConflict, NameKind};
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::vector::catalog::collection::{
    self, BY_NAME, COLLECTIONS, Collection, INDEXED_ROW_EXISTS, alias_conflict,
};
use crate::vector::catalog::database::{self, or_default};
use crate::vector::catalog::properties::{self, check_description};
use crate::vector::catalog::{alias, channel, name};

/// The numbers of shards and partitions that a command requests, with defaults applied.
struct Sizes {
    shards: u32,
    partitions: u32,
}

impl Sizes {
    fn requested_by(command: &CreateCollection) -> Result<Self, Rejection> {
        let in_range = |parameter: &str, number: u32, default: u32, max: u32| match number {
            0 => Ok(default),
            _ => check_range(parameter, number.into(), 1, max.into()).map(|()| number),
        };
        let partitions = if command.schema.has_partition_key() {
            let max = PARTITIONS_PER_COLLECTION_MAX as u32;
            in_range("partitions", command.partitions, PARTITIONS_WITH_KEY_DEFAULT, max)?
        } else if command.partitions == 0 {
            1
        } else {
            return Err(Rejection::invalid("partitions", ValueRule::OnlyWithPartitionKey));
        };
        Ok(Self {
            shards: in_range("shards", command.shards, 1, SHARDS_MAX)?,
            partitions,
        })
    }

    /// Shards times partitions, which counts against the cluster-wide capacity limit.
    fn capacity(&self) -> u64 {
        u64::from(self.shards) * u64::from(self.partitions)
    }
}

impl Collection {
    /// Whether the command would create an identical collection, so that repeating it succeeds.
    fn has_same_definition(&self, command: &CreateCollection, sizes: &Sizes) -> bool {
        self.description == command.description
            && self.consistency_level == command.consistency_level
            && self.shards.len() == sizes.shards as usize
            && (!self.schema.has_partition_key() || self.partitions == sizes.partitions)
            && self.schema == command.schema.with_field_ids()
    }

    fn alias_conflict(&self, database: &str, why: AliasConflict) -> Rejection {
        alias_conflict(database, &self.name, why)
    }
}

pub(crate) fn create(txn: &mut Txn<'_>, command: &CreateCollection) -> Result<Reply, Rejection> {
    let (name, database) = (&command.name, or_default(&command.database));
    name::check(NameKind::Collection, name)?;
    check_description("description", &command.description)?;
    command.schema.check()?;
    let sizes = Sizes::requested_by(command)?;
    let has_partition_key = command.schema.has_partition_key();
    properties::check_collection("properties", &command.properties, has_partition_key)?;
    let database_id = database::find(txn, database)?;
    if alias::exists(txn, database_id, name) {
        return Err(alias_conflict(database, name, AliasConflict::NameTaken));
    }
    if let Some(id) = BY_NAME.get(txn, (database_id, name)) {
        let existing = COLLECTIONS.get(txn, id).expect(INDEXED_ROW_EXISTS);
        if existing.has_same_definition(command, &sizes) {
            let shards = existing.shards;
            return Ok(Reply::CollectionCreated { id, shards });
        }
        return Err(Rejection::CollectionExists {
            database: truncated(database),
            name: truncated(name),
        });
    }
    if txn.counts.collections >= COLLECTIONS_MAX as u64 {
        return Err(Rejection::CollectionLimit);
    }
    if txn.counts.capacity + sizes.capacity() > GENERAL_CAPACITY_MAX {
        return Err(Rejection::CapacityLimit);
    }
    let collection = insert(txn, command, database_id, &sizes);
    Ok(Reply::CollectionCreated {
        id: collection.id,
        shards: collection.shards,
    })
}

fn insert(
    txn: &mut Txn<'_>,
    command: &CreateCollection,
    database_id: DatabaseId,
    sizes: &Sizes,
) -> Collection {
    let id = CollectionId(txn.next_id());
    let collection = Collection {
        id,
        database_id,
        name: command.name.clone(),
        description: command.description.clone(),
        schema: command.schema.with_field_ids(),
        shards: channel::allocate(txn, id, sizes.shards),
        consistency_level: command.consistency_level,
        properties: command.properties.clone(),
        created_at: txn.log_time,
        partitions: sizes.partitions,
        aliases: Vec::new(),
    };
    collection::put(txn, &collection);
    BY_NAME.put(txn, (database_id, &collection.name), &id);
    partition::create_initial(txn, &collection);
    handlers::vector::channel::create_channels(txn, &collection);
    txn.counts.collections += 1;
    collection
}

pub(crate) fn drop_collection(txn: &mut Txn<'_>, command: &DropCollection) -> Result<Reply, Rejection> {
    let (name, database) = (&command.name, or_default(&command.database));
    let Ok(database_id) = database::find(txn, database) else {
        return Ok(Reply::CollectionDropped { existed: false });
    };
    if alias::exists(txn, database_id, name) {
        return Err(alias_conflict(database, name, AliasConflict::IsAlias));
    }
    let Some(id) = BY_NAME.get(txn, (database_id, name)) else {
        return Ok(Reply::CollectionDropped { existed: false });
    };
    let collection = COLLECTIONS.get(txn, id).expect(INDEXED_ROW_EXISTS);
    if !collection.aliases.is_empty() {
        return Err(collection.alias_conflict(database, AliasConflict::HasAliases));
    }
    handlers::vector::channel::retire_channels(txn, &collection);
    load::drop_collection(txn, &collection);
    index::on_collection_dropped(txn, id);
    partition::drop_all(txn, &collection);
    channel::release_channels(txn, &collection.shards);
    BY_NAME.delete(txn, (database_id, name));
    COLLECTIONS.delete(txn, id);
    txn.counts.collections -= 1;
    Ok(Reply::CollectionDropped { existed: true })
}

pub(crate) fn alter(txn: &mut Txn<'_>, command: &AlterCollection) -> Result<Reply, Rejection> {
    let mut collection = collection::describe(txn, &command.database, &command.name)?;
    if let Some(description) = &command.description {
        check_description("description", description)?;
        collection.description.clone_from(description);
    }
    collection.properties = properties::merge(&collection.properties, &command.set, &command.remove)?;
    let has_partition_key = collection.schema.has_partition_key();
    properties::check_collection("set", &collection.properties, has_partition_key)?;
    collection::put(txn, &collection);
    Ok(Reply::CollectionAltered)
}

pub(crate) fn rename(txn: &mut Txn<'_>, command: &RenameCollection) -> Result<Reply, Rejection> {
    let (name, database) = (&command.name, or_default(&command.database));
    let new_name = &command.new_name;
    let new_database = match command.new_database.as_str() {
        "" => database,
        other => other,
    };
    name::check(NameKind::Collection, new_name)?;
    if (name, database) == (new_name, new_database) {
        return Err(Rejection::invalid("new_name", ValueRule::Unchanged));
    }
    let new_database_id = database::find(txn, new_database)?;
    let mut collection = collection::by_real_name(txn, database, name)?;
    if alias::exists(txn, new_database_id, new_name) {
        return Err(alias_conflict(new_database, new_name, AliasConflict::NameTaken));
    }
    if BY_NAME.has(txn, (new_database_id, new_name)) {
        return Err(Rejection::CollectionExists {
            database: truncated(new_database),
            name: truncated(new_name),
        });
    }
    if new_database_id != collection.database_id && !collection.aliases.is_empty() {
        return Err(collection.alias_conflict(database, AliasConflict::HasAliases));
    }

    BY_NAME.delete(txn, (collection.database_id, name));
    collection.name.clone_from(new_name);
    collection.database_id = new_database_id;
    collection::put(txn, &collection);
    BY_NAME.put(txn, (new_database_id, new_name), &collection.id);
    handlers::vector::alias::update_collection_name(txn, &collection);
    Ok(Reply::CollectionRenamed)
}

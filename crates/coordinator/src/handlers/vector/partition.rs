//! Creates and drops partitions.

use quorate_state::truncated;
use quorate_types::limits::{GENERAL_CAPACITY_MAX, PARTITIONS_PER_COLLECTION_MAX};

use super::{channel, load};
use crate::command::{CreatePartition, DropPartition};
use crate::object_id::{CollectionId, PartitionId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::{NameKind, PartitionProtection};
use crate::reply::CoordinatorReply as Reply;
use crate::txn::Txn;
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::name;
use crate::vector::catalog::partition::{BY_NAME, DEFAULT_PARTITION, PARTITIONS, Partition};

pub(crate) fn create(txn: &mut Txn<'_>, command: &CreatePartition) -> Result<Reply, Rejection> {
    let name = &command.name;
    name::check(NameKind::Partition, name)?;
    let mut collection = collection::describe(txn, &command.database, &command.collection)?;
    reject_if_partition_key(&collection, name)?;
    if let Some(id) = BY_NAME.get(txn, (collection.id, name)) {
        return Ok(Reply::PartitionCreated { id });
    }
    if collection.partitions as usize >= PARTITIONS_PER_COLLECTION_MAX {
        let collection = truncated(&collection.name);
        return Err(Rejection::PartitionLimit { collection });
    }
    if txn.counts.capacity + collection.shards.len() as u64 > GENERAL_CAPACITY_MAX {
        return Err(Rejection::CapacityLimit);
    }
    let id = insert(txn, collection.id, name);
    collection.partitions += 1;
    add_to_totals(txn, &collection, 1);
    collection::put(txn, &collection);
    Ok(Reply::PartitionCreated { id })
}

pub(crate) fn drop_partition(txn: &mut Txn<'_>, command: &DropPartition) -> Result<Reply, Rejection> {
    let name = &command.name;
    let mut collection = collection::describe(txn, &command.database, &command.collection)?;
    reject_if_partition_key(&collection, name)?;
    if name == DEFAULT_PARTITION {
        return Err(Rejection::PartitionProtected {
            collection: truncated(&collection.name),
            name: truncated(name),
            why: PartitionProtection::Default,
        });
    }
    let Some(id) = BY_NAME.get(txn, (collection.id, name)) else {
        return Ok(Reply::PartitionDropped { existed: false });
    };
    PARTITIONS.delete(txn, (collection.id, id));
    BY_NAME.delete(txn, (collection.id, name));
    channel::drop_partition(txn, collection.id, id);
    collection.partitions -= 1;
    add_to_totals(txn, &collection, -1);
    collection::put(txn, &collection);
    load::drop_partition(txn, &collection, id);
    Ok(Reply::PartitionDropped { existed: true })
}

fn reject_if_partition_key(collection: &Collection, name: &str) -> Result<(), Rejection> {
    if collection.schema.has_partition_key() {
        return Err(Rejection::PartitionProtected {
            collection: truncated(&collection.name),
            name: truncated(name),
            why: PartitionProtection::PartitionKey,
        });
    }
    Ok(())
}

/// Updates the totals of partitions, and of shards times partitions.
fn add_to_totals(txn: &mut Txn<'_>, collection: &Collection, partitions: i64) {
    let counts = &mut txn.counts;
    counts.partitions = counts.partitions.wrapping_add_signed(partitions);
    let capacity = partitions * collection.shards.len() as i64;
    counts.capacity = counts.capacity.wrapping_add_signed(capacity);
}

/// Creates the partitions of a new collection, whose `partitions` field already counts them.
pub(crate) fn create_initial(txn: &mut Txn<'_>, collection: &Collection) {
    if collection.schema.has_partition_key() {
        for number in 0..collection.partitions {
            insert(txn, collection.id, &format!("{DEFAULT_PARTITION}_{number}"));
        }
    } else {
        insert(txn, collection.id, DEFAULT_PARTITION);
    }
    add_to_totals(txn, collection, collection.partitions.into());
}

pub(crate) fn drop_all(txn: &mut Txn<'_>, collection: &Collection) {
    let all: Vec<_> = PARTITIONS
        .scan(txn, PARTITIONS.prefix(collection.id), None)
        .map(|(_, partition)| partition)
        .collect();
    for partition in all {
        PARTITIONS.delete(txn, (collection.id, partition.id));
        BY_NAME.delete(txn, (collection.id, &partition.name));
    }
    add_to_totals(txn, collection, -i64::from(collection.partitions));
}

fn insert(txn: &mut Txn<'_>, collection_id: CollectionId, name: &str) -> PartitionId {
    let partition = Partition {
        id: PartitionId(txn.next_id()),
        collection_id,
        name: name.to_owned(),
        created_at: txn.log_time,
    };
    PARTITIONS.put(txn, (collection_id, partition.id), &partition);
    BY_NAME.put(txn, (collection_id, name), &partition.id);
    partition.id
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CoordinatorCommand as Command;
    use crate::fixture::{
        TestState, check_cases, create, create_alias, create_partition, create_with, format_outcome,
        partition_key_schema,
    };

    fn drop(collection: &str, name: &str) -> Command {
        Command::DropPartition(DropPartition {
            collection: collection.into(),
            name: name.into(),
            ..DropPartition::default()
        })
    }

    #[test]
    fn partitions_are_created_and_dropped_except_the_default_or_with_a_partition_key() {
        let books = || vec![create("books"), create_partition("books", "p")];
        let keyed = || vec![create_with("k", |create| create.schema = partition_key_schema())];
        let by_key =
            "the partitions of a collection with a partition key cannot be created or dropped by hand";
        check_cases(vec![
            (
                "a new partition",
                vec![create("books")],
                create_partition("books", "p"),
                "PartitionCreated { id: PartitionId(4) }",
            ),
            (
                "repeated create",
                books(),
                create_partition("books", "p"),
                "PartitionCreated { id: PartitionId(4) }",
            ),
            (
                "create through an alias of the collection",
                vec![create("books"), create_alias("b", "books")],
                create_partition("b", "p"),
                "PartitionCreated { id: PartitionId(4) }",
            ),
            (
                "create in a missing collection",
                vec![],
                create_partition("books", "p"),
                "there is no collection \"books\" in database \"default\"",
            ),
            (
                "a bad name",
                books(),
                create_partition("books", "p/q"),
                "the partition name \"p/q\" may contain only letters, digits, underscores and hyphens",
            ),
            (
                "create with a partition key",
                keyed(),
                create_partition("k", "p"),
                &format!("partition \"p\" of collection \"k\": {by_key}"),
            ),
            (
                "drop an existing partition",
                books(),
                drop("books", "p"),
                "PartitionDropped { existed: true }",
            ),
            (
                "drop a missing partition",
                books(),
                drop("books", "q"),
                "PartitionDropped { existed: false }",
            ),
            (
                "drop the default partition",
                books(),
                drop("books", "_default"),
                "partition \"_default\" of collection \"books\": the default partition cannot be dropped",
            ),
            (
                "drop with a partition key",
                keyed(),
                drop("k", "_default_0"),
                &format!("partition \"_default_0\" of collection \"k\": {by_key}"),
            ),
            (
                "drop from a missing collection",
                vec![],
                drop("books", "p"),
                "there is no collection \"books\" in database \"default\"",
            ),
        ]);
    }

    #[test]
    fn collection_has_at_most_4096_partitions() {
        let mut state = TestState::new();
        assert!(state.apply(&create("books")).is_ok());
        for number in 1..PARTITIONS_PER_COLLECTION_MAX {
            assert!(
                state
                    .apply(&create_partition("books", &number.to_string()))
                    .is_ok()
            );
        }
        let outcome = state.apply(&create_partition("books", "p"));
        assert_eq!(
            format_outcome(outcome),
            "collection \"books\" has 4096 partitions, which is the limit; drop one first"
        );
        assert!(state.apply(&drop("books", "7")).is_ok());
        assert!(state.apply(&create_partition("books", "p")).is_ok());
        state.audit();
    }
}

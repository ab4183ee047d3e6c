//! Loads and releases (unloads) collections, and transfers their replicas between resource groups.
//! A `Load` records which partitions of a collection are loaded on query nodes, and in which replicas.

use std::iter::repeat_n;

use quorate_state::{check_count, check_range, truncated};
use quorate_types::limits::QUERY_REPLICAS_MAX;

use crate::object_id::{CollectionId, PartitionId, QueryReplicaId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::catalog::partition;
use crate::vector::data::segment;
use crate::vector::query::command::{LoadCollection, QueryReply, ReleaseCollection, TransferReplicas};
use crate::vector::query::handoff::{channel_item, start_serving, stop_serving};
use crate::vector::query::load;
use crate::vector::query::load::{LOADS, Load, QueryReplica};
use crate::vector::query::partitions::LoadedPartitions;
use crate::vector::query::resource_group::{self, DEFAULT_RESOURCE_GROUP};
use crate::work;
use crate::work::item::WorkItemId;
use crate::work::job::{self, JobKind};

/// The work items for leading the shards of a replica.
fn channels(collection: &Collection, replica: QueryReplicaId) -> impl Iterator<Item = WorkItemId> + use<> {
    let id = collection.id;
    let shards = 0..collection.shards.len() as u32;
    shards.map(move |shard| channel_item(id, replica, shard))
}

fn partition_ids(
    txn: &Txn<'_>,
    collection: &Collection,
    names: &[String],
) -> Result<Vec<PartitionId>, Rejection> {
    let find = |name: &String| partition::find(txn, collection, name);
    names.iter().map(find).collect()
}

pub(crate) fn load(txn: &mut Txn<'_>, command: &LoadCollection) -> Result<QueryReply, Rejection> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let named = partition_ids(txn, &collection, &command.partitions)?;
    let before = load::get(txn, collection.id);
    let replicas = before.as_ref().map_or(&[][..], |load| &load.replicas);
    let groups = requested_groups(txn, command, replicas)?;

    let mut selected = match &before {
        Some(load) if !named.is_empty() => load.partitions.clone(),
        None if !named.is_empty() => LoadedPartitions::Only(Vec::new()),
        _ => LoadedPartitions::AllExcept(Vec::new()),
    };
    for partition in named {
        selected.set(partition, true);
    }
    let has_same_partitions = before.as_ref().is_some_and(|load| load.partitions == selected);
    let load = Load {
        collection: collection.id,
        partitions: selected,
        replicas: assign_groups(txn, replicas, groups),
        since: before.as_ref().map_or(txn.log_time, |load| load.since),
    };
    put(txn, &collection, before.as_ref(), &load);
    if !has_same_partitions {
        reconcile(txn, &load);
    }
    Ok(QueryReply::Loaded {
        replicas: load.replicas.len() as u32,
    })
}

/// The resource group of each replica that the command asks for.
fn requested_groups(
    txn: &Txn<'_>,
    command: &LoadCollection,
    replicas: &[QueryReplica],
) -> Result<Vec<String>, Rejection> {
    let named = &command.resource_groups;
    let number = match command.replicas {
        0 => replicas.len().max(named.len()).max(1),
        number => number as usize,
    };
    check_range("replicas", number as u64, 0, QUERY_REPLICAS_MAX as u64)?;
    check_count("resource_groups", named.len(), number)?;
    let named: Vec<_> = named
        .iter()
        .map(|name| resource_group::find(txn, name))
        .collect::<Result<_, _>>()?;
    if named.is_empty() {
        let kept = replicas.iter().map(|replica| replica.resource_group.clone());
        let default = repeat_n(DEFAULT_RESOURCE_GROUP.to_owned(), number);
        return Ok(kept.chain(default).take(number).collect());
    }
    Ok(named.iter().cycle().take(number).cloned().collect())
}

/// Returns one replica for each entry of `groups`. Replicas that are already in a requested group stay, and
/// the others are moved before new ones are created.
fn assign_groups(txn: &mut Txn<'_>, before: &[QueryReplica], mut groups: Vec<String>) -> Vec<QueryReplica> {
    let mut after = Vec::new();
    let mut others = Vec::new();
    for replica in before {
        match groups.iter().position(|group| *group == replica.resource_group) {
            Some(at) => {
                groups.remove(at);
                after.push(replica.clone());
            }
            None => others.push(replica.id),
        }
    }
    let mut others = others.into_iter();
    for resource_group in groups {
        let id = others.next().unwrap_or_else(|| QueryReplicaId(txn.next_id()));
        after.push(QueryReplica { id, resource_group });
    }
    after.sort_unstable_by_key(|replica| replica.id);
    after
}

pub(crate) fn release(txn: &mut Txn<'_>, command: &ReleaseCollection) -> Result<QueryReply, Rejection> {
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let named = partition_ids(txn, &collection, &command.partitions)?;
    let Some(mut load) = load::get(txn, collection.id) else {
        return Ok(QueryReply::Released { existed: false });
    };
    let existed = named.is_empty() || named.iter().any(|id| load.partitions.has(*id));
    for partition in &named {
        load.partitions.set(*partition, false);
    }
    if named.is_empty() || load.partitions.is_empty_in(collection.partitions) {
        drop_collection(txn, &collection);
    } else if existed {
        LOADS.put(txn, collection.id, &load);
        reconcile(txn, &load);
    }
    Ok(QueryReply::Released { existed })
}

pub(crate) fn transfer(txn: &mut Txn<'_>, command: &TransferReplicas) -> Result<QueryReply, Rejection> {
    let wanted = command.replicas as usize;
    check_range("replicas", wanted as u64, 1, QUERY_REPLICAS_MAX as u64)?;
    let collection = collection::describe(txn, &command.database, &command.collection)?;
    let (from, to) = (
        resource_group::find(txn, &command.from)?,
        resource_group::find(txn, &command.to)?,
    );
    let before = load::require_loaded(txn, &collection)?;
    let available = before
        .replicas
        .iter()
        .filter(|replica| replica.resource_group == from)
        .count();
    if available < wanted {
        return Err(Rejection::ReplicasTooFew {
            collection: truncated(&collection.name),
            resource_group: from,
            replicas: available as u64,
        });
    }
    let mut after = before.clone();
    let moved = after
        .replicas
        .iter_mut()
        .filter(|replica| replica.resource_group == from);
    for replica in moved.take(wanted) {
        replica.resource_group.clone_from(&to);
    }
    put(txn, &collection, Some(&before), &after);
    Ok(QueryReply::ReplicasTransferred)
}

/// Writes a load, and starts or stops the replicas that it adds or removes.
fn put(txn: &mut Txn<'_>, collection: &Collection, before: Option<&Load>, after: &Load) {
    let old_replicas = before.map_or(&[][..], |load| &load.replicas);
    for replica in old_replicas {
        resource_group::add_replica_count(txn, &replica.resource_group, -1);
        if after.replica(replica.id).is_none() {
            stop_replica(txn, collection, replica.id);
        }
    }
    for replica in &after.replicas {
        resource_group::add_replica_count(txn, &replica.resource_group, 1);
        if !old_replicas.iter().any(|before| before.id == replica.id) {
            for channel in channels(collection, replica.id) {
                work::create_or_update(txn, channel, /* weight */ 1, /* priority */ 0);
            }
            job::start(txn, JobKind::LoadReplicas, collection.id, replica.id.0);
        }
    }
    LOADS.put(txn, collection.id, after);
}

fn stop_replica(txn: &mut Txn<'_>, collection: &Collection, replica: QueryReplicaId) {
    for channel in channels(collection, replica) {
        work::retire(txn, channel);
    }
    job::start(txn, JobKind::ReleaseReplicas, collection.id, replica.0);
}

/// Starts a background job for each replica that reconciles its segments with the load.
fn reconcile(txn: &mut Txn<'_>, load: &Load) {
    for replica in &load.replicas {
        job::start(txn, JobKind::LoadReplicas, load.collection, replica.id.0);
    }
}

/// Stops all replicas of a dropped or released collection, and deletes its `Load`.
pub(crate) fn drop_collection(txn: &mut Txn<'_>, collection: &Collection) {
    let Some(load) = load::get(txn, collection.id) else {
        return;
    };
    for replica in &load.replicas {
        resource_group::add_replica_count(txn, &replica.resource_group, -1);
        stop_replica(txn, collection, replica.id);
    }
    LOADS.delete(txn, collection.id);
}

/// Removes a dropped partition from the load. `collection.partitions` must already be decremented. Query
/// nodes release the partition's segments as a background job drops them.
pub(crate) fn drop_partition(txn: &mut Txn<'_>, collection: &Collection, partition: PartitionId) {
    let Some(mut load) = load::get(txn, collection.id) else {
        return;
    };
    load.partitions.remove_dropped(partition);
    if load.partitions.is_empty_in(collection.partitions) {
        drop_collection(txn, collection);
    } else {
        LOADS.put(txn, collection.id, &load);
    }
}

/// A step of the `LoadReplicas` job: starts or stops serving a replica's first segment after id `cursor`,
/// as the load requires. Returns the segment's id, or `None` at the end.
pub(crate) fn reconcile_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    replica: u64,
    cursor: u64,
) -> Option<u64> {
    let replica = QueryReplicaId(replica);
    let load = load::get(txn, collection).filter(|load| load.replica(replica).is_some())?;
    let segment = segment::of_collection(txn, collection, SegmentId(cursor)).next()?;
    // Skip dropped segments. A compaction's dropped input is released once its outputs are loaded.
    if segment.state == SegmentState::Flushed {
        if load.partitions.has(segment.partition) {
            start_serving(txn, replica, &segment);
        } else {
            stop_serving(txn, collection, replica, segment.id);
        }
    }
    Some(segment.id.0)
}

/// Stops serving a removed replica's first segment after id `cursor`. Returns its id, or `None` at the end.
pub(crate) fn release_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    replica: u64,
    cursor: u64,
) -> Option<u64> {
    let replica = QueryReplicaId(replica);
    let (segment, _) = work::replica_segments(txn, collection, replica, SegmentId(cursor)).next()?;
    stop_serving(txn, collection, replica, segment);
    Some(segment.0)
}

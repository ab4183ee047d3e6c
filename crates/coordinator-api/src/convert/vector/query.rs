//! Converts the requests and responses of the `Query` service: loaded collections, replicas, resource groups.

use quorate_api::v1;
use quorate_coordinator::{
    Collection, CoordinatorRejection, CoordinatorReply, Load, LoadCollection, LoadProgress, LoadedPartitions,
    Partition, PartitionId, QueryCommand, QueryReplica, QueryReplicaId, QueryReply, ReleaseCollection,
    ResourceGroup, ServedCount, ServedSegment, Session, ShardLeadership, TransferNode, TransferReplicas,
    WorkerId,
};
use quorate_machine::{Command, Rejection, Reply, StateImage};
use quorate_state::Page;
use quorate_types::limits::{NAME_BYTES_MAX, PARTITIONS_PER_COLLECTION_MAX, QUERY_REPLICAS_MAX};

use crate::convert::proto::{IntoProto, proto_messages};
use crate::convert::read::{impl_reads, name_lengths};
use crate::convert::write::writes;
use crate::convert::{Malformed, check_strings, page, valid_name};

proto_messages! {
    self; // Names the converted value. Fields before a `;` are copied under the same name.

    ShardLeadership => v1::ShardLeadership {
        shard, epoch;
        collection_id: self.collection, replica_id: self.replica, worker_id: self.worker,
        leaving: self.is_leaving,
    }
    Load => v1::Load {
        replicas;
        collection_id: self.collection,
        // If `all_but` is true, `partition_ids` lists the partitions that are not loaded.
        all_but: matches!(self.partitions, LoadedPartitions::AllExcept(_)),
        partition_ids: match self.partitions {
            LoadedPartitions::AllExcept(ids) | LoadedPartitions::Only(ids) => Vec::from_iter(ids),
        },
        since_ms: self.since,
    }
    QueryReplica => v1::LoadedReplica { resource_group; replica_id: self.id }
    ResourceGroup => v1::ResourceGroup { name, replicas; created_at_ms: self.created_at }
}

writes! {
    self; // Names the request. An entry is `Request -> Response as command, reply => response fields`.

    LoadCollectionRequest -> LoadCollectionResponse as Command::from(QueryCommand::Load(LoadCollection {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        partitions: Vec::new(),
        replicas: self.replicas,
        resource_groups: resource_groups(self.resource_groups)?,
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::Loaded { replicas })) => { replicas };

    ReleaseCollectionRequest -> ReleaseCollectionResponse as
    Command::from(QueryCommand::Release(ReleaseCollection {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        partitions: Vec::new(),
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::Released { existed })) => { existed };

    LoadPartitionsRequest -> LoadPartitionsResponse as Command::from(QueryCommand::Load(LoadCollection {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        partitions: partitions(self.partitions)?,
        replicas: self.replicas,
        resource_groups: resource_groups(self.resource_groups)?,
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::Loaded { replicas })) => { replicas };

    ReleasePartitionsRequest -> ReleasePartitionsResponse as
    Command::from(QueryCommand::Release(ReleaseCollection {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        partitions: partitions(self.partitions)?,
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::Released { existed })) => { existed };

    CreateResourceGroupRequest -> CreateResourceGroupResponse as
    Command::from(QueryCommand::CreateResourceGroup {
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::Query(QueryReply::ResourceGroupCreated)) => {};

    DropResourceGroupRequest -> DropResourceGroupResponse as Command::from(QueryCommand::DropResourceGroup {
        name: valid_name("name", self.name)?,
    }), Reply::Coordinator(CoordinatorReply::Query(QueryReply::ResourceGroupDropped { existed })) => { existed };

    TransferNodeRequest -> TransferNodeResponse as Command::from(QueryCommand::TransferNode(TransferNode {
        node: valid_name("node", self.node)?,
        resource_group: valid_name("resource_group", self.resource_group)?,
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::NodeTransferred)) => {};

    TransferReplicaRequest -> TransferReplicaResponse as
    Command::from(QueryCommand::TransferReplicas(TransferReplicas {
        database: valid_name("database", self.database)?,
        collection: valid_name("collection", self.collection)?,
        from: valid_name("source_resource_group", self.source_resource_group)?,
        to: valid_name("target_resource_group", self.target_resource_group)?,
        replicas: self.replicas.max(1),
    })), Reply::Coordinator(CoordinatorReply::Query(QueryReply::ReplicasTransferred)) => {};

    SuspendBalanceRequest -> SuspendBalanceResponse as
    Command::from(QueryCommand::PauseBalance { paused: true }),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::BalancePaused { .. })) => {};

    ResumeBalanceRequest -> ResumeBalanceResponse as
    Command::from(QueryCommand::PauseBalance { paused: false }),
        Reply::Coordinator(CoordinatorReply::Query(QueryReply::BalancePaused { .. })) => {};
}

impl_reads! {
    self, image; // Names the request and the read-only view of the state for the entries below.

    GetLoadStateRequest -> GetLoadStateResponse {
        check name_lengths!(self.database, self.collection);
        check check_strings("partitions", &self.partitions, PARTITIONS_PER_COLLECTION_MAX, NAME_BYTES_MAX);
        let collection = image.describe_collection(&self.database, &self.collection)?;
        let partitions = self.partitions.iter().map(|name| image.find_partition(&collection, name));
        let partitions = partitions.collect::<Result<Vec<_>, _>>()?;
        respond { progress: Some(load_state(image, &collection, &partitions)) }
    }

    ShowLoadCollectionsRequest -> ShowLoadCollectionsResponse {
        check name_lengths!(self.database);
        check page::check(self.page.as_ref());
        let list = |page: &_| {
            let Page { items, next_token } = image.list_collections(&self.database, page)?;
            let items = items.into_iter().filter_map(|collection| loaded_collection(image, collection));
            Ok(Page { items: items.collect(), next_token })
        };
        let (collections, next_token) = page::read_with(self.page.as_ref(), list, |message| message)?;
        respond { collections, next_token }
    }

    ShowLoadPartitionsRequest -> ShowLoadPartitionsResponse {
        check name_lengths!(self.database, self.collection);
        check page::check(self.page.as_ref());
        let (_, load) = find_load(image, &self.database, &self.collection)?;
        let load_progress = image.load_progress(&load);
        let list = |page: &_| {
            let mut listed = image.list_partitions(&self.database, &self.collection, page)?;
            listed.items.retain(|partition| load.partitions.has(partition.id));
            Ok(listed)
        };
        let convert = |partition: Partition| v1::LoadedPartition {
            partition_id: partition.id.0,
            progress: Some(progress(load_progress.shards, load_progress.segments_of(partition.id))),
            name: partition.name,
        };
        let (partitions, next_token) = page::read_with(self.page.as_ref(), list, convert)?;
        respond { partitions, next_token }
    }

    GetReplicasRequest -> GetReplicasResponse {
        check name_lengths!(self.database, self.collection);
        let (_, load) = find_load(image, &self.database, &self.collection)?;
        respond { replicas: replicas(image, load) }
    }

    GetShardLeadersRequest -> GetShardLeadersResponse {
        check name_lengths!(self.database, self.collection);
        let (collection, load) = find_load(image, &self.database, &self.collection)?;
        respond { shards: shard_leaders(image, collection, &load) }
    }

    ListLoadedSegmentsRequest -> ListLoadedSegmentsResponse {
        check name_lengths!(self.database, self.collection);
        check require_replica_id(self.replica_id);
        check page::check(self.page.as_ref());
        let (collection, load) = find_load(image, &self.database, &self.collection)?;
        let id = QueryReplicaId(self.replica_id);
        let replica = load.replica(id).ok_or(Rejection::Coordinator(CoordinatorRejection::ReplicaNotFound { collection: collection.name, id }))?;
        let list = |page: &_| image.list_served_segments(collection.id, replica.id, page);
        let convert = |segment: ServedSegment| v1::LoadedSegment {
            segment_id: segment.segment.0,
            rows: segment.rows,
            node: segment.worker.and_then(|worker| query_node_of(image, worker)),
            served: segment.is_served,
            leaving: segment.is_leaving,
            failure: segment.failure,
        };
        let (segments, next_token) = page::read_with(self.page.as_ref(), list, convert)?;
        respond { segments, next_token }
    }

    ListResourceGroupsRequest -> ListResourceGroupsResponse {
        respond { resource_groups: image.resource_groups().map(ResourceGroup::into_proto).collect() }
    }

    DescribeResourceGroupRequest -> DescribeResourceGroupResponse {
        check name_lengths!(self.name);
        let group = image.describe_resource_group(&self.name)?;
        let nodes = image.resource_group_nodes(&group.name).map(node).collect();
        respond { resource_group: group.into_proto(), nodes }
    }

    CheckBalanceStatusRequest -> CheckBalanceStatusResponse {
        let balance = image.balance();
        respond { suspended: balance.paused, since_ms: balance.since.0 }
    }
}

fn partitions(partitions: Vec<String>) -> Result<Vec<String>, Malformed> {
    if partitions.is_empty() {
        let why = "is empty; name at least one partition, or request the whole collection";
        return Err(Malformed::new("partitions", why));
    }
    check_strings(
        "partitions",
        &partitions,
        PARTITIONS_PER_COLLECTION_MAX,
        NAME_BYTES_MAX,
    )
    .map(|()| partitions)
}

fn resource_groups(groups: Vec<String>) -> Result<Vec<String>, Malformed> {
    check_strings("resource_groups", &groups, QUERY_REPLICAS_MAX, NAME_BYTES_MAX).map(|()| groups)
}

fn require_replica_id(replica_id: u64) -> Result<(), Malformed> {
    if replica_id == 0 {
        return Err(Malformed::new("replica_id", "is 0; GetReplicas returns the ids"));
    }
    Ok(())
}

/// Looks up a collection and its `Load`: the loaded partitions and query replicas. Fails if it is not loaded.
fn find_load(image: &StateImage, database: &str, name: &str) -> Result<(Collection, Load), Rejection> {
    let collection = image.describe_collection(database, name)?;
    let load = image.describe_load(&collection)?;
    Ok((collection, load))
}

/// The combined load progress. Each argument counts the items that are needed and those already served.
fn progress(shards: ServedCount, segments: ServedCount) -> v1::LoadProgress {
    let all = shards.plus(segments);
    let state = if all.served == all.wanted {
        v1::LoadState::Loaded
    } else {
        v1::LoadState::Loading
    };
    v1::LoadProgress {
        state: state.into(),
        percent: all.percent(),
        // The casts cannot overflow: a collection has at most 16 shards and 16 replicas.
        shards: shards.wanted as u32,
        shards_served: shards.served as u32,
        segments: segments.wanted,
        segments_served: segments.served,
    }
}

fn total_progress(load_progress: &LoadProgress) -> v1::LoadProgress {
    progress(load_progress.shards, load_progress.segments())
}

/// The load progress of these partitions, or of the whole collection if none is given.
fn load_state(image: &StateImage, collection: &Collection, partitions: &[PartitionId]) -> v1::LoadProgress {
    let load = image.load(collection.id);
    let Some(load) = load.filter(|load| partitions.iter().all(|id| load.partitions.has(*id))) else {
        return v1::LoadProgress {
            state: v1::LoadState::NotLoaded.into(),
            ..Default::default()
        };
    };
    let load_progress = image.load_progress(&load);
    if partitions.is_empty() {
        return total_progress(&load_progress);
    }
    let segments = partitions.iter().map(|id| load_progress.segments_of(*id));
    let segments = segments.fold(ServedCount::default(), ServedCount::plus);
    progress(load_progress.shards, segments)
}

fn loaded_collection(image: &StateImage, collection: Collection) -> Option<v1::LoadedCollection> {
    let load = image.load(collection.id)?;
    Some(v1::LoadedCollection {
        collection_id: load.collection.0,
        name: collection.name,
        replicas: load.replicas.len() as u32,
        progress: Some(total_progress(&image.load_progress(&load))),
        since_ms: load.since.0,
        partly: !load.partitions.is_all(),
    })
}

fn replicas(image: &StateImage, load: Load) -> Vec<v1::CollectionReplica> {
    let nodes = image.replica_nodes(load.collection);
    let replica = |replica: QueryReplica| {
        let nodes = nodes.iter().filter(|(id, _)| *id == replica.id);
        v1::CollectionReplica {
            replica_id: replica.id.0,
            resource_group: replica.resource_group,
            nodes: nodes.map(|(_, session)| node(session.clone())).collect(),
        }
    };
    load.replicas.into_iter().map(replica).collect()
}

fn shard_leaders(image: &StateImage, collection: Collection, load: &Load) -> Vec<v1::ShardLeaders> {
    let shards = collection.shards.into_iter().map(|shard| v1::ShardLeaders {
        channel: shard.virtual_channel,
        leaders: Vec::new(),
    });
    let mut shards: Vec<_> = shards.collect();
    for leader in image.shard_leaders(load) {
        shards[leader.shard as usize].leaders.push(v1::ShardLeader {
            replica_id: leader.replica.0,
            node: Some(node(leader.node)),
        });
    }
    shards
}

fn node(session: Session) -> v1::QueryNode {
    v1::QueryNode {
        worker_id: session.work_as.map_or(0, |worker_id| worker_id.0),
        name: session.worker.name,
        address: session.worker.address,
        zone: session.worker.zone,
    }
}

/// A worker as a query node, or `None` if it has no session.
pub(super) fn query_node_of(image: &StateImage, worker: WorkerId) -> Option<v1::QueryNode> {
    let session = image.worker(worker)?.session?;
    image.session(session).map(node)
}

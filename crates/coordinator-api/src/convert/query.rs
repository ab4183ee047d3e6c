//! Converts the requests and responses of the `Query` service: loading, query replicas and resource groups.

use quorate_api::v1;
use quorate_replica::machine::{
    Collection, Command, Image, Load, LoadCollection, LoadProgress, LoadedPartitions, Page, QueryCommand,
    QueryReplica, QueryReplicaId, QueryReply, Refusal, ReleaseCollection, Reply, ResourceGroup, Served,
    ServedSegment, Session, ShardLeadership, TransferNode, TransferReplicas, WorkerId,
};
use quorate_types::limits::{PARTITIONS_PER_COLLECTION_MAX, QUERY_REPLICAS_MAX};

use super::read::{Read, names, position};
use super::write::{Proposal, Write, request_id};
use super::{Malformed, count, name, page};

/// Validates a list of at most `max` names.
fn list(field: &str, names: Vec<String>, max: usize) -> Result<Vec<String>, Malformed> {
    count(field, names.len(), max)?;
    let checked = names.into_iter().enumerate();
    checked
        .map(|(at, text)| name(&format!("{field}[{at}]"), text))
        .collect()
}

fn partitions(partitions: Vec<String>) -> Result<Vec<String>, Malformed> {
    if partitions.is_empty() {
        return Err(Malformed::new(
            "partitions",
            "is empty; name at least one partition, or request the whole collection",
        ));
    }
    list("partitions", partitions, PARTITIONS_PER_COLLECTION_MAX)
}

fn resource_groups(groups: Vec<String>) -> Result<Vec<String>, Malformed> {
    list("resource_groups", groups, QUERY_REPLICAS_MAX)
}

/// Implements `Write`. Each entry gives the command for a request, then the expected reply and the response's
/// fields.
macro_rules! writes {
    ($($request:ident -> $response:ident as ($this:ident) $command:expr, $reply:pat => $response_fields:tt;)*) => {
        $(
            impl Write for v1::$request {
                type Response = v1::$response;

                fn proposal(self) -> Result<Proposal, Malformed> {
                    let $this = self;
                    let request = request_id($this.request)?;
                    let command = Command::Query($command);
                    Ok(Proposal { command, request })
                }

                fn response(reply: Reply) -> Option<Self::Response> {
                    match reply {
                        Reply::Query($reply) => Some(v1::$response $response_fields),
                        _ => None,
                    }
                }
            }
        )*
    };
}

writes! {
    LoadCollectionRequest -> LoadCollectionResponse as (this) QueryCommand::Load(LoadCollection {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        partitions: Vec::new(),
        replicas: this.replicas,
        resource_groups: resource_groups(this.resource_groups)?,
    }), QueryReply::Loaded { replicas } => { replicas };

    ReleaseCollectionRequest -> ReleaseCollectionResponse as (this) QueryCommand::Release(ReleaseCollection {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        partitions: Vec::new(),
    }), QueryReply::Released { existed } => { existed };

    LoadPartitionsRequest -> LoadPartitionsResponse as (this) QueryCommand::Load(LoadCollection {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        partitions: partitions(this.partitions)?,
        replicas: this.replicas,
        resource_groups: resource_groups(this.resource_groups)?,
    }), QueryReply::Loaded { replicas } => { replicas };

    ReleasePartitionsRequest -> ReleasePartitionsResponse as (this) QueryCommand::Release(ReleaseCollection {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        partitions: partitions(this.partitions)?,
    }), QueryReply::Released { existed } => { existed };

    CreateResourceGroupRequest -> CreateResourceGroupResponse as (this) QueryCommand::CreateResourceGroup {
        name: name("name", this.name)?,
    }, QueryReply::ResourceGroupCreated => {};

    DropResourceGroupRequest -> DropResourceGroupResponse as (this) QueryCommand::DropResourceGroup {
        name: name("name", this.name)?,
    }, QueryReply::ResourceGroupDropped { existed } => { existed };

    TransferNodeRequest -> TransferNodeResponse as (this) QueryCommand::TransferNode(TransferNode {
        node: name("node", this.node)?,
        resource_group: name("resource_group", this.resource_group)?,
    }), QueryReply::NodeTransferred => {};

    TransferReplicaRequest -> TransferReplicaResponse as (this) QueryCommand::TransferReplicas(TransferReplicas {
        database: name("database", this.database)?,
        collection: name("collection", this.collection)?,
        from: name("source_resource_group", this.source_resource_group)?,
        to: name("target_resource_group", this.target_resource_group)?,
        replicas: this.replicas.max(1),
    }), QueryReply::ReplicasTransferred => {};

    SuspendBalanceRequest -> SuspendBalanceResponse as (this) QueryCommand::PauseBalance { paused: true },
        QueryReply::BalancePaused { .. } => {};

    ResumeBalanceRequest -> ResumeBalanceResponse as (this) QueryCommand::PauseBalance { paused: false },
        QueryReply::BalancePaused { .. } => {};
}

/// The combined load progress of the given shards and segments.
fn progress(shards: Served, segments: Served) -> v1::LoadProgress {
    let all = shards.and(segments);
    let state = if all.served == all.wanted {
        v1::LoadState::Loaded
    } else {
        v1::LoadState::Loading
    };
    v1::LoadProgress {
        state: state.into(),
        percent: all.percent(),
        // A collection has 16 shards and 16 replicas at most.
        shards: shards.wanted as u32,
        shards_served: shards.served as u32,
        segments: segments.wanted,
        segments_served: segments.served,
    }
}

fn total_progress(load_progress: &LoadProgress) -> v1::LoadProgress {
    progress(load_progress.shards, load_progress.segments())
}

fn not_loaded() -> v1::LoadProgress {
    v1::LoadProgress {
        state: v1::LoadState::NotLoaded.into(),
        ..Default::default()
    }
}

fn node(session: Session) -> v1::QueryNode {
    v1::QueryNode {
        worker_id: session.work_as.map_or(0, |worker| worker.0),
        name: session.worker.name,
        address: session.worker.address,
        zone: session.worker.zone,
    }
}

/// A worker as a query node, or `None` if it has no session.
pub(super) fn node_of(image: &Image, worker: WorkerId) -> Option<v1::QueryNode> {
    let session = image.worker(worker)?.session?;
    image.session(session).map(node)
}

/// Converts a node's report that it leads a shard.
pub(super) fn leadership(leadership: ShardLeadership) -> v1::ShardLeadership {
    v1::ShardLeadership {
        collection_id: leadership.collection.0,
        replica_id: leadership.replica.0,
        shard: leadership.shard,
        worker_id: leadership.worker.0,
        epoch: leadership.epoch.0,
        leaving: leadership.is_leaving,
    }
}

/// Converts the description of what is loaded of a collection.
pub(super) fn load(load: Load) -> v1::Load {
    let (all_but, partitions) = match load.partitions {
        LoadedPartitions::AllBut(ids) => (true, ids),
        LoadedPartitions::Only(ids) => (false, ids),
    };
    let replica = |replica: QueryReplica| v1::LoadedReplica {
        replica_id: replica.id.0,
        resource_group: replica.resource_group,
    };
    v1::Load {
        collection_id: load.collection.0,
        all_but,
        partition_ids: partitions.into_iter().map(|id| id.0).collect(),
        replicas: load.replicas.into_iter().map(replica).collect(),
        since_ms: load.since.0,
    }
}

fn resource_group(group: ResourceGroup) -> v1::ResourceGroup {
    v1::ResourceGroup {
        name: group.name,
        replicas: group.replicas,
        created_at_ms: group.created_at.0,
    }
}

/// Looks up a collection and its load. Fails if it is not loaded.
fn loaded(image: &Image, database: &str, name: &str) -> Result<(Collection, Load), Refusal> {
    let collection = image.describe_collection(database, name)?;
    let load = image.describe_load(&collection)?;
    Ok((collection, load))
}

impl Read for v1::GetLoadStateRequest {
    type Response = v1::GetLoadStateResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        list(
            "partitions",
            self.partitions.clone(),
            PARTITIONS_PER_COLLECTION_MAX,
        )
        .map(drop)
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let collection = image.describe_collection(&self.database, &self.collection)?;
        let find = |name: &String| image.find_partition(&collection, name);
        let partitions: Vec<_> = self.partitions.iter().map(find).collect::<Result<_, _>>()?;
        let load = image.load(collection.id);
        let load = load.filter(|load| partitions.iter().all(|id| load.partitions.has(*id)));
        let progress = load.map_or_else(not_loaded, |load| {
            let load_progress = image.load_progress(&load);
            if partitions.is_empty() {
                return total_progress(&load_progress);
            }
            let segments = partitions.iter().map(|id| load_progress.segments_of(*id));
            progress(
                load_progress.shards,
                segments.fold(Served::default(), Served::and),
            )
        });
        Ok(v1::GetLoadStateResponse {
            progress: Some(progress),
            position: position(image),
        })
    }
}

impl Read for v1::ShowLoadCollectionsRequest {
    type Response = v1::ShowLoadCollectionsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let list = |page: &_| {
            let Page { items, next_token } = image.list_collections(&self.database, page)?;
            let loaded = |collection: Collection| Some((image.load(collection.id)?, collection.name));
            let items = items.into_iter().filter_map(loaded).collect();
            Ok(Page { items, next_token })
        };
        let convert = |(load, name): (Load, String)| v1::LoadedCollection {
            collection_id: load.collection.0,
            name,
            replicas: load.replicas.len() as u32,
            progress: Some(total_progress(&image.load_progress(&load))),
            since_ms: load.since.0,
            partly: !load.partitions.is_all(),
        };
        let (collections, next_token) = page::read(self.page.as_ref(), list, convert)?;
        Ok(v1::ShowLoadCollectionsResponse {
            collections,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::ShowLoadPartitionsRequest {
    type Response = v1::ShowLoadPartitionsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (_, load) = loaded(image, &self.database, &self.collection)?;
        let load_progress = image.load_progress(&load);
        let list = |page: &_| {
            let mut listed = image.list_partitions(&self.database, &self.collection, page)?;
            listed.items.retain(|partition| load.partitions.has(partition.id));
            Ok(listed)
        };
        let (partitions, next_token) =
            page::read(self.page.as_ref(), list, |partition| v1::LoadedPartition {
                partition_id: partition.id.0,
                progress: Some(progress(
                    load_progress.shards,
                    load_progress.segments_of(partition.id),
                )),
                name: partition.name,
            })?;
        Ok(v1::ShowLoadPartitionsResponse {
            partitions,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::GetReplicasRequest {
    type Response = v1::GetReplicasResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (collection, load) = loaded(image, &self.database, &self.collection)?;
        let nodes = image.replica_nodes(collection.id);
        let replicas = load.replicas.into_iter().map(|replica| {
            let replica_nodes = nodes.iter().filter(|(id, _)| *id == replica.id);
            v1::CollectionReplica {
                replica_id: replica.id.0,
                resource_group: replica.resource_group,
                nodes: replica_nodes.map(|(_, session)| node(session.clone())).collect(),
            }
        });
        Ok(v1::GetReplicasResponse {
            replicas: replicas.collect(),
            position: position(image),
        })
    }
}

impl Read for v1::GetShardLeadersRequest {
    type Response = v1::GetShardLeadersResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (collection, load) = loaded(image, &self.database, &self.collection)?;
        let shards = collection.shards.into_iter().map(|shard| v1::ShardLeaders {
            channel: shard.virtual_channel,
            leaders: Vec::new(),
        });
        let mut shards: Vec<_> = shards.collect();
        for leader in image.shard_leaders(&load) {
            shards[leader.shard as usize].leaders.push(v1::ShardLeader {
                replica_id: leader.replica.0,
                node: Some(node(leader.node)),
            });
        }
        Ok(v1::GetShardLeadersResponse {
            shards,
            position: position(image),
        })
    }
}

impl Read for v1::ListLoadedSegmentsRequest {
    type Response = v1::ListLoadedSegmentsResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("database", &self.database), ("collection", &self.collection)])?;
        if self.replica_id == 0 {
            return Err(Malformed::new("replica_id", "is 0; GetReplicas returns the ids"));
        }
        page::check(self.page.as_ref())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let (collection, load) = loaded(image, &self.database, &self.collection)?;
        let id = QueryReplicaId(self.replica_id);
        if load.replica(id).is_none() {
            let collection = collection.name;
            return Err(Refusal::ReplicaNotFound { collection, id });
        }
        let list = |page: &_| image.list_served_segments(collection.id, id, page);
        let convert = |segment: ServedSegment| v1::LoadedSegment {
            segment_id: segment.segment.0,
            rows: segment.rows,
            node: segment.worker.and_then(|worker| node_of(image, worker)),
            served: segment.is_served,
            leaving: segment.is_leaving,
            failure: segment.failure,
        };
        let (segments, next_token) = page::read(self.page.as_ref(), list, convert)?;
        Ok(v1::ListLoadedSegmentsResponse {
            segments,
            next_token,
            position: position(image),
        })
    }
}

impl Read for v1::ListResourceGroupsRequest {
    type Response = v1::ListResourceGroupsResponse;

    fn check(&self) -> Result<(), Malformed> {
        Ok(())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        Ok(v1::ListResourceGroupsResponse {
            resource_groups: image.resource_groups().map(resource_group).collect(),
            position: position(image),
        })
    }
}

impl Read for v1::DescribeResourceGroupRequest {
    type Response = v1::DescribeResourceGroupResponse;

    fn check(&self) -> Result<(), Malformed> {
        names(&[("name", &self.name)])
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let group = image.describe_resource_group(&self.name)?;
        let nodes = image.resource_group_nodes(&group.name).map(node).collect();
        Ok(v1::DescribeResourceGroupResponse {
            resource_group: Some(resource_group(group)),
            nodes,
            position: position(image),
        })
    }
}

impl Read for v1::CheckBalanceStatusRequest {
    type Response = v1::CheckBalanceStatusResponse;

    fn check(&self) -> Result<(), Malformed> {
        Ok(())
    }

    fn response(&self, image: &Image) -> Result<Self::Response, Refusal> {
        let balance = image.balance();
        Ok(v1::CheckBalanceStatusResponse {
            suspended: balance.paused,
            since_ms: balance.since.0,
            position: position(image),
        })
    }
}

#[cfg(test)]
#[path = "query_tests.rs"]
pub(super) mod tests;

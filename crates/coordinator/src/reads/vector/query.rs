//! Read-only queries about loaded collections and resource groups. A *load* records that a collection is
//! loaded on query nodes, and a *replica* is one in-memory copy of it, as in Milvus.

use quorate_state::{Page, PageRequest};

use crate::object_id::{CollectionId, QueryReplicaId, SegmentId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::Session;
use crate::state::CoordinatorState;
use crate::vector::catalog::collection::Collection;
use crate::vector::query;
use crate::vector::query::load::{self, Load};
use crate::vector::query::read::{LoadProgress, ServedSegment, ShardLeader};
use crate::vector::query::resource_group::{self, BalanceSetting, ResourceGroup};
use crate::vector::query::segment_map::{self, ShardSegment};
use crate::work;
use crate::work::item::WorkItemId;

impl CoordinatorState {
    /// The loaded partitions and the replicas of a collection; `None` if it is not loaded.
    pub fn load(&self, collection: CollectionId) -> Option<Load> {
        load::get(&self.metadata.rows, collection)
    }

    /// Like [`Self::load`], but returns a rejection if the collection is not loaded.
    pub fn describe_load(&self, collection: &Collection) -> Result<Load, Rejection> {
        load::require_loaded(&self.metadata.rows, collection)
    }

    /// All loads, in order of collection id.
    pub fn loads(&self) -> impl Iterator<Item = Load> + use<'_> {
        self.loads_after(CollectionId(0))
    }

    /// The loads of the collections whose ids are above `collection`.
    pub fn loads_after(&self, collection: CollectionId) -> impl Iterator<Item = Load> + use<'_> {
        load::all_after(&self.metadata.rows, collection)
    }

    /// The progress of a load. O(segments of the collection).
    pub fn load_progress(&self, load: &Load) -> LoadProgress {
        query::read::progress(&self.metadata.rows, load)
    }

    /// The leaders of all shards that have one, ordered by shard and replica.
    pub fn shard_leaders(&self, load: &Load) -> Vec<ShardLeader> {
        query::read::leaders(&self.metadata.rows, load)
    }

    /// The live query nodes that serve a collection, in name order, each with the id of its replica.
    pub fn replica_nodes(&self, collection: CollectionId) -> Vec<(QueryReplicaId, Session)> {
        query::read::nodes(&self.metadata.rows, collection)
    }

    /// The collection's replica that a worker serves. A worker serves at most one replica of a collection.
    pub fn replica_served_by(&self, worker: WorkerId, collection: CollectionId) -> Option<QueryReplicaId> {
        work::replica_served_by(&self.metadata.rows, worker, collection)
    }

    /// Lists the segments of a replica in id order.
    pub fn list_served_segments(
        &self,
        collection: CollectionId,
        replica: QueryReplicaId,
        page: &PageRequest,
    ) -> Result<Page<ServedSegment>, Rejection> {
        query::read::segments(&self.metadata.rows, collection, replica, page)
    }

    /// A resource group by its name. An empty name means the default group.
    pub fn describe_resource_group(&self, name: &str) -> Result<ResourceGroup, Rejection> {
        resource_group::describe(&self.metadata.rows, name)
    }

    /// All resource groups, in name order.
    pub fn resource_groups(&self) -> impl Iterator<Item = ResourceGroup> + use<'_> {
        resource_group::groups(&self.metadata.rows)
    }

    /// The live query nodes of a resource group, in name order.
    pub fn resource_group_nodes<'a>(&'a self, group: &'a str) -> impl Iterator<Item = Session> + use<'a> {
        resource_group::nodes_of(&self.metadata.rows, group)
    }

    /// The resource group of a worker; `None` when the worker is gone.
    pub fn resource_group_of(&self, worker: WorkerId) -> Option<String> {
        let session = work::worker::session(&self.metadata.rows, worker)?;
        Some(resource_group::group_of(&self.metadata.rows, &session.worker))
    }

    /// The setting for automatic rebalancing.
    pub fn balance(&self) -> BalanceSetting {
        resource_group::balance(&self.metadata.rows)
    }
}

/// Reads of segment maps, which tell a shard leader where to search each segment. A shard is identified by
/// the work item for leading it, a [`WorkItemId::QueryChannel`].
impl CoordinatorState {
    /// The workers that lead a shard of a replica, or are about to.
    pub fn leaders(&self, shard: WorkItemId) -> Vec<WorkerId> {
        segment_map::leaders(&self.metadata.rows, shard)
    }

    /// The shard of a [`WorkItemId::QuerySegment`]; `None` if the segment does not exist.
    pub fn shard_of(&self, work: WorkItemId) -> Option<WorkItemId> {
        let (collection, replica, segment) = work.parts();
        let (replica, segment) = (QueryReplicaId(replica), SegmentId(segment));
        segment_map::shard_of(&self.metadata.rows, collection, replica, segment)
    }

    /// A segment's entry in a shard's segment map; `None` if it is not searched.
    pub fn shard_segment(&self, shard: WorkItemId, segment: SegmentId) -> Option<ShardSegment> {
        let (collection, replica, _) = shard.parts();
        segment_map::entry(&self.metadata.rows, collection, QueryReplicaId(replica), segment)
    }

    /// The segments of a shard that are not flushed yet, so that their rows still come from its channel.
    pub fn unflushed_shard_segments(
        &self,
        shard: WorkItemId,
    ) -> impl Iterator<Item = ShardSegment> + use<'_> {
        let (collection, _, shard) = shard.parts();
        segment_map::unflushed(&self.metadata.rows, collection, shard as u32)
    }

    /// The flushed segments of a shard with ids above `after`, in order. Scans the whole collection, and
    /// yields `None` for a segment in another shard or not searched, so that the caller can bound the scan.
    pub fn flushed_shard_segments(
        &self,
        shard: WorkItemId,
        after: SegmentId,
    ) -> impl Iterator<Item = (SegmentId, Option<ShardSegment>)> + use<'_> {
        let (collection, replica, shard) = shard.parts();
        let replica = QueryReplicaId(replica);
        segment_map::flushed(&self.metadata.rows, collection, replica, shard as u32, after)
    }
}

//! Reads of loaded collections and resource groups.

use super::Image;
use crate::domain::query::{
    self, Balance, Load, LoadProgress, ResourceGroup, ServedSegment, ShardLeader, ShardSegment, view,
};
use crate::domain::root::Collection;
use crate::domain::session::Session;
use crate::object_id::{CollectionId, QueryReplicaId, SegmentId, WorkerId};
use crate::page::{Page, PageRequest};
use crate::refusal::Refusal;
use crate::work::{self, Work};

impl Image {
    /// The load of a collection; `None` if it is not loaded.
    #[must_use]
    pub fn load(&self, collection: CollectionId) -> Option<Load> {
        query::get(&self.state.meta, collection)
    }

    /// The load of a collection.
    ///
    /// # Errors
    /// A rejection if the collection is not loaded.
    pub fn describe_load(&self, collection: &Collection) -> Result<Load, Refusal> {
        query::loaded(&self.state.meta, collection)
    }

    /// All loads, in order of collection id.
    pub fn loads(&self) -> impl Iterator<Item = Load> + use<'_> {
        self.loads_after(CollectionId(0))
    }

    /// The loads after `collection`, which need not be loaded any more.
    pub fn loads_after(&self, collection: CollectionId) -> impl Iterator<Item = Load> + use<'_> {
        query::all_after(&self.state.meta, collection)
    }

    /// The progress of a load. O(segments of the collection).
    #[must_use]
    pub fn load_progress(&self, load: &Load) -> LoadProgress {
        query::progress(&self.state.meta, load)
    }

    /// The leaders of all shards that have one, ordered by shard and replica.
    #[must_use]
    pub fn shard_leaders(&self, load: &Load) -> Vec<ShardLeader> {
        query::leaders(&self.state.meta, load)
    }

    /// The live query nodes that have assignments of a collection, in name order, each with the replica that
    /// it serves.
    #[must_use]
    pub fn replica_nodes(&self, collection: CollectionId) -> Vec<(QueryReplicaId, Session)> {
        query::nodes(&self.state.meta, collection)
    }

    /// The replica of a collection that a worker has assignments of. There is at most one.
    #[must_use]
    pub fn replica_at(&self, worker: WorkerId, collection: CollectionId) -> Option<QueryReplicaId> {
        work::replica_at(&self.state.meta, worker, collection)
    }

    /// Lists the segments of a replica in id order.
    ///
    /// # Errors
    /// A rejection if the page request is invalid.
    pub fn list_served_segments(
        &self,
        collection: CollectionId,
        replica: QueryReplicaId,
        page: &PageRequest,
    ) -> Result<Page<ServedSegment>, Refusal> {
        query::segments(&self.state.meta, collection, replica, page)
    }

    /// A resource group by its name. An empty name means the default group.
    ///
    /// # Errors
    /// A rejection if it does not exist.
    pub fn describe_resource_group(&self, name: &str) -> Result<ResourceGroup, Refusal> {
        query::describe(&self.state.meta, name)
    }

    /// All resource groups, in name order.
    pub fn resource_groups(&self) -> impl Iterator<Item = ResourceGroup> + use<'_> {
        query::groups(&self.state.meta)
    }

    /// The live query nodes of a resource group, in name order.
    pub fn resource_group_nodes<'a>(&'a self, group: &'a str) -> impl Iterator<Item = Session> + use<'a> {
        query::nodes_of(&self.state.meta, group)
    }

    /// The resource group of a worker; `None` when the worker is gone.
    #[must_use]
    pub fn resource_group_of(&self, worker: WorkerId) -> Option<String> {
        let session = work::worker::session(&self.state.meta, worker)?;
        Some(query::group_of(&self.state.meta, &session.worker))
    }

    /// The setting for automatic rebalancing.
    #[must_use]
    pub fn balance(&self) -> Balance {
        query::balance(&self.state.meta)
    }
}

/// The views sent to shard leaders. A shard is identified by its [`Work::QueryChannel`].
impl Image {
    /// The workers that lead a shard of a replica, or are about to.
    #[must_use]
    pub fn leaders(&self, shard: Work) -> Vec<WorkerId> {
        view::leaders(&self.state.meta, shard)
    }

    /// The shard to which the segment of a [`Work::QuerySegment`] belongs; `None` when there is no such
    /// segment.
    #[must_use]
    pub fn shard_of(&self, work: Work) -> Option<Work> {
        let (collection, replica, segment) = work.parts();
        let (replica, segment) = (QueryReplicaId(replica), SegmentId(segment));
        view::shard_of(&self.state.meta, collection, replica, segment)
    }

    /// A segment in a shard's view; `None` if it is not searched.
    #[must_use]
    pub fn shard_segment(&self, shard: Work, segment: SegmentId) -> Option<ShardSegment> {
        let (collection, replica, _) = shard.parts();
        view::find(&self.state.meta, collection, QueryReplicaId(replica), segment)
    }

    /// The segments of a shard whose rows still come through its channel.
    pub fn open_shard_segments(&self, shard: Work) -> impl Iterator<Item = ShardSegment> + use<'_> {
        let (collection, _, shard) = shard.parts();
        view::open(&self.state.meta, collection, shard as u32)
    }

    /// The flushed segments of a shard in id order, after `after`. Scans the segments of the whole
    /// collection, and yields `None` for those of another shard or not searched, so that the caller can stop
    /// at any point.
    pub fn flushed_shard_segments(
        &self,
        shard: Work,
        after: SegmentId,
    ) -> impl Iterator<Item = (SegmentId, Option<ShardSegment>)> + use<'_> {
        let (collection, replica, shard) = shard.parts();
        let replica = QueryReplicaId(replica);
        view::flushed(&self.state.meta, collection, replica, shard as u32, after)
    }
}

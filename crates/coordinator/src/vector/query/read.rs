//! Computes the loading progress of a collection, and the nodes that serve each shard and segment, on
//! demand from the reports of live workers.

use std::collections::BTreeMap;

use quorate_state::{Page, PageRequest, Rows};

use super::handoff::{channel_item, is_served_elsewhere, segment_item};
use super::load::Load;
use crate::object_id::{CollectionId, PartitionId, QueryReplicaId, SegmentId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::session::{self, Session, WorkerKind};
use crate::vector::catalog::collection;
use crate::vector::data::{self, segment};
use crate::work;
use crate::work::served::LiveEpochs;

/// How many shards or segments should be served, and how many are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServedCount {
    /// The number that should be served, counted once for each replica.
    pub wanted: u64,
    /// The number that are served.
    pub served: u64,
}

impl ServedCount {
    fn count(&mut self, is_served: bool) {
        self.wanted += 1;
        self.served += u64::from(is_served);
    }

    /// Adds two counts, field by field.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            wanted: self.wanted + other.wanted,
            served: self.served + other.served,
        }
    }

    /// The progress from 0 to 100. It is 100 only when nothing is missing.
    pub fn percent(self) -> u32 {
        match self.wanted {
            0 => 100,
            total => (self.served * 100 / total) as u32,
        }
    }
}

/// The load progress of a collection. A segment that is still loading counts as served if the shard leader
/// or the inputs of its compaction serve its rows meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadProgress {
    /// The shards, which are served if they have a leader.
    pub shards: ServedCount,
    /// The flushed segments of each partition. Partitions without any are omitted.
    pub partitions: BTreeMap<PartitionId, ServedCount>,
}

impl LoadProgress {
    /// The totals over shards and segments.
    pub fn totals(&self) -> ServedCount {
        self.shards.plus(self.segments())
    }

    /// The totals over all segments.
    pub fn segments(&self) -> ServedCount {
        self.partitions
            .values()
            .copied()
            .fold(ServedCount::default(), ServedCount::plus)
    }

    /// The totals over the segments of a partition.
    pub fn segments_of(&self, partition: PartitionId) -> ServedCount {
        self.partitions.get(&partition).copied().unwrap_or_default()
    }
}

/// The node that leads a shard of a replica, and accepts searches for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardLeader {
    /// The index of the shard in the collection, from 0.
    pub shard: u32,
    /// The replica.
    pub replica: QueryReplicaId,
    /// The node's session, with its address.
    pub node: Session,
}

/// A segment of a replica, and the node that serves it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct ServedSegment {
    pub segment: SegmentId,
    /// The number of rows; 0 if the segment is purged and a node has yet to release it.
    pub rows: u64,
    pub is_served: bool,
    /// Whether the replica no longer needs the segment, so that its node must release (unload) it.
    pub is_leaving: bool,
    /// The node that serves it or is loading it; `None` if it is unassigned.
    pub worker: Option<WorkerId>,
    /// Why the last attempt to load it failed.
    pub failure: String,
}

fn shards(rows: &impl Rows, load: &Load) -> u32 {
    let collection = collection::by_id(rows, load.collection);
    collection.map_or(0, |collection| collection.shards.len() as u32)
}

/// Above this number of segments, one scan of all assignments replaces a lookup for each segment.
const BULK_LOOKUP_SEGMENTS: u64 = 1_000;

/// Computes the progress of a load, in O(segments of the collection).
pub(crate) fn progress(rows: &impl Rows, load: &Load) -> LoadProgress {
    let mut live = LiveEpochs::default();
    let mut progress = LoadProgress::default();
    for shard in 0..shards(rows, load) {
        for replica in &load.replicas {
            let server = live.serving_worker(rows, channel_item(load.collection, replica.id, shard));
            progress.shards.count(server.is_some());
        }
    }
    let collection = load.collection;
    let is_large =
        data::read::size(rows, collection, None).is_ok_and(|size| size.segments > BULK_LOOKUP_SEGMENTS);
    let held = is_large.then(|| work::served_segments(rows, collection));
    // Count segments and not work items, because a background job may still be creating the work items.
    let to_serve = segment::flushed_summaries(rows, collection, SegmentId(0))
        .filter(|segment| load.partitions.has(segment.partition));
    for segment in to_serve {
        let served = progress.partitions.entry(segment.partition).or_default();
        for replica in &load.replicas {
            let is_served = match &held {
                Some(held) => held.binary_search(&(replica.id, segment.id)).is_ok(),
                None => {
                    let work = segment_item(collection, replica.id, segment.id);
                    live.serving_worker(rows, work).is_some()
                }
            };
            served.count(is_served || is_served_elsewhere(rows, &mut live, replica.id, &segment));
        }
    }
    progress
}

/// The leaders of all shards that have one, ordered by shard and replica.
pub(crate) fn leaders(rows: &impl Rows, load: &Load) -> Vec<ShardLeader> {
    let mut live = LiveEpochs::default();
    let mut leaders = Vec::new();
    for shard in 0..shards(rows, load) {
        for replica in &load.replicas {
            let worker = live.serving_worker(rows, channel_item(load.collection, replica.id, shard));
            let node = worker.and_then(|worker| work::worker::session(rows, worker));
            leaders.extend(node.map(|node| ShardLeader {
                shard,
                replica: replica.id,
                node,
            }));
        }
    }
    leaders
}

/// The live query nodes that have assignments of a collection, in name order, each with the replica that it
/// serves.
pub(crate) fn nodes(rows: &impl Rows, collection: CollectionId) -> Vec<(QueryReplicaId, Session)> {
    session::of_kind(rows, WorkerKind::QueryNode)
        .filter_map(|node| Some((work::replica_served_by(rows, node.work_as?, collection)?, node)))
        .collect()
}

pub(crate) fn segments(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    page: &PageRequest,
) -> Result<Page<ServedSegment>, Rejection> {
    let mut live = LiveEpochs::default();
    work::segments_page(rows, collection, replica, page, |work, work_state| {
        let server = live.serving_worker(rows, work);
        let id = SegmentId(work.local_id());
        ServedSegment {
            segment: id,
            rows: segment::row_count(rows, collection, id),
            is_served: server.is_some(),
            is_leaving: work_state.retired,
            worker: server.or(work_state.holder),
            failure: work_state.failure,
        }
    })
}

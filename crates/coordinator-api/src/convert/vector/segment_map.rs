//! Builds segment maps (`ShardView` in the protobuf API), which tell the query node that leads a shard which
//! node searches each segment of the shard.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::v1;
use quorate_api::v1::shard_segment::Place as ProtoPlace;
use quorate_coordinator::{SegmentId, SegmentLocation, ShardSegment, WorkItemId, WorkerId};
use quorate_machine::StateImage;

use super::{assignment, query};

/// A cache of query nodes, all read from one state view (`StateImage`). `None` marks a node whose session ended.
pub(crate) type NodeCache = BTreeMap<WorkerId, Option<v1::QueryNode>>;

/// Builds one message of a segment map, which may span several. Each referenced node is listed once.
pub(crate) struct SegmentMapBuilder<'a> {
    image: &'a StateImage,
    /// The work item of leading the shard, which identifies the shard and its replica.
    shard: WorkItemId,
    message: v1::ShardView,
    referenced_nodes: BTreeSet<WorkerId>,
    nodes: &'a mut NodeCache,
}

impl<'a> SegmentMapBuilder<'a> {
    /// `nodes` is a cache that the builder reads and extends. It must have been filled from `image`.
    pub(crate) fn new(image: &'a StateImage, shard: WorkItemId, nodes: &'a mut NodeCache) -> Self {
        Self {
            image,
            shard,
            message: v1::ShardView {
                shard: Some(assignment::work_to_proto(shard)),
                last_segment_id: image.last_id(),
                ..Default::default()
            },
            referenced_nodes: BTreeSet::new(),
            nodes,
        }
    }

    /// Marks the message as replacing the previous map (`anew`), and adds the shard's unflushed segments.
    pub(crate) fn begin_full_map(&mut self) {
        self.message.anew = true;
        let image = self.image;
        for segment in image.unflushed_shard_segments(self.shard) {
            self.add_segment(segment);
        }
    }

    pub(crate) fn add_segment(&mut self, segment: ShardSegment) {
        let (place, worker_id) = match segment.place {
            SegmentLocation::Growing => (ProtoPlace::Growing, 0),
            SegmentLocation::ShardLeader => (ProtoPlace::Leader, 0),
            SegmentLocation::Node(node) if self.add_node(node) => (ProtoPlace::Node, node.0),
            // Report a dead node's segments as unserved. They are about to be reassigned.
            SegmentLocation::Node(_) | SegmentLocation::Unavailable => (ProtoPlace::Nobody, 0),
        };
        self.message.segments.push(v1::ShardSegment {
            segment_id: segment.segment.0,
            partition_id: segment.partition.0,
            rows: segment.rows,
            place: place.into(),
            worker_id,
        });
    }

    /// Marks a segment as no longer searched.
    pub(crate) fn remove_segment(&mut self, segment: SegmentId) {
        self.message.gone_segment_ids.push(segment.0);
    }

    /// Includes a node's address in the map. Returns whether the node is alive.
    pub(crate) fn add_node(&mut self, node: WorkerId) -> bool {
        self.referenced_nodes.insert(node);
        let find = || query::query_node_of(self.image, node);
        self.nodes.entry(node).or_insert_with(find).is_some()
    }

    pub(crate) fn finish(mut self) -> v1::ShardView {
        let nodes = self
            .referenced_nodes
            .iter()
            .filter_map(|node| self.nodes.get(node)?.clone());
        self.message.nodes = nodes.collect();
        self.message
    }
}

//! Builds shard views, which tell a shard's leader (a query node) which node searches each of its segments.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::v1;
use quorate_api::v1::shard_segment::Place as ProtoPlace;
use quorate_coordinator::{SegmentId, SegmentLocation, ShardSegment, Work, WorkerId};
use quorate_machine::Image;

use super::{assignment, query};

/// A cache of query nodes, all read from one state view (`Image`). `None` marks a node whose session ended.
pub(crate) type NodeCache = BTreeMap<WorkerId, Option<v1::QueryNode>>;

/// Builds one message of a shard's view, as a view may span several. Each referenced node is listed once.
pub(crate) struct ViewBuilder<'a> {
    image: &'a Image,
    /// The work item of leading the shard, which identifies the shard and its replica.
    shard: Work,
    message: v1::ShardView,
    referenced: BTreeSet<WorkerId>,
    nodes: &'a mut NodeCache,
}

impl<'a> ViewBuilder<'a> {
    /// `nodes` is a cache that the builder reads and extends. It must have been filled from `image`.
    pub(crate) fn new(image: &'a Image, shard: Work, nodes: &'a mut NodeCache) -> Self {
        Self {
            image,
            shard,
            message: v1::ShardView {
                shard: Some(assignment::work(shard)),
                last_segment_id: image.last_id(),
                ..Default::default()
            },
            referenced: BTreeSet::new(),
            nodes,
        }
    }

    /// Starts a full view (`anew`: it replaces the previous view), and adds the shard's unflushed segments.
    pub(crate) fn begin(&mut self) {
        self.message.anew = true;
        let image = self.image;
        for segment in image.open_shard_segments(self.shard) {
            self.add_segment(segment);
        }
    }

    pub(crate) fn add_segment(&mut self, segment: ShardSegment) {
        let (place, worker_id) = match segment.location {
            SegmentLocation::Growing => (ProtoPlace::Growing, 0),
            SegmentLocation::Leader => (ProtoPlace::Leader, 0),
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

    /// Includes a node's address in the view. Returns whether the node is alive.
    pub(crate) fn add_node(&mut self, node: WorkerId) -> bool {
        self.referenced.insert(node);
        let find = || query::node_of(self.image, node);
        self.nodes.entry(node).or_insert_with(find).is_some()
    }

    pub(crate) fn finish(mut self) -> v1::ShardView {
        let referenced = self
            .referenced
            .iter()
            .filter_map(|node| self.nodes.get(node)?.clone());
        self.message.nodes = referenced.collect();
        self.message
    }
}

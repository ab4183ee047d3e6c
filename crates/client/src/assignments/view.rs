//! The segment map of a shard, which tells its leading query node on which node each segment is searched.
//!
//! A [`ShardView`] is immutable, and a search of all its locations finds each row exactly once. Updates
//! become visible together, when their revision is complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::v1;
use quorate_api::v1::shard_segment::Place as ProtoPlace;
use tokio::sync::watch;

use super::key::{WorkKey, work_key};

/// A segment, and where it is searched.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ViewedSegment<'a> {
    /// The segment id.
    pub id: u64,
    /// The segment's partition.
    pub partition_id: u64,
    /// The number of rows; 0 while the segment is growing.
    pub rows: u64,
    /// Where the segment is searched.
    pub place: Place<'a>,
}

/// Where a segment is searched.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Place<'a> {
    /// On the shard leader: the segment's rows are still arriving through the channel.
    Growing,
    /// On the shard leader: the segment is flushed, but no node has loaded it yet. A leader that did not
    /// receive its rows through the channel must load its files.
    Leader,
    /// On this query node, which may be the shard leader itself. If the node reports that it does not hold
    /// the segment, retry with the newest segment map.
    Node(&'a v1::QueryNode),
    /// Unavailable until a node loads the segment; search results are partial without it.
    Nobody,
}

/// A shard's immutable segment map: where each segment is searched. A search that covers all its locations
/// finds each row of the shard exactly once.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShardView {
    segments: BTreeMap<u64, v1::ShardSegment>,
    nodes: BTreeMap<u64, v1::QueryNode>,
    /// The size of `nodes` after unreferenced nodes were last removed.
    nodes_after_cleanup: usize,
    /// Segments with a higher id are newer than this map, and count as growing.
    last_segment_id: u64,
}

impl ShardView {
    /// Returns all searchable segments in id order.
    pub fn segments(&self) -> impl Iterator<Item = ViewedSegment<'_>> {
        self.segments.values().map(|segment| self.locate(segment))
    }

    /// Returns where a segment is searched. `None` means that it must not be searched, because its rows are
    /// in other segments or are no longer needed.
    #[must_use]
    pub fn place(&self, segment_id: u64) -> Option<Place<'_>> {
        match self.segments.get(&segment_id) {
            Some(segment) => Some(self.locate(segment).place),
            None => (segment_id > self.last_segment_id).then_some(Place::Growing),
        }
    }

    /// Whether the shard leader itself searches the rows of this segment that arrived through the channel.
    /// Once this is false, the leader may discard them.
    #[must_use]
    pub fn is_searched_on_leader(&self, segment_id: u64) -> bool {
        matches!(self.place(segment_id), Some(Place::Growing | Place::Leader))
    }

    fn locate(&self, segment: &v1::ShardSegment) -> ViewedSegment<'_> {
        let place = match segment.place() {
            ProtoPlace::Growing => Place::Growing,
            ProtoPlace::Leader => Place::Leader,
            ProtoPlace::Node => self
                .nodes
                .get(&segment.worker_id)
                .map_or(Place::Nobody, Place::Node),
            ProtoPlace::Nobody | ProtoPlace::Unspecified => Place::Nobody,
        };
        ViewedSegment {
            id: segment.segment_id,
            partition_id: segment.partition_id,
            rows: segment.rows,
            place,
        }
    }

    fn apply(&mut self, update: v1::ShardView) {
        let is_full_map = update.anew;
        if is_full_map {
            *self = Self::default();
        }
        self.last_segment_id = self.last_segment_id.max(update.last_segment_id);
        self.nodes
            .extend(update.nodes.into_iter().map(|node| (node.worker_id, node)));
        for id in &update.gone_segment_ids {
            self.segments.remove(id);
        }
        let segments = update.segments.into_iter();
        self.segments
            .extend(segments.map(|segment| (segment.segment_id, segment)));
        if self.nodes.len() > 2 * self.nodes_after_cleanup {
            let referenced: std::collections::BTreeSet<_> =
                self.segments.values().map(|segment| segment.worker_id).collect();
            self.nodes.retain(|id, _| referenced.contains(id));
            self.nodes_after_cleanup = self.nodes.len();
        }
    }
}

/// A shard that a query node is assigned to lead, with its latest segment map.
#[derive(Debug, Clone)]
pub struct Shard {
    pub(crate) assignment: v1::Assignment,
    pub(crate) view: watch::Receiver<Arc<ShardView>>,
}

impl Shard {
    /// Returns the assignment, which includes the shard's channel.
    #[must_use]
    pub fn assignment(&self) -> &v1::Assignment {
        &self.assignment
    }

    /// Returns the latest segment map. Call this once per search.
    #[must_use]
    pub fn view(&self) -> Arc<ShardView> {
        Arc::clone(&self.view.borrow())
    }

    /// Waits for the segment map to change, and returns it. Returns `None` once this worker no longer
    /// leads the shard. Cancel-safe.
    pub async fn changed(&mut self) -> Option<Arc<ShardView>> {
        self.view.changed().await.ok()?;
        Some(Arc::clone(&self.view.borrow_and_update()))
    }
}

#[derive(Debug, Default)]
pub(crate) struct SegmentMaps {
    shards: BTreeMap<WorkKey, watch::Sender<Arc<ShardView>>>,
    pending: Vec<v1::ShardView>,
}

impl SegmentMaps {
    pub(crate) fn add_pending(&mut self, updates: Vec<v1::ShardView>) {
        self.pending.extend(updates);
    }

    /// Discards unpublished updates after the stream broke. The cluster sends them again.
    pub(crate) fn discard_pending(&mut self) {
        self.pending.clear();
    }

    /// Publishes the pending updates, and drops the maps of shards for which `is_led` is false.
    pub(crate) fn publish(&mut self, is_led: impl Fn(&WorkKey) -> bool) {
        for update in self.pending.drain(..) {
            if let Some(key) = update.shard.as_ref().map(work_key) {
                // A search that holds the previous map keeps it unchanged.
                let view = self.shards.entry(key).or_default();
                view.send_modify(|view| Arc::make_mut(view).apply(update));
            }
        }
        self.shards.retain(|key, _| is_led(key));
    }

    pub(crate) fn watch(&mut self, key: WorkKey) -> watch::Receiver<Arc<ShardView>> {
        self.shards.entry(key).or_default().subscribe()
    }
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;

//! Computes the segment map of a shard, which tells its shard leader where to search each segment.
//!
//! In every state, the segments that have a [`SegmentLocation`] contain each row of a loaded partition
//! exactly once. So a search of all these locations misses no row and counts none twice. Maps are not
//! stored: a location is derived from the segment, its assignment and its handoff, which records where its
//! rows are served until it is loaded. A [`crate::WorkerUpdate`] tells shard leaders of a changed location.

use quorate_state::Rows;

use super::handoff::{self, segment_item};
use super::load;
use crate::object_id::{CollectionId, PartitionId, QueryReplicaId, SegmentId, WorkerId};
use crate::segment_state::SegmentState;
use crate::vector::catalog::partition;
use crate::vector::data;
use crate::vector::data::segment::{self, Segment};
use crate::work;
use crate::work::item::WorkItemId;

/// An entry of a shard's segment map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct ShardSegment {
    pub segment: SegmentId,
    pub partition: PartitionId,
    /// The number of rows; 0 until the segment is flushed.
    pub rows: u64,
    /// Where the segment is searched.
    pub place: SegmentLocation,
}

/// Where a segment is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentLocation {
    /// At the shard leader, because its rows still come through the shard's channel.
    Growing,
    /// At the shard leader, because it is flushed and no node has loaded it yet.
    ShardLeader,
    /// At this node, which may be the shard leader. The node may have just died, or be reloading the segment.
    Node(WorkerId),
    /// Nowhere, because it is unassigned or still loading. A search misses its rows, and can report that.
    Unavailable,
}

/// Where a segment is searched. `None` if other segments hold its rows, or its partition is not loaded.
fn location(rows: &impl Rows, replica: QueryReplicaId, segment: &Segment) -> Option<SegmentLocation> {
    if segment.state.is_unflushed() {
        return Some(SegmentLocation::Growing);
    }
    let work = segment_item(segment.collection, replica, segment.id);
    let Some(work_state) = work::work_state(rows, work).filter(|work_state| !work_state.retired) else {
        // A background job creates the work items, and the shard can have a leader before the job is done.
        // Report the remaining segments as unavailable, or searches that miss them would look complete.
        return is_to_be_loaded(rows, replica, segment).then_some(SegmentLocation::Unavailable);
    };
    let handoff = handoff::get(rows, segment.collection, replica, segment.id);
    if handoff.as_ref().is_some_and(|handoff| handoff.awaits_swap()) {
        return None;
    }
    let confirmed_holder = work_state
        .holder
        .filter(|holder| work::has_reported_held(rows, *holder, work));
    Some(match confirmed_holder {
        Some(node) => SegmentLocation::Node(node),
        None if handoff.is_some() => SegmentLocation::ShardLeader,
        None => SegmentLocation::Unavailable,
    })
}

fn is_to_be_loaded(rows: &impl Rows, replica: QueryReplicaId, segment: &Segment) -> bool {
    segment.state == SegmentState::Flushed
        && partition::exists(rows, segment.collection, segment.partition)
        && load::get(rows, segment.collection)
            .is_some_and(|load| load.replica(replica).is_some() && load.partitions.has(segment.partition))
}

fn to_shard_segment(rows: &impl Rows, replica: QueryReplicaId, segment: &Segment) -> Option<ShardSegment> {
    Some(ShardSegment {
        segment: segment.id,
        partition: segment.partition,
        rows: if segment.state.is_unflushed() {
            0
        } else {
            segment.rows
        },
        place: location(rows, replica, segment)?,
    })
}

pub(crate) fn entry(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    id: SegmentId,
) -> Option<ShardSegment> {
    let segment = segment::get(rows, collection, id)?;
    to_shard_segment(rows, replica, &segment)
}

pub(crate) fn unflushed<R: Rows>(
    rows: &R,
    collection: CollectionId,
    shard: u32,
) -> impl Iterator<Item = ShardSegment> + use<'_, R> {
    let open = data::read::unflushed_segments(rows, collection, shard);
    open.map(|segment| ShardSegment {
        segment: segment.id,
        partition: segment.partition,
        rows: 0,
        place: SegmentLocation::Growing,
    })
}

/// The flushed segments that a replica searches in a shard, by id after `after`. Yields every segment of the
/// collection, with `None` for one that is unflushed, in another shard or not searched, so that the caller
/// can stop between any two.
pub(crate) fn flushed<R: Rows>(
    rows: &R,
    collection: CollectionId,
    replica: QueryReplicaId,
    shard: u32,
    after: SegmentId,
) -> impl Iterator<Item = (SegmentId, Option<ShardSegment>)> + use<'_, R> {
    segment::of_collection(rows, collection, after).map(move |segment| {
        let is_candidate = segment.shard == shard && !segment.state.is_unflushed();
        let entry = is_candidate.then(|| to_shard_segment(rows, replica, &segment));
        (segment.id, entry.flatten())
    })
}

/// The shard's leader in a replica, and the worker that the shard is moving to.
pub(crate) fn leaders(rows: &impl Rows, shard: WorkItemId) -> Vec<WorkerId> {
    let work_state = work::work_state(rows, shard).filter(|work_state| !work_state.retired);
    let workers = work_state.map(|work_state| [work_state.holder, work_state.next]);
    workers.into_iter().flatten().flatten().collect()
}

/// The work item for leading the segment's shard in this replica.
pub(crate) fn shard_of(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    id: SegmentId,
) -> Option<WorkItemId> {
    let segment = segment::get(rows, collection, id)?;
    Some(handoff::channel_item(collection, replica, segment.shard))
}

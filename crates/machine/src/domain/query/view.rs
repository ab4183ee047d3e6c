//! The view of a shard: where its leader searches each segment.
//!
//! In every state, the segments that have a [`Place`] contain each row of a loaded partition exactly once. So
//! a search of all these places misses no row and counts none twice. Views are not stored: a place is derived
//! from the segment, its assignment and its arrival. [`crate::WorkNews`] decides which leaders are notified.

use super::arrival::{self, work_of};
use super::load;
use crate::domain::data::{self, Segment, SegmentState, segment};
use crate::domain::root::partition;
use crate::object_id::{CollectionId, PartitionId, QueryReplicaId, SegmentId, WorkerId};
use crate::table::Rows;
use crate::work::{self, Work};

/// A segment in the view of a shard leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardSegment {
    /// The segment.
    pub segment: SegmentId,
    /// The partition of its rows.
    pub partition: PartitionId,
    /// The number of rows; 0 while the segment is open.
    pub rows: u64,
    /// Where it is searched.
    pub place: Place,
}

/// Where a segment is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// At the shard leader, because its rows still come through the shard's channel.
    Growing,
    /// At the shard leader, because it is flushed and no node has loaded it yet.
    Leader,
    /// At this node, which may be the shard leader. The node may have just died, or be reloading the segment.
    Node(WorkerId),
    /// Nowhere, because it is unassigned or still loading. A search misses its rows, and can report that.
    Nobody,
}

/// Where a segment is searched. `None` if other segments hold its rows, or its partition is not loaded.
fn place(rows: &impl Rows, replica: QueryReplicaId, segment: &Segment) -> Option<Place> {
    if segment.state.is_open() {
        return Some(Place::Growing);
    }
    let work = work_of(segment.collection, replica, segment.id);
    let Some(holding) = work::holding(rows, work).filter(|holding| !holding.retired) else {
        // A load creates its assignments in steps, and the shard can have a leader before the last one.
        // Leaving the remaining segments out would make its searches look complete.
        return is_to_be_loaded(rows, replica, segment).then_some(Place::Nobody);
    };
    let arrival = arrival::get(rows, segment.collection, replica, segment.id);
    if arrival.as_ref().is_some_and(|arrival| arrival.waits()) {
        return None;
    }
    let confirmed_holder = holding
        .holder
        .filter(|holder| work::has_reported_held(rows, *holder, work));
    Some(match confirmed_holder {
        Some(node) => Place::Node(node),
        None if arrival.is_some() => Place::Leader,
        None => Place::Nobody,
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
        rows: if segment.state.is_open() { 0 } else { segment.rows },
        place: place(rows, replica, segment)?,
    })
}

/// One segment in the view of a replica.
pub(crate) fn find(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    id: SegmentId,
) -> Option<ShardSegment> {
    let segment = segment::get(rows, collection, id)?;
    to_shard_segment(rows, replica, &segment)
}

/// The open segments of a shard.
pub(crate) fn open<R: Rows>(
    rows: &R,
    collection: CollectionId,
    shard: u32,
) -> impl Iterator<Item = ShardSegment> + use<'_, R> {
    let open = data::read::open_segments(rows, collection, shard);
    open.map(|segment| ShardSegment {
        segment: segment.id,
        partition: segment.partition,
        rows: 0,
        place: Place::Growing,
    })
}

/// The flushed segments that a replica searches in a shard, by id after `after`. Yields every segment of the
/// collection, with `None` for one that is open, in another shard or not searched, so that the caller can
/// stop between any two.
pub(crate) fn flushed<R: Rows>(
    rows: &R,
    collection: CollectionId,
    replica: QueryReplicaId,
    shard: u32,
    after: SegmentId,
) -> impl Iterator<Item = (SegmentId, Option<ShardSegment>)> + use<'_, R> {
    segment::of_collection(rows, collection, after).map(move |segment| {
        let is_candidate = segment.shard == shard && !segment.state.is_open();
        let in_view = is_candidate.then(|| to_shard_segment(rows, replica, &segment));
        (segment.id, in_view.flatten())
    })
}

/// The workers that lead a shard of a replica or are about to.
pub(crate) fn leaders(rows: &impl Rows, shard: Work) -> Vec<WorkerId> {
    let holding = work::holding(rows, shard).filter(|holding| !holding.retired);
    let workers = holding.map(|holding| [holding.holder, holding.next]);
    workers.into_iter().flatten().flatten().collect()
}

/// The shard of a replica that a segment belongs to.
pub(crate) fn shard_of(
    rows: &impl Rows,
    collection: CollectionId,
    replica: QueryReplicaId,
    id: SegmentId,
) -> Option<Work> {
    let segment = segment::get(rows, collection, id)?;
    Some(arrival::channel_of(collection, replica, segment.shard))
}

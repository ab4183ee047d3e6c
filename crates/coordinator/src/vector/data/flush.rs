//! Seals segments. A sealed segment accepts no more rows, and its data node then flushes it.
//!
//! A flush returns the highest id allocated so far. Once all segments up to that id are flushed, all earlier
//! rows are in files. A command seals a few segments itself, and starts a background job if there are many.

use quorate_state::check_count;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::command::DataReply;
use super::segment::{self, Segment};
use super::segment_tables;
use crate::object_id::{CollectionId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::catalog::collection;
use crate::vector::catalog::collection::check_exists;
use crate::work;
use crate::work::item::WorkItemId;
use crate::work::job::{self, JobKind};

/// During `FlushAll`, a collection with more growing segments than this gets its own job to seal them.
const INLINE_SEALS_MAX: usize = 4;

pub(crate) fn seal(txn: &mut Txn<'_>, mut segment: Segment) {
    segment.set_state(SegmentState::Sealed, txn.log_time);
    segment_tables::put(txn, &segment);
    notify_data_node(txn, &segment);
}

/// Notifies the data node of a changed segment, by raising the generation of its channel's assignment, which
/// makes the coordinator resend the assignment.
pub(crate) fn notify_data_node(txn: &mut Txn<'_>, segment: &Segment) {
    let channel = WorkItemId::DataChannel {
        collection: segment.collection,
        shard: segment.shard,
    };
    work::bump_generation(txn, channel, CHANNEL_WEIGHT);
}

/// Seals the named segments, or all growing segments of the collection if none is named.
pub(crate) fn flush(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    segments: &[SegmentId],
) -> Result<DataReply, Rejection> {
    check_exists(txn, collection)?;
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    for id in segments {
        let segment = segment::find(txn, collection, *id)?;
        if segment.state == SegmentState::Growing {
            seal(txn, segment);
        }
    }
    let max_segment_id = SegmentId(txn.counters.last_id);
    if segments.is_empty() {
        seal_all(txn, collection, SEGMENTS_PER_COMMAND_MAX);
    }
    Ok(DataReply::Flushing { max_segment_id })
}

pub(crate) fn flush_all(txn: &mut Txn<'_>) -> DataReply {
    job::start(txn, JobKind::FlushAll, CollectionId(0), 0); // This job has no collection and no target.
    DataReply::Flushing {
        max_segment_id: SegmentId(txn.counters.last_id),
    }
}

/// Seals all growing segments of a collection, or starts a background job if there are more than
/// `inline_max`.
fn seal_all(txn: &mut Txn<'_>, collection: CollectionId, inline_max: usize) {
    let growing: Vec<_> = segment_tables::all_growing(txn, collection)
        .take(inline_max + 1)
        .collect();
    if growing.len() > inline_max {
        let last_id = txn.counters.last_id;
        job::start(txn, JobKind::SealSegments, collection, last_id);
        return;
    }
    for segment in growing {
        seal(txn, segment);
    }
}

/// A step of the `FlushAll` job: seals the segments of the first collection whose id is above `after`.
/// Returns that id, or `None` at the end.
pub(crate) fn flush_next(txn: &mut Txn<'_>, after: u64) -> Option<u64> {
    let collection = collection::next_after(txn, CollectionId(after))?;
    seal_all(txn, collection.id, INLINE_SEALS_MAX);
    Some(collection.id.0)
}

/// A step of the `SealSegments` job: seals the next unflushed segment with an id in `after + 1..=max_id`,
/// if it is growing. Returns its id, or `None` at the end.
pub(crate) fn seal_next(txn: &mut Txn<'_>, collection: CollectionId, max_id: u64, after: u64) -> Option<u64> {
    let next = segment_tables::unflushed(txn, collection, SegmentId(after)).next();
    let segment = next.filter(|segment| segment.id.0 <= max_id)?;
    let id = segment.id.0;
    if segment.state == SegmentState::Growing {
        seal(txn, segment);
    }
    Some(id)
}

/// Seals those of `segments` that are old enough, or have been idle long enough.
pub(crate) fn seal_if_due(
    txn: &mut Txn<'_>,
    segments: &[(CollectionId, SegmentId)],
) -> Result<DataReply, Rejection> {
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    let mut count = 0;
    for &(collection, id) in segments {
        let segment = segment::get(txn, collection, id).filter(|segment| segment.should_seal(txn.log_time));
        if let Some(segment) = segment {
            seal(txn, segment);
            count += 1;
        }
    }
    Ok(DataReply::Sealed { count })
}

/// How much a channel counts toward a data node's load in balancing. All channels count the same.
pub(crate) const CHANNEL_WEIGHT: u64 = 1;

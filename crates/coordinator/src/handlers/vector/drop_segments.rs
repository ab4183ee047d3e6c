//! Drops segments, and later purges their metadata.
//!
//! Dropping a segment marks it as dropped, and ends its loading and indexing. Its metadata stays for a while,
//! because an external garbage collector needs it to find the files; Quorate does not delete files. The
//! segments of a dropped collection or partition are dropped by a background job.

use quorate_state::check_count;
use quorate_types::LogTime;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::segment_event;
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::catalog::collection::check_exists;
use crate::vector::data::command::DataReply;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::purge_wait::{PURGE_WAIT, PurgeWait};
use crate::vector::data::segment::{self, Segment};
use crate::vector::data::segment_tables::purge_cutoff;
use crate::vector::data::{self, flush};
use crate::vector::index;
use crate::work::job::{self, JobKind};

/// The maximum number of segments that one call of [`drop_next`] scans.
const SCANNED_MAX: usize = 16;

/// Drops a segment that is not dropped yet, and notifies loading and indexing.
pub(crate) fn drop_segment(txn: &mut Txn<'_>, segment: &Segment) {
    let mut dropped = segment.clone();
    dropped.set_state(SegmentState::Dropped, txn.log_time);
    data::segment_tables::put(txn, &dropped);
    if segment.state.is_unflushed() {
        flush::notify_data_node(txn, segment);
    }
    segment_event::publish(txn, SegmentEvent::Dropped(segment));
}

pub(crate) fn drop_segments(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    segments: &[SegmentId],
) -> Result<DataReply, Rejection> {
    check_exists(txn, collection)?;
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    let mut count = 0;
    for id in segments {
        let segment = segment::find(txn, collection, *id)?;
        if segment.state != SegmentState::Dropped {
            drop_segment(txn, &segment);
            count += 1;
        }
    }
    Ok(DataReply::Dropped { count })
}

/// Starts a background job that drops the segments of a dropped collection or partition.
pub(crate) fn start_job(txn: &mut Txn<'_>, collection: CollectionId, partition: Option<PartitionId>) {
    let has_any = segment::of_collection(txn, collection, SegmentId(0))
        .next()
        .is_some();
    if !has_any {
        return;
    }
    let (kind, partition_id) = match partition {
        Some(partition) => (JobKind::DropPartitionSegments, partition.0),
        None => (JobKind::DropCollectionSegments, 0),
    };
    job::start(txn, kind, collection, partition_id);
}

/// Drops the next segment whose id is above `cursor`, in a collection or one of its partitions. Returns the
/// next cursor, or `None` at the end.
pub(crate) fn drop_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    partition: Option<PartitionId>,
    cursor: u64,
) -> Option<u64> {
    let mut last = None;
    let mut found = None;
    for segment in segment::of_collection(txn, collection, SegmentId(cursor)).take(SCANNED_MAX) {
        last = Some(segment.id.0);
        let is_selected = partition.is_none_or(|partition| segment.partition == partition);
        if is_selected && segment.state != SegmentState::Dropped {
            found = Some(segment);
            break;
        }
    }
    if let Some(segment) = found {
        drop_segment(txn, &segment);
    }
    last
}

pub(crate) fn await_purge(txn: &mut Txn<'_>, elapsed_ms: u64) -> DataReply {
    let first = PurgeWait {
        since: txn.log_time,
        elapsed_ms: 0,
    };
    let mut wait = PURGE_WAIT.get(txn, ()).map_or(first, |wait| PurgeWait {
        elapsed_ms: wait.elapsed_ms.saturating_add(elapsed_ms),
        ..wait
    });
    let mut reply = DataReply::Purged { count: 0 };
    if wait.is_over() {
        let now = LogTime(wait.since.0.saturating_add(wait.elapsed_ms)).min(txn.log_time);
        reply = purge(txn, now);
        if !data::read::any_to_purge(txn, now) && index::dropped::expired(txn, now).next().is_none() {
            wait = first;
        }
    }
    PURGE_WAIT.put(txn, (), &wait);
    reply
}

/// Purges a batch of what is due at `now`.
pub(crate) fn purge(txn: &mut Txn<'_>, now: LogTime) -> DataReply {
    let expired: Vec<_> = purge_cutoff(now).map_or_else(Vec::new, |cutoff| {
        data::segment_tables::dropped_by(txn, cutoff)
            .take(SEGMENTS_PER_COMMAND_MAX)
            .collect()
    });
    for &(collection, id) in &expired {
        let segment = segment::get(txn, collection, id).expect("the index refers to an existing segment");
        segment_event::publish(txn, SegmentEvent::Purged(&segment));
        data::segment_tables::purge(txn, &segment);
    }
    index::dropped::purge(txn, now);
    DataReply::Purged {
        count: expired.len() as u32,
    }
}

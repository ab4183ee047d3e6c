//! Drops segments, and later purges their rows.
//!
//! Dropping a segment marks it, and ends its loading and indexing. Its row stays for a while, because
//! whatever deletes the files needs to list them; Quorate does not delete files. The segments of a dropped
//! collection or partition are dropped by a background job.

use quorate_types::LogTime;
use quorate_types::limits::{DROPPED_SEGMENT_MS, SEGMENTS_PER_COMMAND_MAX};

use super::command::DataReply;
use super::segment::{self, Segment, SegmentState};
use super::{board, check_count, check_exists, flush};
use crate::domain::follow::{self, SegmentEvent};
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::refusal::Refusal;
use crate::txn::Txn;
use crate::work::Chore;
use crate::work::chore::{self, ChoreKind};

/// The maximum number of segments that one call of [`drop_next`] scans.
const SCANNED_MAX: usize = 16;

/// Drops a segment that is not dropped yet, and notifies the other domains.
pub(super) fn drop_one(txn: &mut Txn<'_>, segment: &Segment) {
    let mut dropped = segment.clone();
    dropped.enter(SegmentState::Dropped, txn.log_time);
    segment::put(txn, &dropped);
    if segment.state.is_open() {
        flush::notify_data_node(txn, segment);
    }
    follow::dispatch(txn, SegmentEvent::Dropped(segment));
}

pub(super) fn drop_segments(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    segments: &[SegmentId],
) -> Result<DataReply, Refusal> {
    check_exists(txn, collection)?;
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    let mut count = 0;
    for id in segments {
        let segment = segment::find(txn, collection, *id)?;
        if segment.state != SegmentState::Dropped {
            drop_one(txn, &segment);
            count += 1;
        }
    }
    Ok(DataReply::Dropped { count })
}

/// Starts a background job that drops the segments of a dropped collection or partition.
pub(super) fn begin(txn: &mut Txn<'_>, collection: CollectionId, partition: Option<PartitionId>) {
    let has_any = segment::of_collection(txn, collection, SegmentId(0))
        .next()
        .is_some();
    if !has_any {
        return;
    }
    let (kind, part) = match partition {
        Some(partition) => (ChoreKind::DropPartitionSegments, partition.0),
        None => (ChoreKind::DropCollectionSegments, 0),
    };
    chore::begin(
        txn,
        Chore {
            kind,
            collection,
            part,
        },
    );
}

/// Drops the next segment after `after`, in a collection or one of its partitions. Returns the id to continue
/// after, or `None` at the end.
pub(crate) fn drop_next(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    partition: Option<PartitionId>,
    after: u64,
) -> Option<u64> {
    let mut last = None;
    let mut found = None;
    for segment in segment::of_collection(txn, collection, SegmentId(after)).take(SCANNED_MAX) {
        last = Some(segment.id.0);
        let is_selected = partition.is_none_or(|partition| segment.partition == partition);
        if is_selected && segment.state != SegmentState::Dropped {
            found = Some(segment);
            break;
        }
    }
    if let Some(segment) = found {
        drop_one(txn, &segment);
    }
    last
}

/// Purges a batch of dropped segments whose retention time has passed.
pub(super) fn purge(txn: &mut Txn<'_>) -> DataReply {
    let expired: Vec<_> = purge_cutoff(txn.log_time).map_or_else(Vec::new, |until| {
        board::dropped_until(txn, until)
            .take(SEGMENTS_PER_COMMAND_MAX)
            .collect()
    });
    for &(collection, id) in &expired {
        let segment = segment::get(txn, collection, id).expect("the index refers to an existing segment");
        follow::dispatch(txn, SegmentEvent::Purged(&segment));
        board::purge(txn, &segment);
    }
    DataReply::Forgotten {
        count: expired.len() as u32,
    }
}

/// Segments dropped at or before the returned time can be purged at `now`. `None` if `now` is too early for
/// any.
pub(super) fn purge_cutoff(now: LogTime) -> Option<LogTime> {
    now.0.checked_sub(DROPPED_SEGMENT_MS).map(LogTime)
}

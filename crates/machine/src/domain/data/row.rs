//! The stored form of segments.

use quorate_format::v1;
use quorate_types::LogTime;

use super::segment::{Segment, SegmentState};
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::stored::stored_row;

/// Decodes only a segment's partition, shard, state and row count. The other fields are as in a new segment.
/// Binlogs take most of a row, and counting segments does not need them.
pub(super) fn head((collection, id): (CollectionId, SegmentId), bytes: &[u8]) -> Option<Segment> {
    let head: v1::SegmentHead = prost::Message::decode(bytes).ok()?;
    let partition = PartitionId(head.partition_id);
    Some(Segment {
        state: SegmentState::from_number(head.state)?,
        rows: head.rows,
        ..Segment::new(collection, partition, head.shard, id, LogTime(0))
    })
}

stored_row! {
    Segment <=> v1::SegmentRow {
        shard, state, rows, bytes, version, rows_max, rows_assigned, checkpoint, compacted_from, binlogs;
        partition_id: partition, created_at_ms: created_at, since_ms: since, assigned_until_ms: assigned_until
    }
    key (CollectionId, SegmentId) = (collection, id) => [collection, id];
}

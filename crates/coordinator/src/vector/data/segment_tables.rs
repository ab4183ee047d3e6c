//! Writes segments, and maintains their lookup tables: the unflushed, growing and dropped segments, and
//! the size of each partition.
//!
//! Every change to a [`Segment`] goes through [`put`] or [`purge`], which keep all these tables consistent. A
//! scan of unflushed segments never visits the flushed ones, of which there may be millions.

use quorate_format::v1;
use quorate_state::{FixedKey, Rows, Table, TableTag, Value, stored_row};
use quorate_types::LogTime;
use quorate_types::limits::DROPPED_SEGMENT_TTL_MS;

use super::segment::{self, SEGMENTS, Segment};
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::segment_state::SegmentState;
use crate::txn::Txn;

/// The growing, sealed and flushing segments. Some of their data may exist only in their channel.
pub(crate) const UNFLUSHED: Table<(CollectionId, SegmentId), ()> = Table::new(TableTag::OpenSegment);
pub(crate) const GROWING: Table<(CollectionId, (PartitionId, u32)), SegmentId> =
    Table::new(TableTag::GrowingSegment);
pub(crate) const SIZES: Table<(CollectionId, PartitionId), DataSize> = Table::new(TableTag::PartitionSize);
/// The dropped segments, ordered by the log time at which they were dropped.
pub(crate) const DROPPED: Table<(u64, (CollectionId, SegmentId)), ()> = Table::new(TableTag::DroppedSegment);

/// The totals over segments that are not dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DataSize {
    /// The number of segments.
    pub segments: u64,
    /// The number of entities. Deleted entities count until they are compacted.
    pub rows: u64,
    /// The size of the entities in bytes.
    pub bytes: u64,
}

impl DataSize {
    /// A segment's contribution to the totals.
    pub(crate) fn of(segment: &Segment) -> Self {
        match segment.state {
            SegmentState::Dropped => Self::default(),
            _ => Self {
                segments: 1,
                rows: segment.rows,
                bytes: segment.bytes,
            },
        }
    }

    /// Wraps on overflow, so that running totals equal recomputed ones whatever sizes a data node reports.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            segments: self.segments.wrapping_add(other.segments),
            rows: self.rows.wrapping_add(other.rows),
            bytes: self.bytes.wrapping_add(other.bytes),
        }
    }

    fn minus(self, other: Self) -> Self {
        Self {
            segments: self.segments.wrapping_sub(other.segments),
            rows: self.rows.wrapping_sub(other.rows),
            bytes: self.bytes.wrapping_sub(other.bytes),
        }
    }
}

stored_row! {
    DataSize <=> v1::PartitionSizeRow { segments, rows, bytes }
    key (CollectionId, PartitionId) = _ => [];
}

impl Value<(CollectionId, (PartitionId, u32))> for SegmentId {
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&v1::GrowingSegmentRow { segment_id: self.0 })
    }

    fn decode(_: (CollectionId, (PartitionId, u32)), bytes: &[u8]) -> Option<Self> {
        let row: v1::GrowingSegmentRow = prost::Message::decode(bytes).ok()?;
        Some(Self(row.segment_id))
    }
}

pub(crate) fn unflushed_key(segment: &Segment) -> Option<(CollectionId, SegmentId)> {
    let is_unflushed = segment.state.is_unflushed();
    is_unflushed.then_some((segment.collection, segment.id))
}

pub(crate) fn growing_key(segment: &Segment) -> Option<(CollectionId, (PartitionId, u32))> {
    let is_growing = segment.state == SegmentState::Growing;
    is_growing.then_some((segment.collection, (segment.partition, segment.shard)))
}

pub(crate) fn dropped_key(segment: &Segment) -> Option<(u64, (CollectionId, SegmentId))> {
    let is_dropped = segment.state == SegmentState::Dropped;
    is_dropped.then_some((segment.since.0, (segment.collection, segment.id)))
}

pub(crate) fn put(txn: &mut Txn<'_>, segment: &Segment) {
    let before = segment::get(txn, segment.collection, segment.id);
    update_lookup_tables(txn, before.as_ref(), Some(segment));
    SEGMENTS.put(txn, (segment.collection, segment.id), segment);
}

pub(crate) fn purge(txn: &mut Txn<'_>, segment: &Segment) {
    update_lookup_tables(txn, Some(segment), None);
    SEGMENTS.delete(txn, (segment.collection, segment.id));
}

fn update_lookup_tables(txn: &mut Txn<'_>, before: Option<&Segment>, after: Option<&Segment>) {
    let old_key = before.and_then(unflushed_key);
    move_index_row(txn, UNFLUSHED, old_key, after.and_then(unflushed_key), &());
    let old_key = before.and_then(dropped_key);
    move_index_row(txn, DROPPED, old_key, after.and_then(dropped_key), &());
    if let Some(id) = before.or(after).map(|segment| segment.id) {
        let old_key = before.and_then(growing_key);
        move_index_row(txn, GROWING, old_key, after.and_then(growing_key), &id);
    }
    let Some(Segment {
        collection,
        partition,
        ..
    }) = before.or(after)
    else {
        return;
    };
    let size_of_segment = |segment: Option<&Segment>| segment.map_or_else(DataSize::default, DataSize::of);
    if size_of_segment(before) == size_of_segment(after) {
        return;
    }
    let key = (*collection, *partition);
    let size = SIZES.get(txn, key).unwrap_or_default();
    let size = size.plus(size_of_segment(after)).minus(size_of_segment(before));
    if size.segments == 0 {
        SIZES.delete(txn, key);
    } else {
        SIZES.put(txn, key, &size);
    }
}

/// Moves an index row from its old key to its new one. `None` means no row.
fn move_index_row<K: FixedKey + PartialEq, V: Value<K>>(
    txn: &mut Txn<'_>,
    table: Table<K, V>,
    old_key: Option<K>,
    new_key: Option<K>,
    value: &V,
) {
    if old_key == new_key {
        return;
    }
    if let Some(key) = old_key {
        table.delete(txn, key);
    }
    if let Some(key) = new_key {
        table.put(txn, key, value);
    }
}

pub(crate) fn growing(
    rows: &impl Rows,
    collection: CollectionId,
    partition: PartitionId,
    shard: u32,
) -> Option<Segment> {
    let id = GROWING.get(rows, (collection, (partition, shard)))?;
    Some(segment::get(rows, collection, id).expect(INDEXED_ROW_EXISTS))
}

pub(crate) fn all_growing<R: Rows>(
    rows: &R,
    collection: CollectionId,
) -> impl Iterator<Item = Segment> + use<'_, R> {
    GROWING
        .scan(rows, GROWING.prefix(collection), None)
        .map(move |(_, id)| segment::get(rows, collection, id).expect(INDEXED_ROW_EXISTS))
}

/// The unflushed segments of a collection in id order, after `after`.
pub(crate) fn unflushed<R: Rows>(
    rows: &R,
    collection: CollectionId,
    after: SegmentId,
) -> impl Iterator<Item = Segment> + use<'_, R> {
    let after = UNFLUSHED.key((collection, after));
    let found = rows.scan(UNFLUSHED.prefix(collection), Some(&after));
    found.map(move |(key, _)| segment::get(rows, collection, id_in_key(&key)).expect(INDEXED_ROW_EXISTS))
}

pub(crate) fn unflushed_ids<R: Rows>(
    rows: &R,
    collection: Option<CollectionId>,
) -> impl Iterator<Item = SegmentId> + use<'_, R> {
    let prefix = collection.map_or_else(|| UNFLUSHED.table_prefix(), |id| UNFLUSHED.prefix(id));
    rows.scan(prefix, None).map(|(key, _)| id_in_key(&key))
}

fn id_in_key(key: &[u8]) -> SegmentId {
    let ((_, id), _) = <(CollectionId, SegmentId)>::read(&key[1..]).expect("a stored row decodes");
    id
}

/// The segments that were dropped at or before `cutoff`, oldest first.
pub(crate) fn dropped_by<R: Rows>(
    rows: &R,
    cutoff: LogTime,
) -> impl Iterator<Item = (CollectionId, SegmentId)> + use<'_, R> {
    let keys = rows.scan(DROPPED.table_prefix(), None).map(|(key, _)| {
        let (key, _) = <(u64, (CollectionId, SegmentId))>::read(&key[1..]).expect("a stored row decodes");
        key
    });
    keys.take_while(move |(dropped_at, _)| *dropped_at <= cutoff.0)
        .map(|(_, key)| key)
}

const INDEXED_ROW_EXISTS: &str = "the index refers to an existing segment";

/// Segments dropped at or before the returned time can be purged at `now`. `None` if none can be that old.
pub(crate) fn purge_cutoff(now: LogTime) -> Option<LogTime> {
    now.0.checked_sub(DROPPED_SEGMENT_TTL_MS).map(LogTime)
}

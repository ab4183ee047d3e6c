//! The files of index builds that are no longer needed. Like dropped segments, they stay listed for a while, so
//! that an external garbage collector can delete them.

use quorate_format::v1;
use quorate_state::{Page, PageRequest, Rows, Table, TableTag, feature, stored_row};
use quorate_types::LogTime;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use crate::object_id::{CollectionId, IndexId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::txn::Txn;
use crate::vector::data::segment_tables::purge_cutoff;
use crate::work::command::BuiltIndex;

type BuildId = (CollectionId, (SegmentId, IndexId));

/// Ordered by the log time of the drop.
pub(crate) const DROPPED: Table<(u64, BuildId), DroppedIndex> = Table::new(TableTag::DroppedIndex);

/// The files of one index of one segment, after the index, the segment or the collection was dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DroppedIndex {
    /// The collection.
    pub collection: CollectionId,
    /// The segment.
    pub segment: SegmentId,
    /// The index.
    pub index: IndexId,
    /// The log time of the drop.
    pub dropped_at_ms: u64,
    /// The files, as the index node reported them.
    pub files: Vec<String>,
    /// Their total size.
    pub bytes: u64,
}

stored_row! {
    DroppedIndex <=> v1::BuiltIndex { files, bytes }
    key (u64, BuildId) = (dropped_at_ms, (collection, (segment, index))) => [dropped_at_ms, collection, segment, index];
}

impl DroppedIndex {
    fn key(&self) -> (u64, BuildId) {
        (self.dropped_at_ms, (self.collection, (self.segment, self.index)))
    }
}

pub(crate) fn add(
    txn: &mut Txn<'_>,
    collection: CollectionId,
    segment: SegmentId,
    index: IndexId,
    built: &BuiltIndex,
) {
    if txn.counters.feature_level < feature::DROPPED_INDEXES || built.files.is_empty() {
        return;
    }
    let dropped = DroppedIndex {
        collection,
        segment,
        index,
        dropped_at_ms: txn.log_time.0,
        files: built.files.clone(),
        bytes: built.bytes,
    };
    DROPPED.put(txn, dropped.key(), &dropped);
}

pub(crate) fn list(rows: &impl Rows, page: &PageRequest) -> Result<Page<DroppedIndex>, Rejection> {
    page.read(DROPPED, rows, DROPPED.table_prefix(), |dropped| dropped)
}

/// The keys of the rows that can be purged at `now`.
pub(crate) fn expired<R: Rows>(rows: &R, now: LogTime) -> impl Iterator<Item = (u64, BuildId)> + use<'_, R> {
    DROPPED
        .scan(rows, DROPPED.table_prefix(), None)
        .map(|(_, dropped)| dropped.key())
        .take_while(move |(dropped_at_ms, _)| Some(LogTime(*dropped_at_ms)) <= purge_cutoff(now))
}

pub(crate) fn purge(txn: &mut Txn<'_>, now: LogTime) {
    let keys: Vec<_> = expired(txn, now).take(SEGMENTS_PER_COMMAND_MAX).collect();
    for key in keys {
        DROPPED.delete(txn, key);
    }
}

//! Segments: their stored form, state changes and lookups.
//! A segment's rows are its entities, whereas a `Rows` parameter is the coordinator's table storage.

use quorate_format::v1;
use quorate_state::{FixedKey, Rows, STORED_ROW_DECODES, Table, TableTag, stored_row};
use quorate_types::LogTime;
use quorate_types::limits::{
    BINLOGS_PER_SEGMENT_MAX, SEGMENT_AGE_MS_MAX, SEGMENT_BYTES_MAX, SEGMENT_IDLE_BYTES_MIN,
    SEGMENT_IDLE_MS_MAX,
};

use super::binlog::{Binlog, BinlogKind};
use super::command::SegmentReport;
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;

/// Decodes only a segment's partition, shard, state and row count. The other fields are as in a new segment.
/// Binlogs are most of a stored segment, and counting segments does not need them.
pub(crate) fn decode_summary((collection, id): (CollectionId, SegmentId), bytes: &[u8]) -> Option<Segment> {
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
        partition_id: partition, created_at_ms: created_at, since_ms: since,
        assigned_until_ms: assigned_until
    }
    key (CollectionId, SegmentId) = (collection, id) => [collection, id];
}

pub(crate) const SEGMENTS: Table<(CollectionId, SegmentId), Segment> = Table::new(TableTag::Segment);

/// A segment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct Segment {
    pub collection: CollectionId,
    pub id: SegmentId,
    pub partition: PartitionId,
    /// The index of its shard in the collection, from 0.
    pub shard: u32,
    pub state: SegmentState,
    /// The number of rows that have been written to files.
    pub rows: u64,
    /// The size of those rows in bytes.
    pub bytes: u64,
    /// Incremented whenever binlogs are added, so that a concurrent compaction detects them.
    pub version: u32,
    pub created_at: LogTime,
    /// The log time at which `state` last changed.
    pub since: LogTime,
    /// The capacity in rows; 0 once it is flushed.
    pub rows_max: u64,
    /// The number of rows reserved for proxies; 0 once it is flushed.
    pub rows_assigned: u64,
    /// The log time at which the last reservation expires; 0 once it is flushed.
    pub assigned_until: LogTime,
    /// The channel timestamp up to which all its rows are in files.
    pub checkpoint: u64,
    /// The inputs of the compaction that created it.
    pub compacted_from: Vec<SegmentId>,
    /// The binlogs, in the order in which they were written.
    pub binlogs: Vec<Binlog>,
}

impl Segment {
    /// An empty growing segment.
    pub fn new(
        collection: CollectionId,
        partition: PartitionId,
        shard: u32,
        id: SegmentId,
        now: LogTime,
    ) -> Self {
        Self {
            collection,
            id,
            partition,
            shard,
            state: SegmentState::Growing,
            rows: 0,
            bytes: 0,
            version: 0,
            created_at: now,
            since: now,
            rows_max: 0,
            rows_assigned: 0,
            assigned_until: LogTime(0),
            checkpoint: 0,
            compacted_from: Vec::new(),
            binlogs: Vec::new(),
        }
    }

    /// The number of deleted rows that are still in its files.
    pub fn deleted_rows(&self) -> u64 {
        let deletes = self
            .binlogs
            .iter()
            .filter(|binlog| binlog.kind == BinlogKind::Delete);
        deletes.fold(0, |sum, binlog| sum.saturating_add(binlog.rows))
    }

    /// Whether the segment is growing, and is either old, or idle and large enough.
    pub fn should_seal(&self, now: LogTime) -> bool {
        let is_old = now.0 >= self.created_at.0.saturating_add(SEGMENT_AGE_MS_MAX);
        let is_idle = now.0 >= self.assigned_until.0.saturating_add(SEGMENT_IDLE_MS_MAX);
        self.state == SegmentState::Growing && (is_old || (is_idle && self.bytes >= SEGMENT_IDLE_BYTES_MIN))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.rows_assigned >= self.rows_max || self.bytes >= SEGMENT_BYTES_MAX
    }

    /// Sets the state. The caller has checked the transition.
    pub(crate) fn set_state(&mut self, next: SegmentState, now: LogTime) {
        (self.state, self.since) = (next, now);
        if !next.is_unflushed() {
            (self.rows_max, self.rows_assigned, self.assigned_until) = (0, 0, LogTime(0));
        }
    }

    /// Adds binlogs, which must be new to the segment.
    pub(crate) fn add_binlogs(&mut self, binlogs: &[Binlog]) {
        for binlog in binlogs {
            if binlog.kind == BinlogKind::Insert {
                self.rows = self.rows.saturating_add(binlog.rows);
                self.bytes = self.bytes.saturating_add(binlog.bytes());
            }
            self.binlogs.push(binlog.clone());
        }
    }

    /// Applies a data node's report. Idempotent.
    pub(crate) fn apply_report(&mut self, report: &SegmentReport, now: LogTime) -> Result<(), Rejection> {
        let is_new = |binlog: &&Binlog| self.binlogs.iter().all(|known| known.id != binlog.id);
        let new: Vec<_> = report.binlogs.iter().filter(is_new).cloned().collect();
        let has_rows = new.iter().any(|binlog| binlog.kind == BinlogKind::Insert);
        // A worker that resumed from an earlier position is reporting rows that the segment already has.
        if has_rows && (report.checkpoint <= self.checkpoint || !self.state.is_unflushed()) {
            return Err(Rejection::SegmentCheckpointStale {
                segment: self.id,
                checkpoint: self.checkpoint,
            });
        }
        if self.binlogs.len() + new.len() > BINLOGS_PER_SEGMENT_MAX {
            return Err(Rejection::SegmentBinlogLimit { segment: self.id });
        }
        if !new.is_empty() {
            self.version = self.version.wrapping_add(1);
            self.add_binlogs(&new);
        }
        self.checkpoint = self.checkpoint.max(report.checkpoint);
        match report.state {
            Some(next) if next > self.state => self.advance_state(next, now),
            _ => Ok(()),
        }
    }

    /// Applies a state change that a data node requests. The node may seal the segment, or flush it once all
    /// row reservations have expired.
    fn advance_state(&mut self, next: SegmentState, now: LogTime) -> Result<(), Rejection> {
        if next == SegmentState::Dropped || !self.state.may_become(next) {
            return Err(Rejection::SegmentState {
                segment: self.id,
                current: self.state,
                wanted: next,
            });
        }
        if next != SegmentState::Sealed && now < self.assigned_until {
            return Err(Rejection::SegmentHasAllocations {
                segment: self.id,
                valid_until: self.assigned_until,
            });
        }
        self.set_state(next, now);
        Ok(())
    }
}

pub(crate) fn get(rows: &impl Rows, collection: CollectionId, id: SegmentId) -> Option<Segment> {
    SEGMENTS.get(rows, (collection, id))
}

/// Like [`get`], but a missing segment is a rejection.
pub(crate) fn find(rows: &impl Rows, collection: CollectionId, id: SegmentId) -> Result<Segment, Rejection> {
    get(rows, collection, id).ok_or(Rejection::SegmentNotFound {
        collection,
        segment: id,
    })
}

/// The segments of a collection in id order, after `after`, including dropped ones.
pub(crate) fn of_collection<R: Rows>(
    rows: &R,
    collection: CollectionId,
    after: SegmentId,
) -> impl Iterator<Item = Segment> + use<'_, R> {
    let after = SEGMENTS.key((collection, after));
    SEGMENTS
        .scan(rows, SEGMENTS.prefix(collection), Some(&after))
        .map(|(_, segment)| segment)
}

/// The row count of a segment, without decoding its binlogs; 0 if it does not exist.
pub(crate) fn row_count(rows: &impl Rows, collection: CollectionId, id: SegmentId) -> u64 {
    let key = (collection, id);
    let row = rows.value(&SEGMENTS.key(key));
    row.map_or(0, |row| decode_summary(key, row).expect(STORED_ROW_DECODES).rows)
}

/// The flushed segments of a collection in id order, after `after`, decoded without their binlogs and times.
pub(crate) fn flushed_summaries<R: Rows>(
    rows: &R,
    collection: CollectionId,
    after: SegmentId,
) -> impl Iterator<Item = Segment> + use<'_, R> {
    let after = SEGMENTS.key((collection, after));
    let summaries = rows
        .scan(SEGMENTS.prefix(collection), Some(&after))
        .map(|(key, value)| {
            let (ids, _) = <(CollectionId, SegmentId)>::read(&key[1..]).expect(STORED_ROW_DECODES);
            decode_summary(ids, value).expect(STORED_ROW_DECODES)
        });
    summaries.filter(|segment| segment.state == SegmentState::Flushed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_only_move_forward() {
        use SegmentState::{Dropped, Flushed, Flushing, Growing, Sealed};
        let legal = [
            (Growing, Sealed),
            (Growing, Dropped),
            (Sealed, Flushing),
            (Sealed, Flushed),
            (Sealed, Dropped),
            (Flushing, Flushed),
            (Flushing, Dropped),
            (Flushed, Dropped),
        ];
        for &from in SegmentState::ALL {
            for &to in SegmentState::ALL {
                let want = legal.contains(&(from, to));
                assert_eq!(from.may_become(to), want, "{from} to {to}");
            }
        }
    }

    #[test]
    fn segment_is_due_when_old_or_idle() {
        let (age_max, idle_max) = (SEGMENT_AGE_MS_MAX, SEGMENT_IDLE_MS_MAX);
        let cases = [
            ("new", 0, 0, 0, false),
            ("old", 0, age_max, age_max, true),
            (
                "idle and large enough",
                SEGMENT_IDLE_BYTES_MIN,
                7,
                7 + idle_max,
                true,
            ),
            ("idle but too small", 5, 7, 7 + idle_max, false),
            ("not idle yet", SEGMENT_IDLE_BYTES_MIN, 7, 6 + idle_max, false),
        ];
        for (name, bytes, assigned_until, now, want) in cases {
            let mut segment = Segment::new(CollectionId(1), PartitionId(2), 0, SegmentId(3), LogTime(0));
            (segment.bytes, segment.assigned_until) = (bytes, LogTime(assigned_until));
            assert_eq!(segment.should_seal(LogTime(now)), want, "{name}");
            segment.state = SegmentState::Sealed;
            assert!(!segment.should_seal(LogTime(now)), "{name}, but sealed");
        }
    }
}

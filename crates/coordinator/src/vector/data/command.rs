//! The commands on segments and channels, and their results. "Files" are a segment's binlog files.

use bytes::Bytes;
use quorate_types::{Epoch, LogTime};

use super::binlog::Binlog;
use crate::object_id::{CollectionId, LeaseId, PartitionId, SegmentId};
use crate::segment_state::SegmentState;

/// A change to segments or channel checkpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum DataCommand {
    /// Reserves space in segments for the rows that proxies will insert.
    AssignSegment { wanted: Vec<RowRequest> },
    /// Seals segments, so that data nodes flush them.
    Flush {
        collection: CollectionId,
        /// The segments to seal. Empty means all growing ones.
        segments: Vec<SegmentId>,
    },
    /// Seals all segments of all collections, through a background job.
    FlushAll,
    /// Seals those of the segments that are old or idle enough, and skips the others.
    SealSegments {
        segments: Vec<(CollectionId, SegmentId)>,
    },
    /// Records the binlogs that a data node has written.
    SaveBinlogPaths(SaveBinlogPaths),
    /// Moves channels' checkpoints forward.
    UpdateChannelCheckpoint {
        /// The session of the worker that consumes the channels.
        session: LeaseId,
        epoch: Epoch,
        /// The new checkpoints. A checkpoint that is not ahead of the stored checkpoint changes nothing.
        channels: Vec<CheckpointUpdate>,
    },
    /// Replaces the inputs of a compaction with its outputs.
    CompleteCompaction(CompleteCompaction),
    /// Drops segments.
    DropSegments {
        collection: CollectionId,
        segments: Vec<SegmentId>,
    },
    /// Purges a batch of dropped segments whose retention time has passed.
    PurgeSegments,
    /// Records time that has passed, for a leader that cannot rely on log time. Once that adds up to the retention
    /// time, purges a batch of what was dropped before.
    AwaitPurge { elapsed_ms: u64 },
}

/// A request for space in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct RowRequest {
    pub collection: CollectionId,
    pub partition: PartitionId,
    /// The index of the shard in the collection, from 0.
    pub shard: u32,
    pub rows: u64,
}

/// The arguments of [`DataCommand::SaveBinlogPaths`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct SaveBinlogPaths {
    /// The session of the worker that consumes the channel.
    pub session: LeaseId,
    pub epoch: Epoch,
    pub collection: CollectionId,
    /// The shard that all the segments belong to.
    pub shard: u32,
    /// The reports, which are applied in order.
    pub segments: Vec<SegmentReport>,
}

/// A data node's report on one segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentReport {
    /// The segment.
    pub segment: SegmentId,
    /// All rows of the segment up to this timestamp are now in files. A report of new rows must advance it.
    pub checkpoint: u64,
    /// The state to enter. `None`, or a state that the segment has already reached, changes nothing.
    pub state: Option<SegmentState>,
    /// The binlogs written. Binlogs that the segment already has are ignored.
    pub binlogs: Vec<Binlog>,
}

/// A new checkpoint for a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckpointUpdate {
    /// The collection.
    pub collection: CollectionId,
    /// The index of the shard in the collection, from 0.
    pub shard: u32,
    /// Everything up to this timestamp is in files, or is no longer needed.
    pub timestamp: u64,
    /// The message queue's id of the position to resume from.
    pub message_id: Bytes,
}

/// The arguments of [`DataCommand::CompleteCompaction`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteCompaction {
    /// The collection.
    pub collection: CollectionId,
    /// Flushed segments of one partition and shard, each with the version that the compaction read.
    pub inputs: Vec<(SegmentId, u32)>,
    /// The segments that replace them. Empty if all rows were deleted.
    pub outputs: Vec<CompactedSegment>,
}

/// An output segment of a compaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactedSegment {
    /// The id, which was allocated beforehand.
    pub id: SegmentId,
    /// The binlogs.
    pub binlogs: Vec<Binlog>,
}

/// The result of a [`DataCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataReply {
    /// Space was reserved.
    Assigned {
        /// The log time at which the reservations expire.
        expires_at: LogTime,
        /// The reservations, in request order. A request for a partition or shard that does not exist gets no
        /// reservation.
        rows: Vec<AssignedRows>,
    },
    /// The segments are sealed, or a background job is sealing them.
    Flushing {
        /// No segment of this flush has a larger id.
        max_segment_id: SegmentId,
    },
    /// `count` segments were sealed.
    #[allow(missing_docs)]
    Sealed { count: u32 },
    /// The binlogs were recorded.
    Saved {
        /// The reported segments that are dropped, or unknown in this shard.
        missing: Vec<SegmentId>,
    },
    /// The checkpoints were updated.
    CheckpointsUpdated {
        /// The indexes, in the command, of channels that the worker does not consume.
        not_assigned: Vec<u32>,
    },
    /// The outputs have replaced the inputs.
    Compacted,
    /// `count` segments were dropped. The others were already dropped.
    #[allow(missing_docs)]
    Dropped { count: u32 },
    /// `count` segments were purged.
    #[allow(missing_docs)]
    Purged { count: u32 },
}

/// A reservation of rows in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssignedRows {
    /// The position of its [`RowRequest`] in the command.
    pub request_index: u32,
    /// The segment.
    pub segment: SegmentId,
    /// The number of rows reserved.
    pub rows: u64,
}

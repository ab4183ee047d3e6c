//! Converts the write requests of the `Data` service (segments and channels) to state machine commands.

use quorate_api::v1;
use quorate_coordinator::{
    Binlog, BinlogFile, BinlogKind, CheckpointUpdate, CollectionId, CompactedSegment, CompleteCompaction,
    CoordinatorReply, DataCommand, DataReply, LeaseId, PartitionId, RowRequest, SaveBinlogPaths, SegmentId,
    SegmentReport, SegmentState,
};
use quorate_machine::{Command, Reply};
use quorate_types::Epoch;
use quorate_types::limits::{
    CHANNELS_PER_REQUEST_MAX, MESSAGE_ID_BYTES_MAX, ROW_ASSIGNMENTS_PER_REQUEST_MAX, SEGMENTS_PER_COMMAND_MAX,
};

use crate::convert::proto::{IntoProto, ProtoEnum};
use crate::convert::write::writes;
use crate::convert::{Malformed, check_count, check_size, convert_list};

writes! {
    self; // Names the request. An entry is `Request -> Response as command, reply => response fields`.

    // Reserves space in growing segments for the `wanted` rows; the reservations expire at `until_ms`.
    AssignSegmentRequest -> AssignSegmentResponse as Command::from(DataCommand::AssignSegment {
        wanted: convert_list("wanted", self.wanted, ROW_ASSIGNMENTS_PER_REQUEST_MAX, wanted_rows)?,
    }), Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned { expires_at, rows })) => {
        assigned: rows.into_proto(),
        until_ms: expires_at.0,
    };

    FlushRequest -> FlushResponse as Command::from(DataCommand::Flush {
        collection: CollectionId(self.collection_id),
        segments: segment_ids(self.segment_ids)?,
    }), Reply::Coordinator(CoordinatorReply::Data(DataReply::Flushing { max_segment_id })) =>
        { until_segment_id: max_segment_id.0 };

    FlushAllRequest -> FlushAllResponse as Command::from(DataCommand::FlushAll),
        Reply::Coordinator(CoordinatorReply::Data(DataReply::Flushing { max_segment_id })) =>
            { until_segment_id: max_segment_id.0 };

    SaveBinlogPathsRequest -> SaveBinlogPathsResponse as Command::from(DataCommand::SaveBinlogPaths(
        SaveBinlogPaths {
            session: LeaseId(self.session_id),
            epoch: Epoch(self.epoch),
            collection: CollectionId(self.collection_id),
            shard: self.shard,
            segments: convert_list("segments", self.segments, SEGMENTS_PER_COMMAND_MAX, saved_segment)?,
        },
    )), Reply::Coordinator(CoordinatorReply::Data(DataReply::Saved { missing })) =>
        { gone_segment_ids: missing.into_proto() };

    // `stale` lists the positions, in the request, of the channels that are not assigned to this worker.
    UpdateChannelCheckpointRequest -> UpdateChannelCheckpointResponse as Command::from(
        DataCommand::UpdateChannelCheckpoint {
            session: LeaseId(self.session_id),
            epoch: Epoch(self.epoch),
            channels: convert_list("channels", self.channels, CHANNELS_PER_REQUEST_MAX, checkpoint_update)?,
        },
    ), Reply::Coordinator(CoordinatorReply::Data(DataReply::CheckpointsUpdated { not_assigned })) =>
        { stale: not_assigned };

    CompleteCompactionRequest -> CompleteCompactionResponse as Command::from(DataCommand::CompleteCompaction(
        CompleteCompaction {
            collection: CollectionId(self.collection_id),
            inputs: convert_list("inputs", self.inputs, SEGMENTS_PER_COMMAND_MAX, |input| {
                Ok((SegmentId(input.segment_id), input.version))
            })?,
            outputs: convert_list("outputs", self.outputs, SEGMENTS_PER_COMMAND_MAX, compacted_segment)?,
        },
    )), Reply::Coordinator(CoordinatorReply::Data(DataReply::Compacted)) => {};

    DropSegmentsRequest -> DropSegmentsResponse as Command::from(DataCommand::DropSegments {
        collection: CollectionId(self.collection_id),
        segments: segment_ids(self.segment_ids)?,
    }), Reply::Coordinator(CoordinatorReply::Data(DataReply::Dropped { count })) => { dropped: count };
}

fn wanted_rows(wanted: v1::WantedRows) -> Result<RowRequest, Malformed> {
    Ok(RowRequest {
        collection: CollectionId(wanted.collection_id),
        partition: PartitionId(wanted.partition_id),
        shard: wanted.shard,
        rows: wanted.rows,
    })
}

fn segment_ids(ids: Vec<u64>) -> Result<Vec<SegmentId>, Malformed> {
    check_count("segment_ids", ids.len(), SEGMENTS_PER_COMMAND_MAX)?;
    Ok(ids.into_iter().map(SegmentId).collect())
}

/// Converts binlogs. The state machine validates their number and contents.
fn binlogs(logs: Vec<v1::Binlog>) -> Result<Vec<Binlog>, Malformed> {
    convert_list("binlogs", logs, usize::MAX, |log| {
        let file = |file: v1::BinlogFile| BinlogFile {
            field: file.field_id,
            bytes: file.bytes,
        };
        Ok(Binlog {
            id: log.id,
            kind: BinlogKind::optional("kind", log.kind)?
                .ok_or_else(|| Malformed::unknown_value("kind", log.kind))?,
            rows: log.rows,
            files: log.files.into_iter().map(file).collect(),
        })
    })
}

fn compacted_segment(output: v1::CompactionOutput) -> Result<CompactedSegment, Malformed> {
    Ok(CompactedSegment {
        id: SegmentId(output.segment_id),
        binlogs: binlogs(output.binlogs)?,
    })
}

fn saved_segment(segment: v1::SavedSegment) -> Result<SegmentReport, Malformed> {
    Ok(SegmentReport {
        segment: SegmentId(segment.segment_id),
        checkpoint: segment.checkpoint,
        state: SegmentState::optional("state", segment.state)?,
        binlogs: binlogs(segment.binlogs)?,
    })
}

fn checkpoint_update(channel: v1::ChannelCheckpoint) -> Result<CheckpointUpdate, Malformed> {
    let checkpoint = channel
        .checkpoint
        .ok_or_else(|| Malformed::missing("checkpoint"))?;
    check_size(
        "checkpoint.message_id",
        checkpoint.message_id.len(),
        MESSAGE_ID_BYTES_MAX,
    )?;
    Ok(CheckpointUpdate {
        collection: CollectionId(channel.collection_id),
        shard: channel.shard,
        timestamp: checkpoint.timestamp,
        message_id: checkpoint.message_id.into(),
    })
}

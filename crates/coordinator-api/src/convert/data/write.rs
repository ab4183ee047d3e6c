//! The writes of the `Data` service.

use quorate_api::v1;
use quorate_replica::machine::{
    CollectionId, Command, CompactedSegment, CompleteCompaction, DataCommand, DataReply, LeaseId,
    MovedCheckpoint, PartitionId, Reply, SaveBinlogPaths, SavedSegment, SegmentId, WantedRows,
};
use quorate_types::Epoch;
use quorate_types::limits::{
    ASSIGNMENTS_PER_REQUEST_MAX, CHANNELS_PER_REQUEST_MAX, MESSAGE_ID_BYTES_MAX, SEGMENTS_PER_COMMAND_MAX,
};

use super::{binlogs, segment_ids, state};
use crate::convert::write::{Proposal, Write, request_id};
use crate::convert::{Malformed, count};

/// Implements `Write`. Each entry gives the command for a request, then the expected reply and the response's
/// fields.
macro_rules! writes {
    ($($request:ident -> $response:ident($this:ident) $command:block, $reply:pat => $response_fields:tt;)*) => {
        $(
            impl Write for v1::$request {
                type Response = v1::$response;

                fn proposal(self) -> Result<Proposal, Malformed> {
                    let $this = self;
                    let request = request_id($this.request.clone())?;
                    let command = Command::Data($command);
                    Ok(Proposal { command, request })
                }

                fn response(reply: Reply) -> Option<Self::Response> {
                    match reply {
                        Reply::Data($reply) => Some(v1::$response $response_fields),
                        _ => None,
                    }
                }
            }
        )*
    };
}

writes! {
    AssignSegmentRequest -> AssignSegmentResponse(this) {
        count("wanted", this.wanted.len(), ASSIGNMENTS_PER_REQUEST_MAX)?;
        let wanted = this.wanted.into_iter().map(|wanted| WantedRows {
            collection: CollectionId(wanted.collection_id),
            partition: PartitionId(wanted.partition_id),
            shard: wanted.shard,
            rows: wanted.rows,
        });
        DataCommand::AssignSegment { wanted: wanted.collect() }
    }, DataReply::Assigned { until, rows } => {
        assigned: rows
            .into_iter()
            .map(|assigned| v1::AssignedRows {
                wanted: assigned.wanted,
                segment_id: assigned.segment.0,
                rows: assigned.rows,
            })
            .collect(),
        until_ms: until.0,
    };

    FlushRequest -> FlushResponse(this) {
        DataCommand::Flush {
            collection: CollectionId(this.collection_id),
            segments: segment_ids("segment_ids", this.segment_ids)?,
        }
    }, DataReply::Flushing { until } => { until_segment_id: until.0 };

    FlushAllRequest -> FlushAllResponse(this) {
        DataCommand::FlushAll
    }, DataReply::Flushing { until } => { until_segment_id: until.0 };

    SaveBinlogPathsRequest -> SaveBinlogPathsResponse(this) {
        count("segments", this.segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
        let segments = this.segments.into_iter().enumerate().map(|(index, segment)| {
            saved_segment(segment).map_err(|malformed| malformed.under(&format!("segments[{index}]")))
        });
        DataCommand::SaveBinlogPaths(SaveBinlogPaths {
            session: LeaseId(this.session_id),
            epoch: Epoch(this.epoch),
            collection: CollectionId(this.collection_id),
            shard: this.shard,
            segments: segments.collect::<Result<_, _>>()?,
        })
    }, DataReply::Saved { gone } => {
        gone_segment_ids: gone.into_iter().map(|id| id.0).collect(),
    };

    UpdateChannelCheckpointRequest -> UpdateChannelCheckpointResponse(this) {
        count("channels", this.channels.len(), CHANNELS_PER_REQUEST_MAX)?;
        let channels = this.channels.into_iter().enumerate().map(|(index, channel)| {
            moved_checkpoint(channel).map_err(|malformed| malformed.under(&format!("channels[{index}]")))
        });
        DataCommand::UpdateChannelCheckpoint {
            session: LeaseId(this.session_id),
            epoch: Epoch(this.epoch),
            channels: channels.collect::<Result<_, _>>()?,
        }
    }, DataReply::Moved { stale } => { stale };

    CompleteCompactionRequest -> CompleteCompactionResponse(this) {
        count("inputs", this.inputs.len(), SEGMENTS_PER_COMMAND_MAX)?;
        count("outputs", this.outputs.len(), SEGMENTS_PER_COMMAND_MAX)?;
        let inputs = this.inputs.into_iter();
        let outputs = this.outputs.into_iter().enumerate().map(|(index, output)| {
            let binlogs =
                binlogs(output.binlogs).map_err(|malformed| malformed.under(&format!("outputs[{index}]")))?;
            let id = SegmentId(output.segment_id);
            Ok(CompactedSegment { id, binlogs })
        });
        DataCommand::CompleteCompaction(CompleteCompaction {
            collection: CollectionId(this.collection_id),
            inputs: inputs.map(|input| (SegmentId(input.segment_id), input.version)).collect(),
            outputs: outputs.collect::<Result<_, _>>()?,
        })
    }, DataReply::Compacted => {};

    DropSegmentsRequest -> DropSegmentsResponse(this) {
        DataCommand::DropSegments {
            collection: CollectionId(this.collection_id),
            segments: segment_ids("segment_ids", this.segment_ids)?,
        }
    }, DataReply::Dropped { count } => { dropped: count };
}

fn saved_segment(segment: v1::SavedSegment) -> Result<SavedSegment, Malformed> {
    Ok(SavedSegment {
        segment: SegmentId(segment.segment_id),
        checkpoint: segment.checkpoint,
        state: state("state", segment.state)?,
        binlogs: binlogs(segment.binlogs)?,
    })
}

fn moved_checkpoint(channel: v1::ChannelCheckpoint) -> Result<MovedCheckpoint, Malformed> {
    let checkpoint = channel
        .checkpoint
        .ok_or_else(|| Malformed::missing("checkpoint"))?;
    let bytes = checkpoint.message_id.len();
    if bytes > MESSAGE_ID_BYTES_MAX {
        let why = format!("has {bytes} bytes; at most {MESSAGE_ID_BYTES_MAX} are allowed");
        return Err(Malformed::new("checkpoint.message_id", why));
    }
    Ok(MovedCheckpoint {
        collection: CollectionId(channel.collection_id),
        shard: channel.shard,
        timestamp: checkpoint.timestamp,
        message_id: checkpoint.message_id.into(),
    })
}

//! Maps the commands on segments and channels, and their results, to the protobuf messages that are stored.
//! In the stored names, on the right of `<=>`, "forget" means purge, and "move" means update checkpoints.

use quorate_format::v1;
use quorate_format::v1::data_command::Command as StoredCommand;
use quorate_format::v1::data_reply::Reply as StoredReply;
use quorate_state::stored::Stored;
use quorate_state::{stored_enum, stored_struct, stored_with};

use super::command::{
    AssignedRows, CheckpointUpdate, CompactedSegment, CompleteCompaction, DataCommand, DataReply, RowRequest,
    SaveBinlogPaths, SegmentReport,
};
use crate::object_id::{CollectionId, SegmentId};

stored_enum! {
    DataCommand <=> StoredCommand {
        AssignSegment { wanted } <=> Assign(v1::AssignSegment { wanted });
        Flush { collection, segments } <=> Flush(v1::FlushSegments { collection_id: collection, ids: segments });
        FlushAll <=> FlushAll;
        SaveBinlogPaths(save) <=> Save(save);
        UpdateChannelCheckpoint { session, epoch, channels }
            <=> Move(v1::MoveCheckpoints { session_id: session, epoch, channels });
        CompleteCompaction(compaction) <=> Compact(compaction);
        DropSegments { collection, segments } <=> Drop(v1::SegmentIds { collection_id: collection, ids: segments });
        PurgeSegments <=> Forget;
        AwaitPurge { elapsed_ms } <=> AwaitPurge(v1::AwaitPurge { elapsed_ms });
    }
    to_stored {
        Self::SealSegments { segments } => {
            let key = |&(CollectionId(collection_id), SegmentId(segment_id))| v1::SegmentKey { collection_id, segment_id };
            StoredCommand::Seal(v1::SealSegments { segments: segments.iter().map(key).collect() })
        }
    }
    from_stored {
        StoredCommand::Seal(seal) => {
            let ids = |key: &v1::SegmentKey| (CollectionId(key.collection_id), SegmentId(key.segment_id));
            Self::SealSegments { segments: seal.segments.iter().map(ids).collect() }
        }
    }
}

stored_enum! {
    DataReply <=> StoredReply {
        Assigned { expires_at, rows } <=> Assigned(v1::AssignedSegments { until_ms: expires_at, rows });
        Flushing { max_segment_id } <=> Flushing(max_segment_id);
        Sealed { count } <=> Sealed(count);
        Saved { missing } <=> Saved(v1::SavedBinlogs { gone: missing });
        CheckpointsUpdated { not_assigned } <=> Moved(v1::MovedCheckpoints { stale: not_assigned });
        Compacted <=> Compacted;
        Dropped { count } <=> Dropped(count);
        Purged { count } <=> Forgotten(count);
    }
}

stored_struct! {
    RowRequest <=> v1::WantedRows { shard, rows; collection_id: collection, partition_id: partition }
    AssignedRows <=> v1::AssignedRows { rows; wanted: request_index, segment_id: segment }
    SaveBinlogPaths <=> v1::SaveBinlogs { epoch, shard, segments; session_id: session, collection_id: collection }
    SegmentReport <=> v1::SavedSegment { checkpoint, state, binlogs; segment_id: segment }
    CheckpointUpdate <=> v1::MovedCheckpoint { shard, timestamp, message_id; collection_id: collection }
    CompactedSegment <=> v1::CompactionOutput { binlogs; segment_id: id }
}

stored_with! {
    CompleteCompaction => v1::CompactSegments, "a compaction",
        |compaction| {
            let input = |&(SegmentId(segment_id), version)| v1::CompactionInput { segment_id, version };
            v1::CompactSegments {
                collection_id: compaction.collection.0,
                inputs: compaction.inputs.iter().map(input).collect(),
                outputs: Stored::to_stored(&compaction.outputs),
            }
        },
        |stored| Some(CompleteCompaction {
            collection: CollectionId(stored.collection_id),
            inputs: stored.inputs.iter().map(|input| (SegmentId(input.segment_id), input.version)).collect(),
            outputs: Stored::from_stored(stored.outputs).ok()?,
        });
}

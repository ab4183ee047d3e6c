//! The stored form of the commands on segments and channels, and of their results.

use quorate_format::v1;
use quorate_format::v1::data_command::Command as StoredCommand;
use quorate_format::v1::data_reply::Reply as StoredReply;

use super::command::{
    AssignedRows, CompactedSegment, CompleteCompaction, DataCommand, DataReply, MovedCheckpoint,
    SaveBinlogPaths, SavedSegment, WantedRows,
};
use crate::object_id::{CollectionId, SegmentId};
use crate::stored::{stored_enum, stored_struct, stored_with};

stored_enum! {
    DataCommand <=> StoredCommand {
        AssignSegment { wanted } <=> Assign(v1::AssignSegment { wanted });
        Flush { collection, segments } <=> Flush(v1::FlushSegments { collection_id: collection, ids: segments });
        FlushAll <=> FlushAll;
        SealSegments { segments } <=> Seal(v1::SealSegments { segments });
        SaveBinlogPaths(save) <=> Save(save);
        UpdateChannelCheckpoint { session, epoch, channels }
            <=> Move(v1::MoveCheckpoints { session_id: session, epoch, channels });
        CompleteCompaction(compaction) <=> Compact(compaction);
        DropSegments { collection, segments } <=> Drop(v1::SegmentIds { collection_id: collection, ids: segments });
        ForgetSegments <=> Forget;
    }
}

stored_enum! {
    DataReply <=> StoredReply {
        Assigned { until, rows } <=> Assigned(v1::AssignedSegments { until_ms: until, rows });
        Flushing { until } <=> Flushing(until);
        Sealed { count } <=> Sealed(count);
        Saved { gone } <=> Saved(v1::SavedBinlogs { gone });
        Moved { stale } <=> Moved(v1::MovedCheckpoints { stale });
        Compacted <=> Compacted;
        Dropped { count } <=> Dropped(count);
        Forgotten { count } <=> Forgotten(count);
    }
}

stored_struct! {
    WantedRows <=> v1::WantedRows { shard, rows; collection_id: collection, partition_id: partition }
    AssignedRows <=> v1::AssignedRows { wanted, rows; segment_id: segment }
    SaveBinlogPaths <=> v1::SaveBinlogs { epoch, shard, segments; session_id: session, collection_id: collection }
    SavedSegment <=> v1::SavedSegment { checkpoint, state, binlogs; segment_id: segment }
    MovedCheckpoint <=> v1::MovedCheckpoint { shard, timestamp, message_id; collection_id: collection }
    CompleteCompaction <=> v1::CompactSegments { inputs, outputs; collection_id: collection }
    CompactedSegment <=> v1::CompactionOutput { binlogs; segment_id: id }
}

stored_with! {
    (CollectionId, SegmentId) => v1::SegmentKey, "a segment",
        |(collection, segment)| v1::SegmentKey { collection_id: collection.0, segment_id: segment.0 },
        |key| Some((CollectionId(key.collection_id), SegmentId(key.segment_id)));
    (SegmentId, u32) => v1::CompactionInput, "a compaction input",
        |(segment, version)| v1::CompactionInput { segment_id: segment.0, version: *version },
        |input| Some((SegmentId(input.segment_id), input.version));
}

//! Pins the exact stored bytes of the messages for segments and channels.

use quorate_format::v1::answer::Outcome;
use quorate_format::v1::entry::Command;
use quorate_format::v1::*;

use super::{cached_result, entry, pin};

fn binlog() -> Binlog {
    Binlog {
        id: 50,
        kind: 1,
        rows: 40,
        fields: vec![100, 101],
        bytes: vec![320, 1280],
    }
}

#[test]
fn segment_and_checkpoint_records() {
    pin(
        &SegmentRow {
            partition_id: 3,
            shard: 1,
            state: 4,
            rows: 40,
            bytes: 1600,
            version: 2,
            created_at_ms: 1000,
            since_ms: 2000,
            rows_max: 8192,
            rows_assigned: 60,
            assigned_until_ms: 3000,
            checkpoint: 9,
            compacted_from: vec![7, 8],
            binlogs: vec![binlog()],
        },
        "01080310011804202828c00c300238e80740d00f488040503c58b81760096a0207087210083210011828220264652a04c002800a",
    );
    pin(&GrowingSegmentRow { segment_id: 5 }, "010805");
    let size = PartitionSizeRow {
        segments: 2,
        rows: 40,
        bytes: 1600,
    };
    pin(&size, "010802102818c00c");
    let checkpoint = CheckpointRow {
        timestamp: 9,
        message_id: "m".into(),
        moved_at_ms: 1000,
    };
    pin(&checkpoint, "01080912016d18e807");
}

#[test]
fn saved_binlogs_and_segment_assignments() {
    let save = SaveBinlogs {
        session_id: 4,
        epoch: 1,
        collection_id: 2,
        shard: 1,
        segments: vec![SavedSegment {
            segment_id: 5,
            checkpoint: 9,
            state: 4,
            binlogs: vec![binlog()],
        }],
    };
    let command = DataCommand {
        command: Some(data_command::Command::Save(save)),
    };
    pin(
        &entry(Command::Data(command)),
        "0108e8071001a202242a2208041001180220012a180805100918042210083210011828220264652a04c002800a",
    );
    let assigned = AssignedSegments {
        until_ms: 2000,
        rows: vec![AssignedRows {
            wanted: 1, // The index of the request that this assignment is for.
            segment_id: 5,
            rows: 10,
        }],
    };
    let reply = DataReply {
        reply: Some(data_reply::Reply::Assigned(assigned)),
    };
    let result = cached_result(Outcome::Data(reply));
    pin(&result, "01a2020d0a0b08d00f120608011005180a");
}

//! Tests the validation of `Data` requests, and their responses.

use quorate_replica::machine::{
    AssignedRows, Command, CreateCollection, DataReply, DataType, Field, Machine, Reply, Schema,
};
use quorate_types::{Index, LogTime};

use super::*;
use crate::convert::read::Read;
use crate::convert::write::{Write, streamed};

#[test]
fn malformed_write_names_the_field() {
    use v1::write_request::Write as Wrapped;
    let saved = |segment| {
        Wrapped::SaveBinlogPaths(v1::SaveBinlogPathsRequest {
            segments: vec![v1::SavedSegment::default(), segment],
            ..Default::default()
        })
    };
    let moved = |checkpoint| {
        Wrapped::UpdateChannelCheckpoint(v1::UpdateChannelCheckpointRequest {
            channels: vec![v1::ChannelCheckpoint {
                checkpoint,
                ..Default::default()
            }],
            ..Default::default()
        })
    };
    let cases: Vec<(Wrapped, &str)> = vec![
        (
            Wrapped::AssignSegment(v1::AssignSegmentRequest {
                wanted: vec![v1::WantedRows::default(); 257],
                ..Default::default()
            }),
            "assign_segment.wanted",
        ),
        (
            Wrapped::Flush(v1::FlushRequest {
                segment_ids: vec![1; 257],
                ..Default::default()
            }),
            "flush.segment_ids",
        ),
        (
            Wrapped::FlushAll(v1::FlushAllRequest {
                request: Some(v1::RequestId::default()),
            }),
            "flush_all.request.client_id",
        ),
        (
            saved(v1::SavedSegment {
                state: 9,
                ..Default::default()
            }),
            "save_binlog_paths.segments[1].state",
        ),
        (
            saved(v1::SavedSegment {
                binlogs: vec![v1::Binlog::default()],
                ..Default::default()
            }),
            "save_binlog_paths.segments[1].binlogs[0].kind",
        ),
        (moved(None), "update_channel_checkpoint.channels[0].checkpoint"),
        (
            moved(Some(v1::Checkpoint {
                message_id: vec![0; 256],
                ..Default::default()
            })),
            "update_channel_checkpoint.channels[0].checkpoint.message_id",
        ),
        (
            Wrapped::CompleteCompaction(v1::CompleteCompactionRequest {
                outputs: vec![v1::CompactionOutput {
                    binlogs: vec![v1::Binlog::default()],
                    ..Default::default()
                }],
                ..Default::default()
            }),
            "complete_compaction.outputs[0].binlogs[0].kind",
        ),
        (
            Wrapped::CompleteCompaction(v1::CompleteCompactionRequest {
                inputs: vec![v1::CompactionInput::default(); 257],
                ..Default::default()
            }),
            "complete_compaction.inputs",
        ),
        (
            Wrapped::DropSegments(v1::DropSegmentsRequest {
                segment_ids: vec![1; 257],
                ..Default::default()
            }),
            "drop_segments.segment_ids",
        ),
    ];
    for (write, field) in cases {
        let malformed = streamed(write).map(drop).expect_err(field);
        assert_eq!(malformed.field, field);
    }
}

#[test]
fn malformed_read_names_the_field() {
    let field = |checked: Result<(), Malformed>| checked.err().map(|malformed| malformed.field);
    let flushed = |collection_id, segment_ids, until_segment_id| {
        let request = v1::GetFlushStateRequest {
            collection_id,
            segment_ids,
            until_segment_id,
        };
        field(request.check())
    };
    let listed = |states| {
        let request = v1::ListSegmentsRequest {
            states,
            ..Default::default()
        };
        field(request.check())
    };
    let described = |count| {
        let request = v1::GetSegmentInfoRequest {
            collection_id: 1,
            segment_ids: vec![1; count],
        };
        field(request.check())
    };
    let page = Some(v1::Page {
        rows: 0,
        token: "f".repeat(9_999),
    });
    let recovery = v1::GetRecoveryInfoRequest {
        page: page.clone(),
        ..Default::default()
    };
    let channels = v1::ListChannelsRequest {
        collection_id: 0,
        page,
    };
    let cases = [
        (flushed(0, vec![], 7), None),
        (flushed(1, vec![7], 0), None),
        (flushed(1, vec![], 0), Some("until_segment_id")),
        (flushed(0, vec![7], 0), Some("collection_id")),
        (flushed(1, vec![7; 257], 0), Some("segment_ids")),
        (listed(vec![1, 4]), None),
        (listed(vec![0]), Some("states")),
        (listed(vec![6]), Some("states")),
        (listed(vec![1; 6]), Some("states")),
        (described(256), None),
        (described(257), Some("segment_ids")),
        (field(recovery.check()), Some("page.token")),
        (field(channels.check()), Some("page.token")),
    ];
    for (got, want) in cases {
        assert_eq!(got.as_deref(), want);
    }
}

#[test]
fn reply_converts_only_to_the_response_of_its_own_write() {
    let assigned = Reply::Data(DataReply::Assigned {
        until: LogTime(9),
        rows: vec![AssignedRows {
            wanted: 1,
            segment: SegmentId(2),
            rows: 3,
        }],
    });
    let response = v1::AssignSegmentRequest::response(assigned.clone()).expect("a matching reply");
    let want = v1::AssignedRows {
        wanted: 1,
        segment_id: 2,
        rows: 3,
    };
    assert_eq!((response.until_ms, response.assigned), (9, vec![want]));
    assert!(v1::FlushRequest::response(assigned).is_none());
    let gone = Reply::Data(DataReply::Saved {
        gone: vec![SegmentId(4)],
    });
    let response = v1::SaveBinlogPathsRequest::response(gone).expect("a matching reply");
    assert_eq!(response.gone_segment_ids, [4]);
}

/// A state machine with one collection that has a growing segment.
fn machine() -> Machine {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("v", DataType::FloatVector);
    vector.dimension = 8;
    let schema = Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    };
    let assign = v1::AssignSegmentRequest {
        request: None,
        wanted: vec![v1::WantedRows {
            collection_id: 2,
            partition_id: 3,
            shard: 0,
            rows: 10,
        }],
    };
    let commands = [
        Command::RaiseFeatureLevel { level: 5 },
        Command::CreateCollection(CreateCollection::new("books", schema)),
        assign.proposal().expect("well-formed").command,
    ];
    let mut machine = Machine::genesis();
    for (index, command) in (0..).zip(commands) {
        let applied = machine.apply(Index(index), &command.encode(1, None));
        applied.expect("an entry").outcome.expect("accepted");
    }
    machine
}

#[test]
fn reads_reflect_the_state() {
    let image = machine().image();
    let listed = v1::ListSegmentsRequest {
        collection_id: 2,
        states: vec![v1::SegmentState::Growing.into()],
        ..Default::default()
    };
    let listed = listed.response(&image).expect("a page");
    assert_eq!(listed.segments.len(), 1);
    let segment = &listed.segments[0];
    assert_eq!(
        (
            segment.partition_id,
            segment.rows_assigned,
            segment.assigned_until_ms
        ),
        (3, 10, 2_001)
    );
    let described = v1::GetSegmentInfoRequest {
        collection_id: 2,
        segment_ids: vec![segment.id],
    };
    assert_eq!(
        described.response(&image).expect("the segment exists").segments,
        listed.segments
    );
    let missing = v1::GetSegmentInfoRequest {
        collection_id: 2,
        segment_ids: vec![segment.id, 99],
    };
    assert!(missing.response(&image).is_err());

    let recovery = v1::GetRecoveryInfoRequest {
        collection_id: 2,
        ..Default::default()
    };
    let recovery = recovery.response(&image).expect("the channel exists");
    assert_eq!((recovery.open.len(), recovery.flushed.len()), (1, 0));
    let channel = recovery.channel.expect("a channel");
    assert_eq!(channel.state, i32::from(v1::ChannelState::ToWatch));
    let channels = v1::ListChannelsRequest::default()
        .response(&image)
        .expect("a page");
    assert_eq!(channels.channels, [channel]);
    let no_shard = v1::GetRecoveryInfoRequest {
        collection_id: 2,
        shard: 1,
        page: None,
    };
    assert!(no_shard.response(&image).is_err());

    let flushed = v1::GetFlushStateRequest {
        until_segment_id: segment.id,
        ..Default::default()
    };
    assert!(!flushed.response(&image).expect("a response").flushed);
    let size = v1::GetCollectionStatisticsRequest {
        collection_id: 2,
        partition_id: 0,
    };
    assert_eq!(size.response(&image).expect("a response").segments, 1);
    for (collection_id, partition_id) in [(0, 0), (2, 99)] {
        let none = v1::GetCollectionStatisticsRequest {
            collection_id,
            partition_id,
        };
        assert!(none.response(&image).is_err(), "{none:?}");
    }
}

#[test]
fn binlog_paths_follow_the_milvus_layout() {
    let cases = [
        (BinlogKind::Insert, 100, "insert_log/2/3/12/100/50"),
        // Field 0 is the row id column.
        (BinlogKind::Insert, 0, "insert_log/2/3/12/0/50"),
        (BinlogKind::Statistics, 100, "stats_log/2/3/12/100/50"),
        (BinlogKind::Delete, 0, "delta_log/2/3/12/50"),
    ];
    for (kind, field, want) in cases {
        let log = Binlog {
            id: 50,
            kind,
            rows: 1,
            files: vec![BinlogFile { field, bytes: 8 }],
        };
        assert_eq!(binlog_to_proto([2, 3, 12], &log).files[0].path, want, "{kind:?}");
    }
}

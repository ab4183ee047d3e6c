//! Invalid requests and their expected errors, for the gRPC service `Data`.
//! A case is `"label" Request { fields } => code, invalid field or reason, part of the message`.

use quorate_api::v1;
use quorate_api::v1::SegmentState;

use super::{BAD_TOKEN, Case, Fixture, TOO_LONG, UNKNOWN, invalid_token, long, many, unregistered_id};

const NO_COLLECTION: &str = "there is no collection with id 999999";
const NO_SEGMENT: &str = "there is no segment 999999 in collection";
const TOO_MANY: &str = "has 10000 entries; at most 256 are allowed";

pub(super) fn cases(fixture: &Fixture) -> Vec<Case> {
    let groups = [
        segments(fixture),
        flushes(fixture),
        binlog_saves(fixture),
        checkpoints(fixture),
        reads(fixture),
    ];
    groups.into_iter().flatten().collect()
}

fn segments(fixture: &Fixture) -> Vec<Case> {
    let books = fixture.books;
    let input = |segment_id| v1::CompactionInput {
        segment_id,
        version: 0,
    };
    cases! {
        "too many allocations" AssignSegmentRequest { wanted: many(v1::WantedRows::default()) }
            => InvalidArgument, "wanted", TOO_MANY;
        "zero rows" AssignSegmentRequest { wanted: vec![v1::WantedRows::default()] }
            => InvalidArgument, "INVALID_PARAMETER", "wanted.rows must be from 1 to 65536";

        "no inputs" CompleteCompactionRequest { collection_id: books }
            => InvalidArgument, "INVALID_PARAMETER", "inputs is empty";
        "too many inputs" CompleteCompactionRequest { collection_id: books, inputs: many(input(1)) }
            => InvalidArgument, "inputs", TOO_MANY;
        "repeated input" CompleteCompactionRequest { collection_id: books, inputs: vec![input(1), input(1)] }
            => InvalidArgument, "INVALID_PARAMETER", "are named twice";
        "an unknown collection" CompleteCompactionRequest { collection_id: UNKNOWN, inputs: vec![input(1)] }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown input" CompleteCompactionRequest { collection_id: books, inputs: vec![input(UNKNOWN)] }
            => NotFound, "SEGMENT_NOT_FOUND", NO_SEGMENT;
        "a growing segment as input" CompleteCompactionRequest {
            collection_id: books, inputs: vec![input(fixture.growing_segment)],
        } => Aborted, "SEGMENT_CHANGED", "has changed since the compaction read it";

        "an unknown collection" DropSegmentsRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown segment" DropSegmentsRequest { collection_id: books, segment_ids: vec![UNKNOWN] }
            => NotFound, "SEGMENT_NOT_FOUND", NO_SEGMENT;
        "too many segments" DropSegmentsRequest { collection_id: books, segment_ids: many(1) }
            => InvalidArgument, "segment_ids", TOO_MANY;
    }
}

fn flushes(fixture: &Fixture) -> Vec<Case> {
    let books = fixture.books;
    cases! {
        "an unknown collection" FlushRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown segment" FlushRequest { collection_id: books, segment_ids: vec![UNKNOWN] }
            => NotFound, "SEGMENT_NOT_FOUND", NO_SEGMENT;
        "too many segments" FlushRequest { collection_id: books, segment_ids: many(1) }
            => InvalidArgument, "segment_ids", TOO_MANY;

        "an incomplete request id" FlushAllRequest { request: Some(v1::RequestId::default()) }
            => InvalidArgument, "request.client_id", "has 0 bytes; it must have 16";
        "a client that never registered" FlushAllRequest { request: unregistered_id() }
            => Aborted, "CLIENT_UNKNOWN", "is not registered, or was evicted";

        "no segment to check" GetFlushStateRequest { collection_id: books }
            => InvalidArgument, "until_segment_id", "is 0; give the value that the flush returned";
        "segments without a collection" GetFlushStateRequest { segment_ids: vec![1] }
            => InvalidArgument, "collection_id", "is 0; give the id of the collection that the segments belong to";
        "an unknown collection" GetFlushStateRequest { collection_id: UNKNOWN, until_segment_id: 1 }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown segment" GetFlushStateRequest { collection_id: books, segment_ids: vec![UNKNOWN] }
            => NotFound, "SEGMENT_NOT_FOUND", NO_SEGMENT;
        "too many segments" GetFlushStateRequest { collection_id: books, segment_ids: many(1) }
            => InvalidArgument, "segment_ids", TOO_MANY;
    }
}

fn binlog_saves(fixture: &Fixture) -> Vec<Case> {
    let (books, data_node, query_node) = (fixture.books, &fixture.data_node, &fixture.query_node);
    let with_state = |state: SegmentState| {
        vec![v1::SavedSegment {
            segment_id: fixture.growing_segment,
            state: state.into(),
            ..Default::default()
        }]
    };
    // The report does not advance the segment's checkpoint, so its binlogs count as already saved.
    let with_binlogs = |binlogs: usize| {
        let binlog = v1::Binlog {
            id: 1,
            kind: v1::BinlogKind::Insert.into(),
            rows: 10,
            files: vec![],
        };
        vec![v1::SavedSegment {
            segment_id: fixture.growing_segment,
            binlogs: vec![binlog; binlogs],
            ..Default::default()
        }]
    };
    cases! {
        "too many segments" SaveBinlogPathsRequest { segments: many(v1::SavedSegment::default()) }
            => InvalidArgument, "segments", TOO_MANY;
        "too many binlogs" SaveBinlogPathsRequest { segments: with_binlogs(10_000) }
            => InvalidArgument, "INVALID_PARAMETER", "segments.binlogs has more than 256 entries";
        "an unknown session" SaveBinlogPathsRequest { session_id: UNKNOWN, epoch: 1, collection_id: books }
            => Aborted, "SESSION_FENCED", "session 999999 with epoch 1 has ended";
        "a wrong session epoch" SaveBinlogPathsRequest {
            session_id: data_node.session_id, epoch: data_node.epoch + 1, collection_id: books,
        } => Aborted, "SESSION_FENCED", "has ended";
        "another worker's channel" SaveBinlogPathsRequest {
            session_id: query_node.session_id, epoch: query_node.epoch, collection_id: books,
        } => Aborted, "CHANNEL_NOT_HELD", "is not assigned the channel of shard 0";
        "an unknown collection" SaveBinlogPathsRequest {
            session_id: data_node.session_id, epoch: data_node.epoch, collection_id: UNKNOWN,
        } => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "a segment that is not sealed yet" SaveBinlogPathsRequest {
            session_id: data_node.session_id, epoch: data_node.epoch, collection_id: books,
            segments: with_state(SegmentState::Flushed),
        } => FailedPrecondition, "SEGMENT_STATE", "is growing, so it cannot become flushed";
        "a state that a data node may not set" SaveBinlogPathsRequest {
            session_id: data_node.session_id, epoch: data_node.epoch, collection_id: books,
            segments: with_state(SegmentState::Dropped),
        } => FailedPrecondition, "SEGMENT_STATE", "is growing, so it cannot become dropped";
        "rows that are already saved" SaveBinlogPathsRequest {
            session_id: data_node.session_id, epoch: data_node.epoch, collection_id: books,
            segments: with_binlogs(1),
        } => FailedPrecondition, "SEGMENT_BEHIND", "already has all rows up to timestamp 0";
    }
}

fn checkpoints(fixture: &Fixture) -> Vec<Case> {
    let data_node = &fixture.data_node;
    let long_id = v1::Checkpoint {
        message_id: long().into_bytes(),
        ..Default::default()
    };
    let long_id = v1::ChannelCheckpoint {
        checkpoint: Some(long_id),
        ..Default::default()
    };
    cases! {
        "many channels" UpdateChannelCheckpointRequest { channels: many(v1::ChannelCheckpoint::default()) }
            => InvalidArgument, "channels", TOO_MANY;
        "no checkpoint" UpdateChannelCheckpointRequest { channels: vec![v1::ChannelCheckpoint::default()] }
            => InvalidArgument, "channels[0].checkpoint", "is missing";
        "a long message id" UpdateChannelCheckpointRequest { channels: vec![long_id] }
            => InvalidArgument, "channels[0].checkpoint.message_id", TOO_LONG;
        "an unknown session" UpdateChannelCheckpointRequest { session_id: UNKNOWN, epoch: 1 }
            => Aborted, "SESSION_FENCED", "session 999999 with epoch 1 has ended";
        "a wrong session epoch" UpdateChannelCheckpointRequest {
            session_id: data_node.session_id, epoch: data_node.epoch + 1,
        } => Aborted, "SESSION_FENCED", "has ended";
    }
}

fn reads(fixture: &Fixture) -> Vec<Case> {
    let books = fixture.books;
    cases! {
        "an unknown segment" GetSegmentInfoRequest { collection_id: books, segment_ids: vec![UNKNOWN] }
            => NotFound, "SEGMENT_NOT_FOUND", NO_SEGMENT;
        "too many segments" GetSegmentInfoRequest { collection_id: books, segment_ids: many(1) }
            => InvalidArgument, "segment_ids", TOO_MANY;

        "an unknown collection" ListSegmentsRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unspecified state" ListSegmentsRequest { collection_id: books, states: vec![0] }
            => InvalidArgument, "states", "contains an unspecified state";
        "an unknown state" ListSegmentsRequest { collection_id: books, states: vec![99] }
            => InvalidArgument, "states", "has the unknown value 99; the client may be from a newer release";
        "too many states" ListSegmentsRequest { collection_id: books, states: many(1) }
            => InvalidArgument, "states", "has 10000 entries; at most 5 are allowed";
        "an invalid page token" ListDroppedSegmentsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
        "an invalid page token" ListDroppedIndexesRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
        "an invalid page token" ListSegmentsRequest { collection_id: books, page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "an unknown collection" GetCollectionStatisticsRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown partition" GetCollectionStatisticsRequest { collection_id: books, partition_id: UNKNOWN }
            => NotFound, "PARTITION_NOT_FOUND", "there is no partition \"999999\" in collection \"books\"";

        "an unknown collection" ListChannelsRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an invalid page token" ListChannelsRequest { page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;

        "an unknown collection" GetRecoveryInfoRequest { collection_id: UNKNOWN }
            => NotFound, "COLLECTION_NOT_FOUND", NO_COLLECTION;
        "an unknown shard" GetRecoveryInfoRequest { collection_id: books, shard: 99 }
            => NotFound, "CHANNEL_NOT_FOUND", "has no shard 99";
        "an invalid page token" GetRecoveryInfoRequest { collection_id: books, page: invalid_token() }
            => InvalidArgument, "INVALID_PARAMETER", BAD_TOKEN;
    }
}

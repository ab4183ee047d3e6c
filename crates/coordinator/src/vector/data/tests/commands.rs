//! Tests single segment commands. A case has a name, setup commands, the command and the expected outcome.
//! `setup()` creates collection 2 with two shards and segments of 8,192 rows, and a data node (session 4)
//! that is assigned shard 0. `A` and `B` are the segment ids 5 and 6. `report` takes a segment, a checkpoint,
//! binlogs and a new state; `missing` lists the reported segments that the shard does not have.

use super::*;
use crate::fixture::check_cases_with_assignments as check_cases;
use crate::fixture::{drop_collection, format_outcome};

#[test]
fn space_is_reserved_for_rows() {
    let row_in = |collection, partition, shard| RowRequest {
        collection: CollectionId(collection),
        partition: PartitionId(partition),
        shard,
        rows: 1,
    };
    let many = |count| vec![row_request(0, 1); count];
    check_cases(vec![
        (
            "each shard's first reservation creates a segment",
            setup(),
            reserve([row_request(0, 10), row_request(1, 5), row_request(0, 1)]),
            "Data(Assigned { expires_at: LogTime(2004), rows: [\
             AssignedRows { request_index: 0, segment: SegmentId(5), rows: 10 }, \
             AssignedRows { request_index: 1, segment: SegmentId(6), rows: 5 }, \
             AssignedRows { request_index: 2, segment: SegmentId(5), rows: 1 }] })",
        ),
        (
            "rows that do not fit go into a new segment",
            setup_then([reserve([row_request(0, 8_000)])]),
            reserve([row_request(0, 200)]),
            "Data(Assigned { expires_at: LogTime(2005), rows: [\
             AssignedRows { request_index: 0, segment: SegmentId(5), rows: 192 }, \
             AssignedRows { request_index: 0, segment: SegmentId(6), rows: 8 }] })",
        ),
        (
            "unknown collections, partitions and shards get nothing",
            setup(),
            reserve([
                row_in(9, 3, 0),
                row_in(2, 9, 0),
                row_in(2, 3, 2),
                row_request(0, 1),
            ]),
            "Data(Assigned { expires_at: LogTime(2004), rows: [\
             AssignedRows { request_index: 3, segment: SegmentId(5), rows: 1 }] })",
        ),
        (
            "no rows",
            setup(),
            reserve([row_request(0, 0)]),
            "the parameter wanted.rows must be from 1 to 65536",
        ),
        (
            "too many rows",
            setup(),
            reserve([row_request(0, 65_537)]),
            "the parameter wanted.rows must be from 1 to 65536",
        ),
        (
            "too many requests",
            setup(),
            reserve(many(257)),
            "the parameter wanted has more than 256 entries",
        ),
    ]);
}

#[test]
fn flush_seals_segments() {
    check_cases(vec![
        (
            "all segments of a collection",
            setup_then([reserve([row_request(0, 1), row_request(1, 1)])]),
            flush(&[]),
            "Data(Flushing { max_segment_id: SegmentId(6) })",
        ),
        (
            "an already sealed segment",
            setup_then([reserve([row_request(0, 1)]), flush(&[A])]),
            flush(&[A]),
            "Data(Flushing { max_segment_id: SegmentId(5) })",
        ),
        (
            "a missing segment",
            setup(),
            flush(&[A]),
            "there is no segment 5 in collection 2; it may have been dropped and purged",
        ),
        (
            "a dropped collection",
            setup_then([drop_collection("books")]),
            flush(&[]),
            "there is no collection with id 2",
        ),
        (
            "too many segments",
            setup(),
            flush(&[A; 257]),
            "the parameter segments has more than 256 entries",
        ),
        (
            "all collections",
            setup(),
            Command::Data(DataCommand::FlushAll),
            "Data(Flushing { max_segment_id: SegmentId(4) })",
        ),
    ]);
}

#[test]
fn only_the_channel_holder_can_report_on_its_segments() {
    let rows = || report(A, 9, &[binlog(50, 10)], None);
    let growing = || setup_then([reserve([row_request(0, 10), row_request(1, 10)])]);
    let concat = |mut commands: Vec<Command>, more: Vec<Command>| {
        commands.extend(more);
        commands
    };
    let mut without_id = rows();
    without_id.binlogs[0].id = 0;
    let mut too_wide = rows();
    too_wide.binlogs[0].files = vec![too_wide.binlogs[0].files[0]; 73];
    check_cases(vec![
        (
            "the channel's holder",
            growing(),
            save(rows()),
            "Data(Saved { missing: [] })",
        ),
        (
            "a channel that the worker does not hold",
            growing(),
            save_as(SESSION, EPOCH, 1, report(B, 9, &[binlog(50, 10)], None)),
            "the worker is not assigned the channel of shard 1 of collection 2; stop consuming it",
        ),
        (
            "a segment of another shard",
            growing(),
            save(report(B, 9, &[binlog(50, 10)], None)),
            "Data(Saved { missing: [SegmentId(6)] })",
        ),
        (
            "the wrong session epoch",
            growing(),
            save_as(SESSION, Epoch(2), 0, rows()),
            "session 4 with epoch 2 has ended: it expired, was closed, or was replaced; open a new one",
        ),
        (
            "a restarted worker's old session",
            concat(growing(), vec![data_node("d")]),
            save(rows()),
            "session 4 with epoch 1 has ended: it expired, was closed, or was replaced; open a new one",
        ),
        (
            "a restarted worker's new session",
            concat(growing(), vec![data_node("d")]),
            save_as(LeaseId(7), Epoch(2), 0, rows()),
            "Data(Saved { missing: [] })",
        ),
        (
            "a dropped segment",
            concat(growing(), vec![drop_segments(&[A])]),
            save(rows()),
            "Data(Saved { missing: [SegmentId(5)] })",
        ),
        (
            "a segment of a dropped collection",
            concat(growing(), vec![drop_collection("books")]),
            save(rows()),
            "there is no collection with id 2",
        ),
        (
            "a growing segment cannot be flushed",
            growing(),
            save(report(A, 9, &[], Some(SegmentState::Flushed))),
            "segment 5 is growing, so it cannot become flushed",
        ),
        (
            "a worker cannot drop a segment",
            growing(),
            save(report(A, 9, &[], Some(SegmentState::Dropped))),
            "segment 5 is growing, so it cannot become dropped",
        ),
        (
            "a flush before the reservations expire",
            concat(growing(), vec![flush(&[])]),
            save(report(A, 9, &[], Some(SegmentState::Flushed))),
            "segment 5 has row allocations that are valid until 2004 (Unix time in milliseconds); flush it after that",
        ),
        (
            "rows from before the checkpoint, in a binlog with a new id",
            concat(growing(), vec![save(rows())]),
            save(report(A, 9, &[binlog(51, 10)], None)),
            "segment 5 already has all rows up to timestamp 9; continue after that timestamp, and never add rows to a flushed segment",
        ),
        (
            "a binlog without an id",
            growing(),
            save(without_id),
            "the parameter segments.binlogs.id is empty",
        ),
        (
            "a binlog of too many fields",
            growing(),
            save(too_wide),
            "the parameter segments.binlogs.files has more than 72 entries",
        ),
        (
            "too many binlogs",
            growing(),
            save(report(A, 9, &vec![binlog(50, 1); 257], None)),
            "the parameter segments.binlogs has more than 256 entries",
        ),
        (
            "the same binlog twice",
            growing(),
            save(report(A, 9, &[binlog(50, 1), binlog(50, 1)], None)),
            "the parameter segments.binlogs are named twice",
        ),
    ]);
}

#[test]
fn compaction_replaces_inputs_with_outputs() {
    // `compact` takes its inputs as (segment, version), and its outputs as (segment, rows).
    let (x, y) = (SegmentId(7), SegmentId(8));
    let cases: Vec<(&str, Command, &str)> = vec![
        (
            "two inputs, one output",
            compact(&[(x, 1), (y, 1)], &[(A, 20)]),
            "Data(Compacted)",
        ),
        (
            "all rows were deleted",
            compact(&[(x, 1)], &[]),
            "Data(Compacted)",
        ),
        (
            "an input has changed",
            compact(&[(x, 1), (y, 0)], &[(A, 20)]),
            "segment 8 has changed since the compaction read it, or no longer exists; plan the compaction again",
        ),
        (
            "a missing input",
            compact(&[(B, 0)], &[(A, 20)]),
            "there is no segment 6 in collection 2; it may have been dropped and purged",
        ),
        (
            "more rows than the inputs",
            compact(&[(x, 1)], &[(A, 11)]),
            "the parameter outputs have more rows than the inputs",
        ),
        (
            "an unallocated output id",
            compact(&[(x, 1)], &[(SegmentId(99), 10)]),
            "the parameter outputs.id was never allocated; allocate ids first",
        ),
        (
            "an output id that is already in use",
            compact(&[(x, 1)], &[(y, 10)]),
            "segment 8 already exists; allocate a new id",
        ),
        (
            "a duplicate input",
            compact(&[(x, 1), (x, 1)], &[(A, 10)]),
            "the parameter outputs are named twice",
        ),
        ("no inputs", compact(&[], &[]), "the parameter inputs is empty"),
        (
            "too many inputs",
            compact(&[(x, 1); 257], &[]),
            "the parameter inputs has more than 256 entries",
        ),
    ];
    for (name, command, want) in cases {
        let mut state = flushed_state();
        assert_eq!(format_outcome(state.apply(&command)), want, "{name}");
    }

    let mut state = flushed_state();
    let command = compact(&[(x, 1), (y, 1)], &[(A, 12), (B, 8)]);
    for _ in 0..2 {
        assert_eq!(
            format_outcome(state.apply(&command)),
            "Data(Compacted)",
            "a retry gets the same reply"
        );
    }
    assert_eq!(
        segments(&state),
        ["5 flushed 12", "6 flushed 8", "7 dropped 10", "8 dropped 10"]
    );
    let other = compact(&[(x, 1), (y, 1)], &[]);
    assert!(state.apply(&other).is_err(), "the inputs are already compacted");
    let size = state.image().data_size(BOOKS, None).expect("a size");
    assert_eq!((size.segments, size.rows), (2, 20));
}

//! Tests sequences of commands on segments and channels. The parent module's setup creates the collection
//! `BOOKS` with two shards, and a data node that is assigned shard 0. `A` and `B` are the first segments
//! (ids 5 and 6), and `segments()` lists each segment as "id state rows".

use bytes::Bytes;
use quorate_state::Value;
use quorate_types::LogTime;
use quorate_types::limits::{DROPPED_SEGMENT_TTL_MS, SEGMENT_AGE_MS_MAX};

use super::*;
use crate::command::{DropCollection, DropPartition};
use crate::fixture::{create_partition, drop_collection, format_outcome};
use crate::reply::CoordinatorReply as Reply;
use crate::vector::data::command::{CheckpointUpdate, DataReply};
use crate::vector::data::segment::Segment;

#[test]
fn rows_are_counted_once_however_often_they_are_reported() {
    let mut state = state_after([reserve([row_request(0, 30)])]);
    let first = save(report(A, 9, &[binlog(50, 10)], None));
    let second = save(report(A, 12, &[binlog(51, 5)], None));
    for command in [&first, &first, &second, &first, &second] {
        state.apply(command).expect("accepted");
    }
    assert_eq!(segments(&state), ["5 growing 15"]);
    state.apply(&flush(&[])).expect("sealed");
    let last = save(report(A, 20, &[binlog(52, 1)], Some(SegmentState::Flushed)));
    for log_time in [AFTER_EXPIRY_MS, AFTER_EXPIRY_MS + 1] {
        state
            .apply_at(log_time, &last)
            .expect("a repeated flush is accepted");
    }
    state.apply(&first).expect("an old report");
    assert_eq!(segments(&state), ["5 flushed 16"]);
    let size = state.image().data_size(BOOKS, Some(PARTITION)).expect("a size");
    assert_eq!((size.segments, size.rows, size.bytes), (1, 16, 320));

    // A flushed segment still accepts deletes. They increment its version, so that a compaction detects them.
    let mut deletes = binlog(53, 3);
    deletes.kind = BinlogKind::Delete;
    state
        .apply(&save(report(A, 30, &[deletes], None)))
        .expect("accepted");
    let segment = state.image().segment(BOOKS, A).expect("a segment");
    assert_eq!(
        (segment.version, segment.deleted_rows(), segment.rows),
        (4, 3, 16)
    );
    let more = save(report(A, 40, &[binlog(54, 1)], None));
    assert!(state.apply(&more).is_err(), "a flushed segment takes no rows");
}

#[test]
fn sealing_increments_the_generation_of_the_channel_assignment() {
    let mut state = state_after([reserve([row_request(0, 8_191), row_request(1, 1)])]);
    let generation = |state: &TestState| {
        let assigned = state.image().assignments(WorkerId(SESSION.0)).next();
        assigned.expect("the channel").generation
    };
    assert_eq!(generation(&state), 0);
    state
        .apply(&reserve([row_request(0, 1)]))
        .expect("the row fills and seals the segment");
    assert_eq!(generation(&state), 1);
    assert_eq!(segments(&state), ["5 sealed 0", "6 growing 0"]);
    state.apply(&flush(&[])).expect("seals another channel's segment");
    assert_eq!(generation(&state), 1);
}

#[test]
fn empty_segment_is_dropped_when_it_is_flushed() {
    let mut state = state_after([reserve([row_request(0, 30)]), flush(&[])]);
    let done = save(report(A, 9, &[], Some(SegmentState::Flushed)));
    state.apply_at(AFTER_EXPIRY_MS, &done).expect("flushed");
    assert_eq!(segments(&state), ["5 dropped 0"]);
}

#[test]
fn old_segments_are_sealed_and_young_ones_skipped() {
    let mut state = state_after([reserve([row_request(0, 1), row_request(1, 1)])]);
    let seal = Command::Data(DataCommand::SealSegments {
        segments: vec![(BOOKS, A), (BOOKS, B), (BOOKS, SegmentId(99))],
    });
    assert_eq!(format_outcome(state.apply(&seal)), "Data(Sealed { count: 0 })");
    let due = LogTime(SEGMENT_AGE_MS_MAX + 10);
    let image = state.image();
    assert_eq!(image.segments_to_seal(LogTime(10)).count(), 0);
    let found: Vec<_> = image.segments_to_seal(due).collect();
    assert_eq!(found, [(BOOKS, A), (BOOKS, B)]);
    let sealed = state.apply_at(due.0, &seal);
    assert_eq!(format_outcome(sealed), "Data(Sealed { count: 2 })");
}

#[test]
fn checkpoints_only_move_forward() {
    let checkpoint_at = |shard, timestamp, message_id: &'static str| CheckpointUpdate {
        collection: BOOKS,
        shard,
        timestamp,
        message_id: Bytes::from(message_id),
    };
    let update = |channels: Vec<CheckpointUpdate>| {
        Command::Data(DataCommand::UpdateChannelCheckpoint {
            session: SESSION,
            epoch: EPOCH,
            channels,
        })
    };
    let mut state = state_after([]);
    let mut outcomes = Vec::new();
    for channels in [
        vec![checkpoint_at(0, 5, "a"), checkpoint_at(1, 5, "a")],
        vec![checkpoint_at(0, 4, "b")],
        vec![checkpoint_at(0, 5, "c")],
        vec![checkpoint_at(0, 8, "d"), checkpoint_at(0, 7, "e")],
    ] {
        outcomes.push(format_outcome(state.apply(&update(channels))));
    }
    // The worker is not assigned shard 1. A timestamp that is not newer is accepted, but changes nothing.
    let accepted = "Data(CheckpointsUpdated { not_assigned: [] })";
    let second_rejected = "Data(CheckpointsUpdated { not_assigned: [1] })";
    assert_eq!(outcomes, [second_rejected, accepted, accepted, accepted]);
    let image = state.image();
    let channel = image.channel(BOOKS, 0).expect("a channel");
    let checkpoint = channel.checkpoint.expect("a checkpoint");
    assert_eq!((checkpoint.timestamp, &checkpoint.message_id[..]), (8, &b"d"[..]));
    assert_eq!(image.channel(BOOKS, 1).expect("a channel").checkpoint, None);

    let long = CheckpointUpdate {
        message_id: Bytes::from(vec![0; 256]),
        ..checkpoint_at(0, 9, "")
    };
    let rejection = format_outcome(state.apply(&update(vec![long])));
    assert_eq!(
        rejection,
        "the parameter channels.message_id is longer than 255 bytes"
    );
    let rejection = format_outcome(state.apply(&update(vec![checkpoint_at(0, 9, ""); 257])));
    assert_eq!(rejection, "the parameter channels has more than 256 entries");
    state.apply(&drop_collection("books")).expect("dropped");
}

#[test]
fn dropped_segments_are_purged_after_their_retention_time() {
    let mut state = flushed_state();
    let dropped = drop_segments(&[SegmentId(7)]);
    assert_eq!(
        format_outcome(state.apply(&dropped)),
        "Data(Dropped { count: 1 })"
    );
    assert_eq!(
        format_outcome(state.apply(&dropped)),
        "Data(Dropped { count: 0 })"
    );
    assert!(
        state.apply(&drop_segments(&[A])).is_err(),
        "the segment does not exist"
    );
    let purge = Command::Data(DataCommand::PurgeSegments);
    let now = state.image().log_time().0;
    for (at, want) in [
        (now + DROPPED_SEGMENT_TTL_MS - 1, 0),
        (now + DROPPED_SEGMENT_TTL_MS, 1),
    ] {
        let has_any = state.image().has_segments_to_purge(LogTime(at));
        assert_eq!(has_any, want == 1);
        let outcome = state.apply_at(at, &purge);
        assert_eq!(
            format_outcome(outcome),
            format!("Data(Purged {{ count: {want} }})")
        );
    }
    assert_eq!(segments(&state), ["8 flushed 10"]);
}

#[test]
fn segments_of_a_dropped_partition_or_collection_are_dropped_by_a_background_job() {
    let mut state = flushed_state();
    state.apply(&create_partition("books", "p")).expect("created");
    let partition = PartitionId(9);
    let rows = RowRequest {
        partition,
        ..row_request(0, 5)
    };
    state.apply(&reserve([rows])).expect("a reservation");
    let dropped = Command::DropPartition(DropPartition {
        collection: "books".into(),
        name: "p".into(),
        ..DropPartition::default()
    });
    state.apply(&dropped).expect("dropped");
    let no_reservation = "Data(Assigned { expires_at: LogTime(42000), rows: [] })";
    assert_eq!(format_outcome(state.apply(&reserve([rows]))), no_reservation);
    run_jobs(&mut state);
    assert_eq!(segments(&state), ["7 flushed 10", "8 flushed 10", "10 dropped 0"]);

    state.apply(&reserve([row_request(0, 5)])).expect("a reservation");
    state.apply(&drop_collection("books")).expect("dropped");
    run_jobs(&mut state);
    let image = state.image();
    for id in [7, 8, 10, 11] {
        let segment = image.segment(BOOKS, SegmentId(id)).expect("a segment");
        assert_eq!(segment.state, SegmentState::Dropped, "{id}");
    }
    let page = image.list_segments(BOOKS, &SegmentFilter::default(), &PageRequest::default());
    assert_eq!(page.expect("a dropped collection can be listed").items.len(), 4);
    // A new collection with the same name starts empty, so dropping it starts no background job.
    state.apply(&create_with("books", |_| ())).expect("created");
    let again = Command::DropCollection(DropCollection {
        name: "books".into(),
        ..DropCollection::default()
    });
    state.apply(&again).expect("dropped");
    assert_eq!(state.image().jobs().count(), 0);
}

#[test]
fn large_flush_seals_its_segments_by_a_background_job() {
    let mut state = state_after([]);
    let mut wanted = Vec::new();
    for number in 0..130 {
        let created = format_outcome(state.apply(&create_partition("books", &format!("p{number}"))));
        let id = created.trim_matches(|letter: char| !letter.is_ascii_digit());
        let partition = PartitionId(id.parse().expect("an id"));
        wanted.extend([0, 1].map(|shard| RowRequest {
            partition,
            ..row_request(shard, 1)
        }));
    }
    for wanted in wanted.chunks(100) {
        state.apply(&reserve(wanted.to_vec())).expect("a reservation");
    }
    let growing = |state: &TestState| {
        let filter = SegmentFilter {
            states: vec![SegmentState::Growing],
            ..SegmentFilter::default()
        };
        let page = PageRequest {
            rows: 1_000,
            token: String::new(),
        };
        let page = state.image().list_segments(BOOKS, &filter, &page);
        page.expect("a page").items.len()
    };
    for command in [flush(&[]), Command::Data(DataCommand::FlushAll)] {
        assert_eq!(growing(&state), 260);
        let Ok(Reply::Data(DataReply::Flushing { max_segment_id })) = state.apply(&command) else {
            panic!("the flush was not accepted");
        };
        run_jobs(&mut state);
        assert_eq!(growing(&state), 0);
        let image = state.image();
        assert_eq!(image.is_flushed(Some(BOOKS), &[], max_segment_id), Ok(false));
        assert_eq!(image.is_flushed(None, &[], max_segment_id), Ok(false));
        assert_eq!(image.is_flushed(None, &[], SegmentId(10)), Ok(true));
        for wanted in wanted.chunks(100) {
            state.apply(&reserve(wanted.to_vec())).expect("a reservation");
        }
    }
}

#[test]
fn channels_and_segments_can_be_listed_and_filtered() {
    let mut state = state_after([reserve([row_request(0, 1), row_request(1, 1)])]);
    state.apply(&create_with("more", |_| ())).expect("created");
    let image = state.image();
    let mut request = PageRequest {
        rows: 1,
        token: String::new(),
    };
    let mut listed = Vec::new();
    loop {
        let page = image.list_channels(None, &request).expect("a page");
        for channel in page.items {
            let worker = channel.worker.map(|worker| worker.name).unwrap_or_default();
            listed.push(format!(
                "{} {} {:?} {worker}",
                channel.collection, channel.shard, channel.state
            ));
        }
        if page.next_token.is_empty() {
            break;
        }
        request.token = page.next_token;
    }
    assert_eq!(listed, ["2 0 ToWatch d", "2 1 ToWatch ", "7 0 ToWatch "]);
    let books_channels = image
        .list_channels(Some(BOOKS), &PageRequest::default())
        .expect("a page");
    assert_eq!(books_channels.items.len(), 2);
    assert!(
        image
            .list_channels(Some(PARTITION.0.into()), &PageRequest::default())
            .is_err()
    );

    let open: Vec<_> = image
        .unflushed_segments(BOOKS, 1)
        .map(|segment| segment.id)
        .collect();
    assert_eq!(open, [B]);
    let rejection = image.channel(BOOKS, 2).expect_err("no such shard");
    assert_eq!(rejection.to_string(), "collection 2 has no shard 2");
    let list = |filter: SegmentFilter| {
        let page = image.list_segments(BOOKS, &filter, &PageRequest::default());
        page.expect("a page").items.len()
    };
    let all = SegmentFilter::default();
    assert_eq!(list(all.clone()), 2);
    assert_eq!(
        list(SegmentFilter {
            shard: Some(1),
            ..all.clone()
        }),
        1
    );
    assert_eq!(
        list(SegmentFilter {
            partition: Some(PartitionId(9)),
            ..all.clone()
        }),
        0
    );
    assert_eq!(
        list(SegmentFilter {
            states: vec![SegmentState::Flushed],
            ..all
        }),
        0
    );
    assert_eq!(image.is_flushed(Some(BOOKS), &[A], SegmentId(0)), Ok(false));
    assert!(
        image
            .is_flushed(Some(BOOKS), &[SegmentId(99)], SegmentId(0))
            .is_err()
    );
}

/// The metadata of a million segments must fit in memory.
#[test]
fn metadata_of_a_flushed_segment_encodes_to_under_180_bytes() {
    let mut segment = Segment::new(
        BOOKS,
        PARTITION,
        0,
        SegmentId(1 << 30),
        LogTime(1_800_000_000_000),
    );
    segment.set_state(SegmentState::Flushed, LogTime(1_800_000_000_000));
    segment.checkpoint = 450_409_894_576_128_004;
    let files = (100..108).map(|field| BinlogFile {
        field,
        bytes: 60_000_000,
    });
    let files: Vec<_> = files.collect();
    let binlog = |id, kind| Binlog {
        id,
        kind,
        rows: 1_000_000,
        files: files.clone(),
    };
    segment.add_binlogs(&[
        binlog(1 << 31, BinlogKind::Insert),
        binlog(1 << 32, BinlogKind::Statistics),
    ]);
    let bytes = segment.encode().len();
    assert!(bytes < 180, "{bytes} bytes");
}

//! Helpers for the tests of segments and channels.

mod commands;
mod scenarios;

use quorate_state::{PageRequest, feature};
use quorate_types::Epoch;

use super::binlog::{Binlog, BinlogFile, BinlogKind};
use super::command::{
    CompactedSegment, CompleteCompaction, DataCommand, RowRequest, SaveBinlogPaths, SegmentReport,
};
use super::read::SegmentFilter;
use crate::command::{AllocId, CoordinatorCommand as Command, OpenSession};
use crate::fixture::{TestState, create_with, worker};
use crate::object_id::{CollectionId, LeaseId, PartitionId, SegmentId, WorkerId};
use crate::segment_state::SegmentState;
use crate::session::WorkerKind;
use crate::work::command::{WorkCommand, WorkMove};
use crate::work::item::WorkItemId;
use crate::work::job::Job;

/// The collection, its partition and the worker's session that [`setup`] creates.
const BOOKS: CollectionId = CollectionId(2);
const PARTITION: PartitionId = PartitionId(3);
const SESSION: LeaseId = LeaseId(4);
const EPOCH: Epoch = Epoch(1);
/// The ids of the first two segments.
const A: SegmentId = SegmentId(5);
const B: SegmentId = SegmentId(6);
/// A log time at which the reservations of the first entries have expired.
const AFTER_EXPIRY_MS: u64 = 5_000;

fn data_node(name: &str) -> Command {
    let mut worker = worker(name);
    worker.kind = WorkerKind::DataNode;
    Command::OpenSession(OpenSession {
        worker,
        ttl_ms: 10_000,
    })
}

fn assign_channel(shard: u32, to: u64) -> Command {
    let collection = BOOKS;
    let work = WorkItemId::DataChannel { collection, shard };
    let (from, to) = (None, WorkerId(to));
    let moves = vec![WorkMove { work, from, to }];
    Command::Work(WorkCommand::Assign { moves })
}

/// Creates a collection whose segments hold 8,192 rows, and a data node that is assigned the first of its two
/// channels.
fn setup() -> Vec<Command> {
    let books = create_with("books", |create| {
        create.shards = 2;
        create.schema.fields[1].dimension = 32_768;
    });
    vec![books, data_node("d"), assign_channel(0, SESSION.0)]
}

fn setup_then(commands: impl IntoIterator<Item = Command>) -> Vec<Command> {
    setup().into_iter().chain(commands).collect()
}

fn row_request(shard: u32, rows: u64) -> RowRequest {
    RowRequest {
        collection: BOOKS,
        partition: PARTITION,
        shard,
        rows,
    }
}

fn reserve(wanted: impl IntoIterator<Item = RowRequest>) -> Command {
    Command::Data(DataCommand::AssignSegment {
        wanted: wanted.into_iter().collect(),
    })
}

fn flush(segments: &[SegmentId]) -> Command {
    Command::Data(DataCommand::Flush {
        collection: BOOKS,
        segments: segments.to_vec(),
    })
}

fn binlog(id: u64, rows: u64) -> Binlog {
    let file = |field| BinlogFile {
        field,
        bytes: 10 * rows,
    };
    Binlog {
        id,
        kind: BinlogKind::Insert,
        rows,
        files: vec![file(100), file(101)],
    }
}

fn report(
    segment: SegmentId,
    checkpoint: u64,
    binlogs: &[Binlog],
    state: Option<SegmentState>,
) -> SegmentReport {
    SegmentReport {
        segment,
        checkpoint,
        state,
        binlogs: binlogs.to_vec(),
    }
}

fn save_as(session: LeaseId, epoch: Epoch, shard: u32, segment: SegmentReport) -> Command {
    Command::Data(DataCommand::SaveBinlogPaths(SaveBinlogPaths {
        session,
        epoch,
        collection: BOOKS,
        shard,
        segments: vec![segment],
    }))
}

fn save(segment: SegmentReport) -> Command {
    save_as(SESSION, EPOCH, 0, segment)
}

fn compact(inputs: &[(SegmentId, u32)], outputs: &[(SegmentId, u64)]) -> Command {
    let output = |&(id, rows): &(SegmentId, u64)| CompactedSegment {
        id,
        binlogs: vec![binlog(90 + id.0, rows)],
    };
    Command::Data(DataCommand::CompleteCompaction(CompleteCompaction {
        collection: BOOKS,
        inputs: inputs.to_vec(),
        outputs: outputs.iter().map(output).collect(),
    }))
}

fn drop_segments(segments: &[SegmentId]) -> Command {
    Command::Data(DataCommand::DropSegments {
        collection: BOOKS,
        segments: segments.to_vec(),
    })
}

fn allocate(count: u64) -> Command {
    Command::AllocId(AllocId { count })
}

/// The state after applying the setup and `commands`.
fn state_after(commands: impl IntoIterator<Item = Command>) -> TestState {
    let mut state = TestState::at_feature_level(feature::WORK);
    for command in setup_then(commands) {
        state.apply(&command).expect("accepted");
    }
    state
}

/// A state with two flushed segments (7 and 8) of ten rows each. Ids `A` and `B` are allocated but unused.
fn flushed_state() -> TestState {
    let mut state = state_after([allocate(2)]);
    for (id, binlog_id) in [(SegmentId(7), 70), (SegmentId(8), 80)] {
        let written = report(id, 9, &[binlog(binlog_id, 10)], Some(SegmentState::Flushed));
        for (log_time, command) in [
            (0, reserve([row_request(0, 10)])),
            (0, flush(&[])),
            (AFTER_EXPIRY_MS * id.0, save(written)),
        ] {
            state.apply_at(log_time, &command).expect("accepted");
        }
    }
    state
}

fn run_jobs(state: &mut TestState) {
    for _ in 0..100 {
        let jobs: Vec<Job> = state.image().jobs().collect();
        if jobs.is_empty() {
            return;
        }
        for job in jobs {
            state
                .apply(&Command::Work(WorkCommand::Step(job)))
                .expect("a step");
        }
    }
    panic!("the background jobs do not finish");
}

/// The id, state and row count of each segment of the collection.
fn segments(state: &TestState) -> Vec<String> {
    let image = state.image();
    let page = image.list_segments(BOOKS, &SegmentFilter::default(), &PageRequest::default());
    let segments = page.expect("a page").items.into_iter();
    segments
        .map(|segment| format!("{} {} {}", segment.id, segment.state, segment.rows))
        .collect()
}

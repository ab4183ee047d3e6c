//! Helpers for the tests of indexes.

mod build;
mod definition;
mod dropped;
mod lifecycle;

use quorate_state::feature;
use quorate_types::{Epoch, LogTime};

use super::command::{AlterIndex, CreateIndex, DropIndex, IndexCommand, IndexReply};
use super::progress::IndexProgress;
use super::rules::IndexType;
use crate::command::{CoordinatorCommand as Command, OpenSession};
use crate::fixture::{TestState, create, format_outcome, worker};
use crate::handlers::vector::segment_event;
use crate::object_id::{CollectionId, IndexId, LeaseId, PartitionId, SegmentId, WorkerId};
use crate::reply::CoordinatorReply as Reply;
use crate::segment_state::SegmentState;
use crate::session::WorkerKind;
use crate::vector::data;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::Segment;
use crate::work::command::{BuiltIndex, WorkCommand, WorkMove, WorkReply, WorkReport, WorkStatus};
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::job::Job;

fn create_index(name: &str, change: impl Fn(&mut CreateIndex)) -> Command {
    let mut create = CreateIndex {
        database: String::new(),
        collection: "books".into(),
        field: "vector".into(),
        name: name.into(),
        index_type: IndexType::Hnsw,
        metric_type: None,
        params: [("M".to_owned(), "16".to_owned())].into(),
    };
    change(&mut create);
    Command::Index(IndexCommand::Create(create))
}

fn alter_index(name: &str, set: &[(&str, &str)]) -> Command {
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    Command::Index(IndexCommand::Alter(AlterIndex {
        collection: "books".into(),
        name: name.into(),
        set: set.iter().map(owned).collect(),
        ..AlterIndex::default()
    }))
}

fn drop_index(name: &str) -> Command {
    Command::Index(IndexCommand::Drop(DropIndex {
        collection: "books".into(),
        name: name.into(),
        ..DropIndex::default()
    }))
}

fn open_index_node(state: &mut TestState) -> (LeaseId, Epoch) {
    let mut worker = worker("builder");
    worker.kind = WorkerKind::IndexNode;
    let ttl_ms = 10_000;
    match state.apply(&Command::OpenSession(OpenSession { worker, ttl_ms })) {
        Ok(Reply::SessionOpened { session, epoch, .. }) => (session, epoch),
        other => panic!("{other:?}"),
    }
}

/// A test state machine with the collection `books` and an index node.
struct Scenario {
    state: TestState,
    collection: CollectionId,
    session: LeaseId,
    epoch: Epoch,
}

impl Scenario {
    fn new() -> Self {
        let mut state = TestState::at_feature_level(feature::WORK);
        let Ok(Reply::CollectionCreated { id, .. }) = state.apply(&create("books")) else {
            panic!("no collection");
        };
        let (session, epoch) = open_index_node(&mut state);
        let mut scenario = Self {
            state,
            collection: id,
            session,
            epoch,
        };
        scenario.run_jobs();
        scenario
    }

    fn with_index() -> (Self, IndexId) {
        let mut scenario = Self::new();
        let index = scenario.add_index("");
        (scenario, index)
    }

    fn add_index(&mut self, name: &str) -> IndexId {
        match self.state.apply(&create_index(name, |_| ())) {
            Ok(Reply::Index(IndexReply::Created { id })) => {
                self.run_jobs();
                id
            }
            other => panic!("{other:?}"),
        }
    }

    /// Writes a segment as if a data node had flushed it.
    fn flush(&mut self, rows: u64) -> SegmentId {
        let collection = self.collection;
        self.state.change(|txn| {
            let flushed = new_segment(collection, SegmentId(txn.next_id()), rows);
            data::segment_tables::put(txn, &flushed);
            segment_event::publish(txn, SegmentEvent::Flushed(&flushed));
            flushed.id
        })
    }

    fn segment(&self, id: SegmentId) -> Segment {
        new_segment(self.collection, id, 5_000)
    }

    fn run_jobs(&mut self) -> usize {
        let mut steps = 0;
        while let Some(job) = self.job() {
            assert!(self.state.apply(&Command::Work(WorkCommand::Step(job))).is_ok());
            steps += 1;
        }
        steps
    }

    fn job(&self) -> Option<Job> {
        self.state.image().jobs().next()
    }

    fn task(&self, segment: SegmentId, index: IndexId) -> WorkItemId {
        let collection = self.collection;
        WorkItemId::IndexTask {
            collection,
            segment,
            index,
        }
    }

    fn assign_task(&mut self, work: WorkItemId) {
        let (from, to) = (None, WorkerId(self.session.0));
        let moves = vec![WorkMove { work, from, to }];
        let outcome = self.state.apply(&Command::Work(WorkCommand::Assign { moves }));
        assert_eq!(format_outcome(outcome), "Work(Assigned { done: 1, rejected: 0 })");
    }

    /// Sends a report, and returns whether it was applied.
    fn report_status(&mut self, work: WorkItemId, status: WorkStatus) -> bool {
        let (session, epoch) = (self.session, self.epoch);
        let reports = vec![WorkReport { work, status }];
        let report = WorkCommand::Report {
            session,
            epoch,
            reports,
        };
        match self.state.apply(&Command::Work(report)) {
            Ok(Reply::Work(WorkReply::Reported { stale })) => stale.is_empty(),
            other => panic!("{other:?}"),
        }
    }

    /// Formats the progress of the index: its state, the indexed and total rows, and the last failure.
    fn progress(&self) -> String {
        let image = self.state.image();
        let all = image.index_progress("", "books", "").expect("a collection");
        let format_one = |progress: &IndexProgress| {
            let (indexed, total, why) = (progress.indexed_rows, progress.total_rows, &progress.why);
            format!("{:?} {indexed}/{total} {why}", progress.state)
                .trim_end()
                .to_owned()
        };
        all.iter().map(format_one).collect::<Vec<_>>().join(", ")
    }

    fn tasks(&self) -> usize {
        let image = self.state.image();
        image.work_items(WorkKind::IndexTask, self.collection).count()
    }
}

fn new_segment(collection: CollectionId, id: SegmentId, rows: u64) -> Segment {
    let mut segment = Segment::new(collection, PartitionId(3), 0, id, LogTime(0));
    (segment.state, segment.rows, segment.bytes) = (SegmentState::Flushed, rows, rows);
    segment
}

fn built_index(count: usize) -> BuiltIndex {
    BuiltIndex {
        files: (0..count).map(|n| n.to_string()).collect(),
        bytes: 7,
    }
}

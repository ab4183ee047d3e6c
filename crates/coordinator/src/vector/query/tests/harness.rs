//! A test cluster whose query nodes carry out their assignments, with a planner that places unassigned work
//! and never rebalances.

use quorate_state::PageRequest;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::LogTime;

use super::open_session_in_group;
use crate::command::CoordinatorCommand as Command;
use crate::fixture::{TestState, create_partition, create_with};
use crate::handlers::vector::segment_event::publish;
use crate::object_id::{CollectionId, PartitionId, SegmentId};
use crate::reply::CoordinatorReply as Reply;
use crate::segment_state::SegmentState;
use crate::session::Session;
use crate::state::CoordinatorState;
use crate::vector::data;
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::segment::Segment;
use crate::vector::query::load::QueryReplica;
use crate::vector::query::read::ServedSegment;
use crate::work::command::{WorkCommand, WorkMove, WorkReply, WorkReport, WorkStatus};
use crate::work::item::WorkKind;
use crate::work::row::Assignment;

pub(super) struct Scenario {
    pub(super) state: TestState,
    pub(super) books: CollectionId,
}

impl Scenario {
    /// Creates the collection `books` with two shards and a partition `p`, and query nodes, each given as
    /// (name, resource group).
    pub(super) fn new(nodes: &[(&str, &str)]) -> Self {
        let mut state = TestState::at_feature_level(FEATURE_LEVEL_MAX);
        let books = create_with("books", |create| create.shards = 2);
        for command in [books, create_partition("books", "p")] {
            state.apply(&command).expect("the setup is accepted");
        }
        let books = state
            .image()
            .describe_collection("", "books")
            .expect("the object exists")
            .id;
        let mut scenario = Self { state, books };
        for (node, group) in nodes {
            scenario.run(&open_session_in_group(node, group));
        }
        scenario
    }

    pub(super) fn image(&self) -> CoordinatorState {
        self.state.image()
    }

    pub(super) fn run(&mut self, command: &Command) -> Reply {
        self.state
            .apply(command)
            .unwrap_or_else(|rejection| panic!("{command:?}: {rejection}"))
    }

    pub(super) fn partition(&self, name: &str) -> PartitionId {
        let partitions = self.image().list_partitions("", "books", &PageRequest::default());
        let partitions = partitions.expect("a page").items;
        let found = partitions.iter().find(|partition| partition.name == name);
        found.expect("the object exists").id
    }

    /// Writes a flushed segment and publishes its flush event, which `put_segment` omits.
    pub(super) fn flush(&mut self, partition: &str, rows: u64) -> Segment {
        let segment = self.put_segment(partition, rows);
        self.state
            .change(|txn| publish(txn, SegmentEvent::Flushed(&segment)));
        segment
    }

    pub(super) fn put_segment(&mut self, partition: &str, rows: u64) -> Segment {
        let (collection, partition) = (self.books, self.partition(partition));
        self.state.change(|txn| {
            let id = SegmentId(txn.next_id());
            let segment = flushed_segment(collection, id, partition, rows);
            data::segment_tables::put(txn, &segment);
            segment
        })
    }

    pub(super) fn drop_segments(&mut self, segments: &[Segment]) -> Vec<Segment> {
        let dropped: Vec<_> = segments
            .iter()
            .cloned()
            .map(|mut segment| {
                segment.state = SegmentState::Dropped;
                segment
            })
            .collect();
        self.state.change(|txn| {
            dropped
                .iter()
                .for_each(|segment| data::segment_tables::put(txn, segment))
        });
        dropped
    }

    pub(super) fn compact(&mut self, inputs: &[Segment], outputs: &[Segment]) {
        let inputs = self.drop_segments(inputs);
        let event = SegmentEvent::Compacted {
            inputs: &inputs,
            outputs,
        };
        self.state.change(|txn| publish(txn, event));
        self.state.audit();
    }

    /// Reviews the runs as if they had lasted, so that the next restart is not a second crash.
    pub(super) fn let_runs_last(&mut self) {
        let reviewed = self.state.change(|txn| {
            txn.log_time.0 += crate::work::failure::LASTED_MS;
            crate::handlers::dispatch::execute(txn, &Command::Work(WorkCommand::Review))
        });
        reviewed.expect("a review is accepted");
    }

    pub(super) fn run_jobs(&mut self) {
        while let Some(job) = { self.image().jobs().next() } {
            self.run(&Command::Work(WorkCommand::Step(job)));
        }
    }

    /// Assigns each unassigned item to a node that already serves its replica, or else to the least loaded
    /// node.
    pub(super) fn assign_all(&mut self) {
        for kind in [WorkKind::QueryChannel, WorkKind::QuerySegment] {
            let unassigned: Vec<_> = self.image().unassigned_work(kind).map(|(_, work)| work).collect();
            for work in unassigned {
                let image = self.image();
                let load = image.load(work.collection());
                let replicas = load.map_or_else(Vec::new, |load| load.replicas);
                // Skip a removed replica, whose segments a background job is still retiring.
                let Some(replica) = replicas.iter().find(|replica| replica.id.0 == work.scope()) else {
                    continue;
                };
                let group = &replica.resource_group;
                let mut nodes: Vec<_> = image.workers().collect();
                nodes.retain(|node| image.resource_group_of(node.id).as_ref() == Some(group));
                let replica_served_by = |id| {
                    image
                        .replica_served_by(id, work.collection())
                        .map(|replica| replica.0)
                };
                nodes.sort_by_key(|node| {
                    let count: u64 = node.loads.iter().map(|load| load.count).sum();
                    (replica_served_by(node.id) != Some(work.scope()), count, node.id)
                });
                for node in nodes {
                    let (from, to) = (None, node.id);
                    let moves = vec![WorkMove { work, from, to }];
                    let reply = self.run(&Command::Work(WorkCommand::Assign { moves }));
                    if reply == Reply::Work(WorkReply::Assigned { done: 1, rejected: 0 }) {
                        break;
                    }
                }
            }
        }
    }

    /// Makes the named nodes, or all if none is named, confirm or release each of their assignments.
    pub(super) fn report_all(&mut self, only: &[&str]) {
        let image = self.image();
        let nodes: Vec<Session> = nodes(&image);
        for node in nodes {
            if !only.is_empty() && !only.contains(&node.worker.name.as_str()) {
                continue;
            }
            let to_report = |assignment: Assignment| WorkReport {
                work: assignment.work,
                status: if assignment.release {
                    WorkStatus::Released
                } else {
                    let generation = assignment.generation;
                    WorkStatus::Held { generation }
                },
            };
            let worker = node.work_as.expect("the node has a worker id");
            let reports = image.assignments(worker).map(to_report).collect();
            let (session, epoch) = (node.id, node.epoch);
            self.run(&Command::Work(WorkCommand::Report {
                session,
                epoch,
                reports,
            }));
        }
    }

    /// Runs jobs, assignments and reports four times, which is enough to leave nothing to do.
    pub(super) fn run_until_idle(&mut self) {
        for _ in 0..4 {
            self.run_jobs();
            self.assign_all();
            self.report_all(&[]);
        }
    }

    /// Formats what each replica serves: its number of shard leaders, then each segment by its row count.
    /// Brackets mark a segment that is not served yet, and an `x` marks a segment that is being released.
    pub(super) fn served(&self) -> Vec<String> {
        let image = self.image();
        let load = image.load(self.books);
        let replicas = load.iter().flat_map(|load| &load.replicas);
        let show = |replica: &QueryReplica| {
            let leaders = image.shard_leaders(load.as_ref().expect("the collection is loaded"));
            let leaders = leaders.iter().filter(|leader| leader.replica == replica.id);
            let page = image.list_served_segments(self.books, replica.id, &PageRequest::default());
            let segment = |segment: &ServedSegment| match (segment.is_served, segment.is_leaving) {
                (true, false) => format!(" {}", segment.rows),
                (false, false) => format!(" ({})", segment.rows),
                (_, true) => format!(" {}x", segment.rows),
            };
            let segments: String = page.expect("a page").items.iter().map(segment).collect();
            format!("{}:{segments}", leaders.count())
        };
        replicas.map(show).collect()
    }

    pub(super) fn load_percent(&self) -> u32 {
        let image = self.image();
        let load = image.load(self.books).expect("the collection is loaded");
        image.load_progress(&load).totals().percent()
    }
}

fn flushed_segment(collection: CollectionId, id: SegmentId, partition: PartitionId, rows: u64) -> Segment {
    let mut segment = Segment::new(collection, partition, 0, id, LogTime(0));
    (segment.state, segment.rows) = (SegmentState::Flushed, rows);
    segment
}

pub(super) fn nodes(image: &CoordinatorState) -> Vec<Session> {
    let page = image.list_sessions(None, &PageRequest::default());
    page.expect("a page").items
}

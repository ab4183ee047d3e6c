//! A property test of segment maps, which tell a shard leader where to search each segment. After each random
//! step, each row is searched in exactly one place, and applying all updates gives the current map.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_types::Revision;

use super::harness::Scenario;
use super::*;
use crate::command::CloseSession;
use crate::object_id::{PartitionId, SegmentId, WorkerId};
use crate::reads::worker_updates::WorkerUpdate;
use crate::segment_state::SegmentState;
use crate::session::WorkerKind;
use crate::state::CoordinatorState;
use crate::vector::data::binlog::{Binlog, BinlogKind};
use crate::vector::data::command::{CompactedSegment, CompleteCompaction, DataCommand};
use crate::vector::query::segment_map::{SegmentLocation, ShardSegment};
use crate::work::command::{WorkCommand, WorkMove, WorkReport, WorkStatus};
use crate::work::item::{WorkItemId, WorkKind};

const NODES: [&str; 4] = ["q1", "q2", "q3", "q4"];
const PARTITIONS: [&str; 2] = ["_default", "p"];
/// The number of rows in a flushed segment.
const ROWS: u64 = 6;

/// A random step. The numbers are indexes that select a partition, a segment or a node.
#[derive(Debug, Clone)]
enum Step {
    /// Flushes a segment in this partition.
    Flush(usize),
    /// Compacts flushed segments: the partition, the first input, and the numbers of inputs and outputs.
    Compact(usize, usize, usize, usize),
    DropSegment(usize),
    Assign,
    /// This node, or every node, reports its assignments as loaded or released.
    Report(Option<usize>),
    StopNode(usize),
    StartNode(usize),
    /// Reclaims the assignments of departed nodes.
    Reclaim,
    /// Moves this segment to this node.
    Move(usize, usize),
    /// The node of this segment reports that it has lost it.
    Lose(usize),
    RunJobs,
    LoadPartition(usize),
    ReleasePartition(usize),
    SetReplicas(u32),
}

fn step() -> impl Strategy<Value = Step> {
    let any = || 0usize..64;
    let partition = || 0usize..2;
    prop_oneof![
        6 => partition().prop_map(Step::Flush),
        6 => (partition(), any(), 1usize..4, 0usize..4).prop_map(|(a, b, c, d)| Step::Compact(a, b, c, d)),
        1 => any().prop_map(Step::DropSegment),
        8 => Just(Step::Assign),
        10 => prop::option::weighted(0.7, 0usize..4).prop_map(Step::Report),
        1 => (0usize..4).prop_map(Step::StopNode),
        3 => (0usize..4).prop_map(Step::StartNode),
        2 => Just(Step::Reclaim),
        5 => (any(), 0usize..4).prop_map(|(segment, node)| Step::Move(segment, node)),
        2 => any().prop_map(Step::Lose),
        4 => Just(Step::RunJobs),
        1 => partition().prop_map(Step::LoadPartition),
        1 => partition().prop_map(Step::ReleasePartition),
        1 => (1u32..3).prop_map(Step::SetReplicas),
    ]
}

/// A cluster, its rows, and the segment maps that its shard leaders have received.
struct Model {
    scenario: Scenario,
    /// The ids of the entities (rows) in each segment, including segments that a compaction replaced.
    rows: BTreeMap<SegmentId, Vec<u64>>,
    last_row: u64,
    /// The received maps, by leader and shard.
    maps: BTreeMap<(WorkerId, WorkItemId), BTreeMap<SegmentId, ShardSegment>>,
    sent_revision: Revision,
}

fn full_map(image: &CoordinatorState, shard: WorkItemId) -> BTreeMap<SegmentId, ShardSegment> {
    let flushed = image.flushed_shard_segments(shard, SegmentId(0));
    let all = image
        .unflushed_shard_segments(shard)
        .chain(flushed.filter_map(|(_, segment)| segment));
    all.map(|segment| (segment.segment, segment)).collect()
}

impl Model {
    fn new() -> Self {
        let scenario = Scenario::new(&NODES.map(|node| (node, "")));
        Self {
            sent_revision: scenario.image().revision(),
            scenario,
            rows: BTreeMap::new(),
            last_row: 0,
            maps: BTreeMap::new(),
        }
    }

    /// The flushed segments of one partition or of all, with their versions.
    fn flushed(&mut self, partition: Option<PartitionId>) -> Vec<(SegmentId, u32)> {
        let image = self.scenario.image();
        let all = self
            .rows
            .keys()
            .filter_map(|id| image.segment(self.scenario.books, *id));
        let present = all.filter(|segment| {
            segment.state == SegmentState::Flushed
                && partition.is_none_or(|wanted| wanted == segment.partition)
        });
        present.map(|segment| (segment.id, segment.version)).collect()
    }

    /// Selects an assigned segment of some replica, and returns its work item and its worker.
    fn pick_assigned(&self, pick: usize) -> Option<(WorkItemId, WorkerId)> {
        let image = self.scenario.image();
        let items = image.work_items(WorkKind::QuerySegment, self.scenario.books);
        let held: Vec<_> = items
            .filter_map(|(work, work_state)| Some((work, work_state.holder?)))
            .collect();
        held.get(pick % held.len().max(1)).copied()
    }

    fn compact(&mut self, partition: usize, from: usize, inputs: usize, outputs: usize) {
        let partition = self.scenario.partition(PARTITIONS[partition]);
        let candidates = self.flushed(Some(partition));
        let inputs: Vec<_> = candidates
            .iter()
            .skip(from % candidates.len().max(1))
            .take(inputs)
            .copied()
            .collect();
        if inputs.is_empty() {
            return;
        }
        let rows: Vec<_> = inputs.iter().flat_map(|(id, _)| self.rows[id].clone()).collect();
        let outputs = outputs.min(rows.len());
        let mut compacted = Vec::new();
        for output in 0..outputs {
            let id = SegmentId(self.scenario.state.change(|txn| txn.next_id()));
            let rows: Vec<_> = rows.iter().copied().skip(output).step_by(outputs).collect();
            let binlog = Binlog {
                id: 1,
                kind: BinlogKind::Insert,
                rows: rows.len() as u64,
                files: Vec::new(),
            };
            compacted.push(CompactedSegment {
                id,
                binlogs: vec![binlog],
            });
            self.rows.insert(id, rows);
        }
        self.scenario.run(&Command::Data(DataCommand::CompleteCompaction(
            CompleteCompaction {
                collection: self.scenario.books,
                inputs,
                outputs: compacted,
            },
        )));
    }

    fn apply_step(&mut self, step: &Step) {
        let books = self.scenario.books;
        match *step {
            Step::Flush(partition) => {
                let segment = self.scenario.flush(PARTITIONS[partition], ROWS);
                let first = self.last_row + 1;
                self.last_row += ROWS;
                self.rows.insert(segment.id, (first..=self.last_row).collect());
            }
            Step::Compact(partition, from, inputs, outputs) => self.compact(partition, from, inputs, outputs),
            Step::DropSegment(pick) => {
                let candidates = self.flushed(None);
                if let Some((id, _)) = candidates.get(pick % candidates.len().max(1)) {
                    let (collection, segments) = (books, vec![*id]);
                    self.scenario
                        .run(&Command::Data(DataCommand::DropSegments { collection, segments }));
                }
            }
            Step::Assign => self.scenario.assign_all(),
            Step::Report(node) => {
                let only: Vec<_> = node.map(|node| NODES[node]).into_iter().collect();
                self.scenario.report_all(&only);
            }
            Step::StopNode(node) => {
                let session = self
                    .scenario
                    .image()
                    .session_of(WorkerKind::QueryNode, NODES[node]);
                if let Some(session) = session {
                    let (session, epoch) = (session.id, session.epoch);
                    self.scenario
                        .run(&Command::CloseSession(CloseSession { session, epoch }));
                }
            }
            Step::StartNode(node) => {
                self.scenario.run(&open_session(NODES[node]));
            }
            Step::Reclaim => {
                let workers: Vec<_> = self.scenario.image().workers().collect();
                for worker in workers {
                    let worker = worker.id;
                    self.scenario.run(&Command::Work(WorkCommand::Reclaim { worker }));
                }
            }
            Step::Move(pick, node) => {
                let to = self
                    .scenario
                    .image()
                    .session_of(WorkerKind::QueryNode, NODES[node]);
                let worker_id = to.and_then(|session| session.work_as);
                if let Some(((work, from), to)) = self.pick_assigned(pick).zip(worker_id) {
                    let from = Some(from);
                    let moves = vec![WorkMove { work, from, to }];
                    self.scenario.run(&Command::Work(WorkCommand::Assign { moves }));
                }
            }
            Step::Lose(pick) => {
                let image = self.scenario.image();
                let held = self.pick_assigned(pick);
                let node = held.and_then(|(_, holder)| image.session(image.worker(holder)?.session?));
                if let Some(((work, _), node)) = held.zip(node) {
                    let status = WorkStatus::Failed { why: "lost".into() };
                    self.scenario.run(&Command::Work(WorkCommand::Report {
                        session: node.id,
                        epoch: node.epoch,
                        reports: vec![WorkReport { work, status }],
                    }));
                }
            }
            Step::RunJobs => {
                for job in self.scenario.image().jobs().collect::<Vec<_>>() {
                    self.scenario.run(&Command::Work(WorkCommand::Step(job)));
                }
            }
            Step::LoadPartition(partition) => {
                self.scenario.run(&load_partition(PARTITIONS[partition]));
            }
            Step::ReleasePartition(partition) => {
                self.scenario.run(&release(&[PARTITIONS[partition]]));
            }
            Step::SetReplicas(replicas) => {
                self.scenario.run(&load(replicas));
            }
        }
    }

    /// Applies the new updates to the leaders' maps, reading from the newest state, and checks the maps.
    fn send_updates(&mut self) {
        let image = self.scenario.image();
        let change_sets = image
            .history(self.sent_revision.next())
            .expect("the history is retained");
        for set in change_sets {
            for (worker, update) in set.changes.iter().flat_map(|change| image.worker_updates(change)) {
                match update {
                    WorkerUpdate::Assignment(shard) if shard.kind() == WorkKind::QueryChannel => {
                        let leads = image
                            .assignment(worker, shard)
                            .is_some_and(|assignment| !assignment.release);
                        if leads {
                            self.maps.insert((worker, shard), full_map(&image, shard));
                        } else {
                            self.maps.remove(&(worker, shard));
                        }
                    }
                    WorkerUpdate::SegmentLocation(shard, id) => {
                        if let Some(map) = self.maps.get_mut(&(worker, shard)) {
                            map.remove(&id);
                            map.extend(image.shard_segment(shard, id).map(|segment| (id, segment)));
                        }
                    }
                    _ => {}
                }
            }
        }
        self.sent_revision = image.revision();
        for ((worker, shard), map) in &self.maps {
            assert_eq!(
                map,
                &full_map(&image, *shard),
                "{worker} has a wrong map of {shard}"
            );
        }
    }

    fn check(&self) {
        let image = self.scenario.image();
        assert_eq!(crate::audit::audit_rows(&image.metadata), Ok(image.object_counts));
        let Some(load) = image.load(self.scenario.books) else {
            return;
        };
        let loaded: Vec<_> = PARTITIONS.map(|name| self.scenario.partition(name)).to_vec();
        let loaded: Vec<_> = loaded.into_iter().filter(|id| load.partitions.has(*id)).collect();
        for replica in &load.replicas {
            let shard = WorkItemId::QueryChannel {
                collection: self.scenario.books,
                replica: replica.id,
                shard: 0,
            };
            let map = full_map(&image, shard);
            let in_loaded = map.values().filter(|segment| loaded.contains(&segment.partition));
            let mut searched = BTreeSet::new();
            for row in in_loaded.flat_map(|segment| &self.rows[&segment.segment]) {
                assert!(searched.insert(*row), "row {row} is searched twice: {map:?}");
            }
            let present = self
                .rows
                .keys()
                .filter_map(|id| image.segment(self.scenario.books, *id));
            let present = present.filter(|segment| {
                segment.state == SegmentState::Flushed && loaded.contains(&segment.partition)
            });
            let missed = present
                .flat_map(|segment| &self.rows[&segment.id])
                .find(|row| !searched.contains(*row));
            assert_eq!(missed, None, "a row is not searched: {map:?}");
        }
    }
}

#[test]
fn segments_without_a_work_item_are_listed_as_unavailable() {
    let mut model = Model::new();
    let locations = |model: &mut Model, steps: &[Step]| {
        for step in steps {
            model.apply_step(step);
            model.check();
            model.send_updates();
        }
        let segments = model.maps.values().flat_map(BTreeMap::values);
        segments.map(|segment| segment.place).collect::<Vec<_>>()
    };
    // No background job runs, so the shards get leaders while no segment has a work item.
    let loaded = [
        Step::Flush(0),
        Step::Flush(0),
        Step::Flush(1),
        Step::SetReplicas(1),
        Step::Assign,
        Step::Report(None),
    ];
    assert_eq!(locations(&mut model, &loaded), [SegmentLocation::Unavailable; 3]);
    assert_eq!(
        locations(&mut model, &[Step::ReleasePartition(1)]),
        [SegmentLocation::Unavailable; 2]
    );
    assert_eq!(
        locations(&mut model, &[Step::Compact(0, 0, 2, 1)]),
        [SegmentLocation::Unavailable]
    );
    assert_eq!(
        locations(&mut model, &[Step::LoadPartition(1)]),
        [SegmentLocation::Unavailable; 2]
    );
    assert_eq!(
        locations(&mut model, &[Step::DropSegment(0)]),
        [SegmentLocation::Unavailable]
    );
    let served = locations(&mut model, &[Step::RunJobs, Step::Assign, Step::Report(None)]);
    assert!(matches!(served[..], [SegmentLocation::Node(_)]), "{served:?}");
}

fn config() -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn every_row_is_searched_once_and_leaders_have_the_current_map(steps in prop::collection::vec(step(), 1..60)) {
        let mut model = Model::new();
        model.scenario.run(&load(2));
        model.scenario.run_until_idle();
        model.send_updates();
        for step in &steps {
            model.apply_step(step);
            model.check();
            model.send_updates();
        }
    }
}

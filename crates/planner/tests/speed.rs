//! Measures the cost of planning on a large state. It prints the times and asserts no bound on them:
//! `cargo test --release -p quorate-planner --test speed -- --ignored --nocapture`.

#![allow(clippy::unwrap_used)]

use std::fs;

use quorate_coordinator::{
    AllocId, Binlog, BinlogFile, BinlogKind, CloseSession, CollectionId, CompactedSegment,
    CompleteCompaction, CoordinatorReply, CreateCollection, DataCommand, DataReply, DataType, Field, LeaseId,
    LoadCollection, OpenSession, QueryCommand, RowRequest, SaveBinlogPaths, Schema, SegmentId, SegmentReport,
    SegmentState, WorkCommand, WorkKind, WorkReport, WorkStatus, Worker, WorkerKind,
};
use quorate_machine::{Command, Machine, Reply};
use quorate_planner::{Limits, PlannerState, plan};
use quorate_state::feature::FEATURE_LEVEL_MAX;
use quorate_types::{Epoch, Index, LogTime};

const COLLECTIONS: u64 = 10_000;
const SEGMENTS_PER_COLLECTION: u64 = 100;

/// The CPU time of this thread, which other load on the machine does not affect.
fn thread_cpu_ns() -> u64 {
    let stat = fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    stat.split(' ').next().unwrap().parse().unwrap()
}

fn cpu_ms_since(start: u64) -> f64 {
    (thread_cpu_ns() - start) as f64 / 1e6
}

struct TestCluster {
    machine: Machine,
    next_index: u64,
    now_ms: u64,
    state: PlannerState,
    limits: Limits,
}

#[derive(Debug, Default)]
struct Totals {
    plans: usize,
    moves: usize,
    planning_ms: f64,
    longest_ms: f64,
    applying_ms: f64,
}

impl TestCluster {
    fn apply(&mut self, command: &Command) -> Reply {
        let entry = command.encode(self.now_ms, None);
        let applied = self.machine.apply(Index(self.next_index), &entry).unwrap();
        self.next_index += 1;
        applied.outcome.unwrap_or_else(|rejection| panic!("{rejection}"))
    }

    fn add_worker(&mut self, kind: WorkerKind, number: usize) -> (LeaseId, Epoch) {
        let worker = Worker {
            kind,
            name: format!("w{number}"),
            address: "h:1".into(),
            zone: format!("z{}", number % 3),
            resource_group: String::new(),
            capacity: [("memory_mb".to_owned(), 65_536), ("slots".to_owned(), 4)].into(),
        };
        let ttl_ms = 10_000;
        match self.apply(&Command::from(OpenSession { worker, ttl_ms })) {
            Reply::Coordinator(CoordinatorReply::SessionOpened { session, epoch, .. }) => (session, epoch),
            other => panic!("{other:?}"),
        }
    }

    /// Plans until a plan is empty, as the leader does.
    fn run_until_idle(&mut self) -> Totals {
        let mut totals = Totals::default();
        loop {
            let image = self.machine.image();
            let started = thread_cpu_ns();
            let plan = plan(&image, LogTime(self.now_ms), &mut self.state, &self.limits);
            let took = cpu_ms_since(started);
            drop(image);
            totals.plans += 1;
            totals.moves += plan.moves;
            totals.planning_ms += took;
            totals.longest_ms = totals.longest_ms.max(took);
            if plan.commands.is_empty() && !plan.must_run_again {
                return totals;
            }
            let started = thread_cpu_ns();
            for command in &plan.commands {
                self.apply(&command.clone().into());
            }
            totals.applying_ms += cpu_ms_since(started);
        }
    }

    /// Flushes one segment, and compacts it into `segments` new ones.
    fn add_segments(&mut self, collection: CollectionId, (session, epoch): (LeaseId, Epoch), segments: u64) {
        let partition = self
            .machine
            .image()
            .list_partitions("", &name(collection), &Default::default());
        let wanted = vec![RowRequest {
            collection,
            partition: partition.unwrap().items[0].id,
            shard: 0,
            rows: 1_000,
        }];
        let assigned = self.apply(&Command::from(DataCommand::AssignSegment { wanted }));
        let Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned { rows, .. })) = assigned else {
            panic!("{assigned:?}")
        };
        let segment = rows[0].segment;
        // Wait until the allocation of rows has expired.
        self.now_ms += 10_000;
        let flush = DataCommand::Flush {
            collection,
            segments: vec![segment],
        };
        self.apply(&Command::from(flush));
        let saved = SegmentReport {
            segment,
            checkpoint: 1,
            state: Some(SegmentState::Flushed),
            binlogs: vec![binlog(1, segments * 1_000)],
        };
        self.apply(&Command::from(DataCommand::SaveBinlogPaths(SaveBinlogPaths {
            session,
            epoch,
            collection,
            shard: 0,
            segments: vec![saved],
        })));
        let Reply::Coordinator(CoordinatorReply::IdsAllocated { first, .. }) =
            self.apply(&Command::from(AllocId { count: segments }))
        else {
            panic!("no ids")
        };
        let version = self.machine.image().segment(collection, segment).unwrap().version;
        let output = |id| CompactedSegment {
            id: SegmentId(id),
            binlogs: vec![binlog(id, 1_000)],
        };
        self.apply(&Command::from(DataCommand::CompleteCompaction(
            CompleteCompaction {
                collection,
                inputs: vec![(segment, version)],
                outputs: (first..first + segments).map(output).collect(),
            },
        )));
    }
}

fn binlog(id: u64, rows: u64) -> Binlog {
    Binlog {
        id,
        kind: BinlogKind::Insert,
        rows,
        files: vec![BinlogFile {
            field: 100,
            bytes: 100 * rows,
        }],
    }
}

fn name(collection: CollectionId) -> String {
    format!("c{collection}")
}

fn create(name: String) -> Command {
    let mut id = Field::new("id", DataType::Int64);
    id.primary_key = true;
    let mut vector = Field::new("vector", DataType::FloatVector);
    vector.dimension = 768;
    let schema = Schema {
        fields: vec![id, vector],
        dynamic_fields: false,
    };
    Command::from(CreateCollection::new(name, schema))
}

#[test]
#[ignore = "a measurement; run it in release"]
fn planning_cost_on_a_large_state() {
    let (collections, segments, replicas) = (COLLECTIONS, SEGMENTS_PER_COLLECTION, 1);
    let mut cluster = TestCluster {
        machine: Machine::genesis(),
        next_index: 0,
        now_ms: 0,
        state: PlannerState::default(),
        limits: Limits::default(),
    };
    cluster.apply(&Command::RaiseFeatureLevel {
        level: FEATURE_LEVEL_MAX,
    });
    let writer = cluster.add_worker(WorkerKind::DataNode, 0);
    let mut collection_ids = Vec::new();
    for _ in 0..collections {
        // The collection is named after the id that it will get.
        let Reply::Coordinator(CoordinatorReply::IdsAllocated { first, .. }) =
            cluster.apply(&Command::from(AllocId { count: 1 }))
        else {
            panic!("no ids")
        };
        let collection = CollectionId(first + 1);
        cluster.apply(&create(name(collection)));
        collection_ids.push(collection);
    }
    println!("channels: {:.0?}", cluster.run_until_idle());
    for collection in &collection_ids {
        cluster.add_segments(*collection, writer, segments);
    }
    // Otherwise the data node would hang, and lose its channels without the balancer.
    confirm_assignments(&mut cluster, writer.0, writer.1);
    println!("{:?}", cluster.machine.image().counts());
    for node in 1..400 {
        cluster.add_worker(WorkerKind::DataNode, node);
        cluster.add_worker(WorkerKind::IndexNode, node);
    }
    let nodes: Vec<_> = (0..200)
        .map(|node| cluster.add_worker(WorkerKind::QueryNode, node))
        .collect();
    for collection in &collection_ids {
        let load = LoadCollection {
            collection: name(*collection),
            replicas,
            ..LoadCollection::default()
        };
        cluster.apply(&Command::from(QueryCommand::Load(load)));
    }
    let loaded = cluster.run_until_idle();
    println!("all loaded: {loaded:.0?}");
    let placed = (collections * (segments + 1)) as usize;
    assert_eq!(loaded.moves, placed + cluster.limits.moves_in_flight);
    for (session, epoch) in &nodes {
        confirm_assignments(&mut cluster, *session, *epoch);
    }
    println!("settled: {:.1?}", cluster.run_until_idle());
    println!("idle: {:.3?}", cluster.run_until_idle());
    cluster.state = PlannerState::default();
    println!("a new leader: {:.3?}", cluster.run_until_idle());

    let (session, epoch) = nodes[7];
    let image = cluster.machine.image();
    let dying = image.session(session).unwrap().work_as.unwrap();
    let segment_count = image.worker(dying).unwrap().load(WorkKind::QuerySegment).count;
    drop(image);
    cluster.apply(&Command::from(CloseSession { session, epoch }));
    println!(
        "a node with {segment_count} segments dies: {:.1?}",
        cluster.run_until_idle()
    );
    assert_eq!(
        cluster
            .machine
            .image()
            .unassigned_work(WorkKind::QuerySegment)
            .count(),
        0
    );
}

fn confirm_assignments(cluster: &mut TestCluster, session: LeaseId, epoch: Epoch) {
    let image = cluster.machine.image();
    let worker = image.session(session).unwrap().work_as.unwrap();
    let reports: Vec<_> = image
        .assignments(worker)
        .map(|assignment| WorkReport {
            work: assignment.work,
            status: WorkStatus::Held {
                generation: assignment.generation,
            },
        })
        .collect();
    for reports in reports.chunks(1_000) {
        let reports = reports.to_vec();
        cluster.apply(&Command::from(WorkCommand::Report {
            session,
            epoch,
            reports,
        }));
    }
}

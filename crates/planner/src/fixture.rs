//! A test fixture that builds a state from commands and applies plans to it.

use std::collections::BTreeMap;

use quorate_coordinator::{
    Binlog, BinlogFile, BinlogKind, CloseSession, CollectionId, CoordinatorReply, CreateCollection,
    CreateIndex, DataCommand, DataReply, DataType, Field, IndexCommand, IndexType, LoadCollection,
    OpenSession, QueryCommand, RowRequest, SaveBinlogPaths, Schema, SegmentId, SegmentReport, SegmentState,
    Session, WorkCommand, WorkItemId, WorkKind, WorkReport, WorkStatus, Worker, WorkerId, WorkerKind,
};
use quorate_machine::{Command, Machine, Reply, StateImage};
use quorate_state::PageRequest;
use quorate_types::limits::ROW_ASSIGNMENT_TTL_MS;
use quorate_types::{Index, LogTime};

use crate::{Limits, Plan, PlannerState, plan};

pub(crate) struct TestCluster {
    machine: Machine,
    next_index: u64,
    pub(crate) now_ms: u64,
    pub(crate) state: PlannerState,
    pub(crate) limits: Limits,
    pub(crate) worker_ids: BTreeMap<String, WorkerId>,
    /// The size of the rows that are written from now on.
    pub(crate) row_bytes: u64,
}

impl TestCluster {
    pub(crate) fn new() -> Self {
        Self::at_feature_level(quorate_state::feature::FEATURE_LEVEL_MAX)
    }

    pub(crate) fn at_feature_level(level: u32) -> Self {
        let mut cluster = Self {
            machine: Machine::genesis(),
            next_index: 0,
            now_ms: 1_000,
            state: PlannerState::default(),
            // These tests advance the clock in long steps.
            limits: Limits {
                run_gap_max_ms: u64::MAX,
                ..Limits::default()
            },
            worker_ids: BTreeMap::new(),
            row_bytes: 0,
        };
        cluster.apply(&Command::RaiseFeatureLevel { level });
        cluster.run_until_idle();
        cluster
    }

    pub(crate) fn image(&self) -> StateImage {
        self.machine.image()
    }

    pub(crate) fn now(&self) -> LogTime {
        LogTime(self.now_ms)
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Reply {
        let entry = command.encode(self.now_ms, None);
        let applied = self
            .machine
            .apply(Index(self.next_index), &entry)
            .expect("the entry applies");
        self.next_index += 1;
        applied.outcome.unwrap_or_else(|rejection| panic!("{rejection}"))
    }

    /// Opens a session for a worker. The first letter of `name` gives its kind: `q` for query, `d` for data,
    /// and otherwise index.
    pub(crate) fn add_worker(&mut self, name: &str, zone: &str, capacity: &[(&str, u64)]) {
        let kind = match name.as_bytes()[0] {
            b'q' => WorkerKind::QueryNode,
            b'd' => WorkerKind::DataNode,
            _ => WorkerKind::IndexNode,
        };
        let worker = Worker {
            kind,
            name: name.to_owned(),
            address: "10.0.0.1:1".to_owned(),
            zone: zone.to_owned(),
            resource_group: String::new(),
            capacity: capacity
                .iter()
                .map(|(unit, size)| ((*unit).to_owned(), *size))
                .collect(),
        };
        self.apply(&Command::from(OpenSession {
            worker,
            ttl_ms: 10_000,
        }));
        let session = self.image().session_of(kind, name).expect("the session is open");
        let worker_id = session.work_as.expect("the worker accepts assignments");
        self.worker_ids.insert(name.to_owned(), worker_id);
    }

    pub(crate) fn end_session(&mut self, name: &str) {
        let session = self.session(self.worker_ids[name]);
        let (session, epoch) = (session.id, session.epoch);
        self.apply(&Command::from(CloseSession { session, epoch }));
    }

    pub(crate) fn drain(&mut self, name: &str) {
        let (worker, draining) = (self.worker_ids[name], true);
        self.apply(&Command::from(WorkCommand::Drain { worker, draining }));
    }

    /// Loads a collection with this many replicas, or with one replica for each resource group.
    pub(crate) fn load(&mut self, collection: &str, replicas: u32, resource_groups: &[&str]) {
        let load = LoadCollection {
            collection: collection.to_owned(),
            replicas,
            resource_groups: resource_groups.iter().map(|group| (*group).to_owned()).collect(),
            ..LoadCollection::default()
        };
        self.apply(&Command::from(QueryCommand::Load(load)));
    }

    /// The replica of a collection that each query node serves, as `q1:a q2:b`. Letters follow the order of
    /// the replica ids.
    pub(crate) fn node_replicas(&self, collection: CollectionId) -> String {
        let image = self.image();
        let load = image.load(collection).expect("the collection is loaded");
        let letter = |replica| {
            let index = load.replicas.iter().position(|known| known.id == replica)?;
            Some(char::from(b'a' + index as u8))
        };
        let served = |(name, id): (&String, &WorkerId)| {
            Some(format!(
                "{name}:{}",
                letter(image.replica_served_by(*id, collection)?)?
            ))
        };
        let labels: Vec<_> = self.worker_ids.iter().filter_map(served).collect();
        labels.join(" ")
    }

    pub(crate) fn create_collection(&mut self, name: &str, shards: u32) -> CollectionId {
        let mut id = Field::new("id", DataType::Int64);
        id.primary_key = true;
        let mut vector = Field::new("vector", DataType::FloatVector);
        vector.dimension = 8;
        let schema = Schema {
            fields: vec![id, vector],
            dynamic_fields: false,
        };
        let mut create = CreateCollection::new(name, schema);
        create.shards = shards;
        match self.apply(&Command::from(create)) {
            Reply::Coordinator(CoordinatorReply::CollectionCreated { id, .. }) => id,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn session(&self, worker: WorkerId) -> Session {
        let image = self.image();
        let session = image.worker(worker).and_then(|worker| worker.session);
        session
            .and_then(|id| image.session(id))
            .expect("the session is live")
    }

    /// Writes and flushes a segment of `rows` rows on a collection's first channel.
    pub(crate) fn flush(&mut self, collection: CollectionId, rows: u64) -> SegmentId {
        let segment = self.growing_segment(collection);
        self.seal(collection, segment);
        self.report_segment(collection, segment, SegmentState::Flushed, rows);
        segment
    }

    pub(crate) fn growing_segment(&mut self, collection: CollectionId) -> SegmentId {
        let image = self.image();
        let name = image
            .describe_collection_by_id(collection)
            .expect("the collection exists")
            .name;
        let partitions = image.list_partitions("", &name, &PageRequest::default());
        let wanted = vec![RowRequest {
            collection,
            partition: partitions.expect("a page").items[0].id,
            shard: 0,
            rows: 1,
        }];
        let assigned = self.apply(&Command::from(DataCommand::AssignSegment { wanted }));
        let Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned { rows: assigned, .. })) = assigned
        else {
            panic!("{assigned:?}")
        };
        assigned[0].segment
    }

    pub(crate) fn seal(&mut self, collection: CollectionId, segment: SegmentId) {
        let segments = vec![segment];
        self.apply(&Command::from(DataCommand::Flush { collection, segments }));
        // Advance the clock until the segment's row allocations have expired.
        self.now_ms += ROW_ASSIGNMENT_TTL_MS;
    }

    /// Reports, as the data node, that a segment has `rows` rows written and is in `state`.
    pub(crate) fn report_segment(
        &mut self,
        collection: CollectionId,
        segment: SegmentId,
        state: SegmentState,
        rows: u64,
    ) {
        let shard = 0;
        let work_state = self
            .image()
            .work_state(WorkItemId::DataChannel { collection, shard });
        let node = work_state
            .and_then(|work_state| work_state.holder)
            .expect("a data node");
        let node = self.session(node);
        let written = Binlog {
            id: 1,
            kind: BinlogKind::Insert,
            rows,
            files: vec![BinlogFile {
                field: 1,
                bytes: rows * self.row_bytes,
            }],
        };
        let saved = SegmentReport {
            segment,
            checkpoint: u64::from(rows > 0),
            state: Some(state),
            binlogs: if rows > 0 { vec![written] } else { Vec::new() },
        };
        self.apply(&Command::from(DataCommand::SaveBinlogPaths(SaveBinlogPaths {
            session: node.id,
            epoch: node.epoch,
            collection,
            shard,
            segments: vec![saved],
        })));
    }

    /// Creates an index on the vectors of the collection `a`.
    pub(crate) fn create_index(&mut self) {
        self.apply(&Command::from(IndexCommand::Create(CreateIndex {
            database: String::new(),
            collection: "a".to_owned(),
            field: "vector".to_owned(),
            name: String::new(),
            index_type: IndexType::AutoIndex,
            metric_type: None,
            params: Default::default(),
        })));
    }

    /// Plans without applying the commands.
    pub(crate) fn dry_run(&mut self) -> Plan {
        plan(&self.image(), self.now(), &mut self.state, &self.limits)
    }

    /// Plans and applies the commands. Returns the number of moves.
    pub(crate) fn plan_once(&mut self) -> usize {
        let plan = self.dry_run();
        for command in &plan.commands {
            self.apply(&command.clone().into());
        }
        assert!(self.image().audit().is_ok());
        plan.moves
    }

    /// Makes every live worker report each of its assignments as held or released, whichever the assignment
    /// asks for.
    pub(crate) fn confirm_assignments(&mut self) {
        for worker in self.image().workers().collect::<Vec<_>>() {
            let Some(session) = worker.session else { continue };
            let image = self.image();
            let epoch = image.session(session).expect("the session is live").epoch;
            let reports = image.assignments(worker.id).map(|assignment| WorkReport {
                work: assignment.work,
                status: if assignment.release {
                    WorkStatus::Released
                } else {
                    WorkStatus::Held {
                        generation: assignment.generation,
                    }
                },
            });
            let reports: Vec<_> = reports.collect();
            self.apply(&Command::from(WorkCommand::Report {
                session,
                epoch,
                reports,
            }));
        }
    }

    /// Plans and reports until nothing changes. Returns the number of moves.
    pub(crate) fn run_until_idle(&mut self) -> usize {
        let mut moves = 0;
        for _ in 0..1_000 {
            let before = self.image().revision();
            moves += self.plan_once();
            self.confirm_assignments();
            if self.image().revision() == before {
                return moves;
            }
            // A new worker earns trust with time.
            if self
                .image()
                .workers()
                .any(|worker| worker.loads.iter().any(|load| load.count >= 4))
            {
                self.now_ms += 1_000;
            }
        }
        panic!("the planner does not converge");
    }

    /// How many assignments of a kind each worker has, as `d1:2 d2:1`.
    pub(crate) fn assignments_per_worker(&self, kind: WorkKind) -> String {
        let image = self.image();
        let count = |(name, id): (&String, &WorkerId)| {
            let count = image.worker(*id)?.load(kind).count;
            (count > 0).then(|| format!("{name}:{count}"))
        };
        let counts: Vec<_> = self.worker_ids.iter().filter_map(count).collect();
        counts.join(" ")
    }

    pub(crate) fn holder(&self, work: WorkItemId) -> Option<&str> {
        let holder = self.image().work_state(work)?.holder?;
        let (name, _) = self.worker_ids.iter().find(|(_, id)| **id == holder)?;
        Some(name)
    }
}

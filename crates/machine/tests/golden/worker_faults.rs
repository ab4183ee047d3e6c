//! The part of a golden log in which workers fail, hang and crash, an index is built and dropped, and the items of
//! pools move. Random commands rarely get this far.

use std::collections::BTreeMap;

use quorate_coordinator::{
    Binlog, BinlogFile, BinlogKind, BuiltIndex, CollectionId, CoordinatorCommand, CoordinatorReply,
    CopyAction, CopyChange, CreateIndex, DEADLINE_CAPACITY, DataCommand, DataReply, DataType, IndexCommand,
    IndexType, ItemTarget, LoadCollection, OpenSession, PREPARES_CAPACITY, PolicySettings, PoolChange,
    QueryCommand, RowRequest, RunReport, STRICT_CAPACITY, SaveBinlogPaths, SegmentId, SegmentReport,
    SegmentState, Session, WorkCommand, WorkItemId, WorkKind, WorkMove, WorkReport, WorkState, WorkStatus,
    Worker, WorkerId, WorkerKind,
};
use quorate_machine::{CheckedTxn, Command, Machine, Outcome, OwnerCheck, Reply};
use quorate_state::PageRequest;
use quorate_types::limits::{DROPPED_SEGMENT_TTL_MS, INDEX_FAILURES_MAX};
use quorate_types::{Index, LogTime};

use crate::properties::generate::{LogStep, encode_log};

const COLLECTION: &str = "every_type";
const HELD: WorkStatus = WorkStatus::Held { generation: 0 };

struct Script {
    machine: Machine,
    steps: Vec<LogStep>,
    now_ms: u64,
}

/// Continues `steps`, which have created [`COLLECTION`] with 16 shards.
pub(super) fn append_to(steps: Vec<LogStep>) -> Vec<LogStep> {
    let mut machine = Machine::genesis();
    for (index, entry) in (0..).zip(encode_log(&steps)) {
        machine.apply(Index(index), &entry).unwrap();
    }
    let now_ms = machine.image().log_time().0;
    let collection = machine.image().describe_collection("", COLLECTION).unwrap().id;
    let mut script = Script {
        machine,
        steps,
        now_ms,
    };
    script.run_jobs();
    let good = script.open(WorkerKind::DataNode, "good");
    script.attempt(&good, WorkItemId::DataChannel { collection, shard: 0 }, HELD);
    script.build_and_drop_index(&good, collection);
    script.fail_channels(&good, collection);
    script.interrupt_moves();
    script.use_pool();
    script.use_copies();
    script.count_crashes();
    script.update_payload();
    script.keep_deadlines();
    script.steer();
    script.follow_targets();
    // This flags the sessions of all the pools above.
    script.apply(Command::MarkRestored {
        unix_ms: script.now_ms,
        keep_history: true,
    });
    script.steps
}

impl Script {
    fn fail_channels(&mut self, good: &Session, collection: CollectionId) {
        let channel = |shard| WorkItemId::DataChannel { collection, shard };
        let failed = || WorkStatus::Failed { why: "no".into() };
        let bad = self.open(WorkerKind::DataNode, "bad");
        for shard in 1..4 {
            self.attempt(&bad, channel(shard), failed());
            self.attempt(good, channel(shard), HELD);
            self.apply(WorkCommand::Review);
        }
        assert_eq!(self.machine.image().sick_workers().count(), 1);

        self.assign(&bad, channel(4));
        let (worker, advanced_at) = (bad.work_as.unwrap(), self.machine.image().log_time());
        let items = vec![channel(4)];
        self.apply(WorkCommand::TimeOut {
            worker,
            advanced_at,
            items,
        });
        self.assign(&bad, channel(5));
        // A new session under the same name means that the process has crashed.
        let repaired = self.open(WorkerKind::DataNode, "bad");

        for (shard, node) in (7..16).zip([&repaired, good, good].into_iter().cycle()) {
            if self.machine.image().set_aside_work().next().is_none() {
                self.attempt(node, channel(6), failed());
                self.attempt(node, channel(shard), HELD);
            }
        }
        assert_eq!(self.machine.image().set_aside_work().count(), 1);
        self.apply(WorkCommand::Retry { collection: None });
    }

    fn interrupt_moves(&mut self) {
        let [holder, target] = ["q1", "q2"].map(|name| self.open(WorkerKind::QueryNode, name));
        self.apply(QueryCommand::Load(LoadCollection {
            collection: COLLECTION.into(),
            ..LoadCollection::default()
        }));
        self.run_jobs();
        let (_, work) = self
            .machine
            .image()
            .unassigned_work(WorkKind::QueryChannel)
            .next()
            .unwrap();
        self.attempt(&holder, work, HELD);
        let (from, to) = (holder.work_as, target.work_as.unwrap());
        let moves = || vec![WorkMove { work, from, to }];
        self.apply(WorkCommand::Assign { moves: moves() });
        assert_eq!(self.machine.image().work_state(work).unwrap().next, Some(to));
        self.apply(WorkCommand::CancelMoves { moves: moves() });
        self.apply(WorkCommand::Assign { moves: moves() });
        self.apply(CoordinatorCommand::ExpireLeases { ids: vec![target.id] });
    }

    fn build_and_drop_index(&mut self, data_node: &Session, collection: CollectionId) {
        let segments = vec![self.flush_segment(data_node, collection)];
        self.apply(IndexCommand::Create(CreateIndex {
            database: String::new(),
            collection: COLLECTION.into(),
            field: format!("f_{}", DataType::FloatVector),
            name: String::new(),
            index_type: IndexType::AutoIndex,
            metric_type: None,
            params: BTreeMap::new(),
        }));
        self.run_jobs();
        let builder = self.open(WorkerKind::IndexNode, "builder");
        let (_, task) = self
            .machine
            .image()
            .unassigned_work(WorkKind::IndexTask)
            .next()
            .unwrap();
        for _ in 0..INDEX_FAILURES_MAX {
            self.now_ms += 100_000;
            self.attempt(&builder, task, WorkStatus::Failed { why: "no".into() });
        }
        assert_eq!(self.machine.image().failed_builds().count(), 1);
        self.apply(WorkCommand::RetryBuilds { items: vec![task] });
        let files = vec!["f".into()];
        self.attempt(&builder, task, WorkStatus::Built(BuiltIndex { files, bytes: 1 }));
        self.apply(DataCommand::DropSegments { collection, segments });
        let dropped = self.machine.image().list_dropped_indexes(&PageRequest::default());
        assert_eq!(dropped.unwrap().items.len(), 1);
        for elapsed_ms in [1, DROPPED_SEGMENT_TTL_MS - 1, 1] {
            self.now_ms += elapsed_ms;
            self.apply(DataCommand::AwaitPurge { elapsed_ms });
        }
        self.apply(DataCommand::PurgeSegments);
    }

    fn flush_segment(&mut self, node: &Session, collection: CollectionId) -> SegmentId {
        let partitions = self
            .machine
            .image()
            .list_partitions("", COLLECTION, &PageRequest::default());
        let (partition, shard, rows) = (partitions.unwrap().items[0].id, 0, 2_000);
        let wanted = vec![RowRequest {
            collection,
            partition,
            shard,
            rows,
        }];
        let segment = match self.apply(DataCommand::AssignSegment { wanted }) {
            Reply::Coordinator(CoordinatorReply::Data(DataReply::Assigned { rows, .. })) => rows[0].segment,
            other => panic!("{other:?}"),
        };
        let segments = vec![segment];
        self.apply(DataCommand::Flush { collection, segments });
        let files = vec![BinlogFile { field: 1, bytes: 1 }];
        let binlogs = vec![Binlog {
            id: 1,
            kind: BinlogKind::Insert,
            rows,
            files,
        }];
        let segments = vec![SegmentReport {
            segment,
            checkpoint: 1,
            state: Some(SegmentState::Flushed),
            binlogs,
        }];
        self.apply(DataCommand::SaveBinlogPaths(SaveBinlogPaths {
            session: node.id,
            epoch: node.epoch,
            collection,
            shard,
            segments,
        }));
        segment
    }

    fn run_jobs(&mut self) {
        while let Some(job) = self.machine.image().jobs().next() {
            self.apply(WorkCommand::Step(job));
        }
    }

    /// Leaves a pool in which a fenced strict worker still has a deleted item.
    fn use_pool(&mut self) {
        let mut settings = PolicySettings::default();
        settings.move_budget_percent = Some(20);
        self.apply(PoolChange::SetPolicy(settings).in_pool("p"));
        for key in ["kept", "deleted"] {
            self.apply(
                PoolChange::Put {
                    key: key.into(),
                    payload: "payload".into(),
                    weight: 2,
                }
                .in_pool("p"),
            );
        }
        for key in ["kept", "missing"].map(String::from) {
            self.apply(PoolChange::SetWeight { key, weight: 3 }.in_pool("p"));
        }
        let mut worker = self.open(WorkerKind::DataNode, "pooled").worker;
        worker.capacity.insert(STRICT_CAPACITY.into(), 1);
        let join = PoolChange::Join {
            worker,
            ttl_ms: 5_000,
            stopped: None,
        }
        .in_pool("p");
        self.apply(join.clone());
        let pool = self.machine.image().pool("p").unwrap();
        let (session, work) = (
            pool.session_of(WorkerKind::DataNode, "pooled").unwrap(),
            pool.work_of("deleted").unwrap(),
        );
        let moves = vec![WorkMove {
            work,
            from: None,
            to: session.worker_or_session_id(),
        }];
        self.apply(PoolChange::Work(WorkCommand::Assign { moves }).in_pool("p"));
        let token = self
            .machine
            .image()
            .pool("p")
            .unwrap()
            .token(&session, work)
            .unwrap();
        let reports = vec![RunReport {
            token,
            report: WorkReport { work, status: HELD },
        }];
        self.apply(
            PoolChange::Report {
                session: session.id,
                epoch: session.epoch,
                reports,
            }
            .in_pool("p"),
        );
        self.apply(PoolChange::Delete("deleted".into()).in_pool("p"));
        self.apply(CoordinatorCommand::FenceSession(session.id));
        self.apply(join);
    }

    /// Leaves an item that has been promoted, and whose move back waits for a copy.
    fn use_copies(&mut self) {
        let mut settings = PolicySettings::default();
        settings.standbys = Some(1);
        self.apply(PoolChange::SetPolicy(settings).in_pool("c"));
        let (key, payload, weight) = ("k".into(), "payload".into(), 1);
        self.apply(PoolChange::Put { key, payload, weight }.in_pool("c"));
        let pool = |script: &Self| script.machine.image().pool("c").unwrap();
        let [first, second] = ["first", "second"].map(|name| {
            let (mut worker, ttl_ms) = (self.open(WorkerKind::DataNode, name).worker, 5_000);
            worker.capacity.insert(PREPARES_CAPACITY.into(), 1);
            self.apply(
                PoolChange::Join {
                    worker,
                    ttl_ms,
                    stopped: None,
                }
                .in_pool("c"),
            );
            pool(self).session_of(WorkerKind::DataNode, name).unwrap()
        });
        let (owner, worker) = (first.worker_or_session_id(), second.worker_or_session_id());
        let work = pool(self).work_of("k").unwrap();
        let moves = |from, to| vec![WorkMove { work, from, to }];
        let changes = [
            CopyAction::Add,
            CopyAction::TimeOut,
            CopyAction::Add,
            CopyAction::Remove,
            CopyAction::Add,
        ];
        let changes = changes.map(|action| CopyChange { work, worker, action }).to_vec();
        for command in [
            WorkCommand::Assign {
                moves: moves(None, owner),
            },
            WorkCommand::ChangeCopies { changes },
            WorkCommand::Promote {
                moves: moves(Some(owner), worker),
            },
            WorkCommand::Reconnect(owner),
            WorkCommand::Assign {
                moves: moves(Some(worker), owner),
            },
        ] {
            self.apply(PoolChange::Work(command).in_pool("c"));
            let copy = pool(self).work_state(work).unwrap().copy_on(worker);
            let token = pool(self).token(&second, work).or(copy.map(|copy| copy.id));
            let reports = Vec::from_iter(token.map(|token| RunReport {
                token,
                report: WorkReport { work, status: HELD },
            }));
            self.apply(
                PoolChange::Report {
                    session: second.id,
                    epoch: second.epoch,
                    reports,
                }
                .in_pool("c"),
            );
        }
        let item = pool(self).work_state(work).unwrap();
        assert!(item.promoted.is_some() && item.awaits_copy());
    }

    /// Leaves an item that has crashed a copy and three owners, and is set aside.
    fn count_crashes(&mut self) {
        const POOL: &str = "crashes";
        let work = self.put_item(POOL, "payload");
        let [first, second, third, spare] = ["a", "b", "c", "d"].map(|name| self.join(POOL, name));
        self.change_copy(POOL, work, spare, CopyAction::Add);
        self.join(POOL, "d");
        self.change_copy(POOL, work, spare, CopyAction::Remove);
        for to in [first, second, third] {
            let moves = vec![WorkMove { work, from: None, to }];
            self.plan(POOL, WorkCommand::Assign { moves });
            if to == first {
                self.report_ready(POOL, work, to);
            }
            self.apply(CoordinatorCommand::ExpireLeases {
                ids: vec![to.0.into()],
            });
            self.plan(POOL, WorkCommand::Reclaim { worker: to });
        }
        assert_eq!(self.item(POOL, work).crash_count(), 4);
        self.plan(POOL, WorkCommand::ForgetCopyCrashes(work));
        for crashes in [2, 3, 3] {
            let retry_at = LogTime(self.now_ms + 60_000);
            self.plan(
                POOL,
                WorkCommand::SetAside {
                    work,
                    crashes,
                    retry_at,
                },
            );
        }
        assert!(self.item(POOL, work).is_set_aside() && self.item(POOL, work).loads_apart());
    }

    /// Leaves an item whose promoted copy has given way, and whose owner must stop for a new payload.
    fn update_payload(&mut self) {
        const POOL: &str = "updates";
        let mut settings = PolicySettings::default();
        (settings.prepared_updates, settings.set_aside_after_crashes) = (Some(true), Some(5));
        self.apply(PoolChange::SetPolicy(settings).in_pool(POOL));
        let work = self.put_item(POOL, "old");
        let [hung, to] = ["a", "b"].map(|name| self.join(POOL, name));
        for worker in [hung, to] {
            self.change_copy(POOL, work, worker, CopyAction::Add);
            self.report_ready(POOL, work, worker);
        }
        let moves = |from, to| vec![WorkMove { work, from, to }];
        self.plan(
            POOL,
            WorkCommand::Assign {
                moves: moves(None, hung),
            },
        );
        self.plan(
            POOL,
            WorkCommand::GiveWay {
                moves: moves(Some(hung), to),
            },
        );
        self.report_ready(POOL, work, to);
        self.put_item(POOL, "new");
        self.plan(POOL, WorkCommand::RestartOutdated { items: vec![work] });
        let item = self.item(POOL, work);
        assert!(item.holder == Some(to) && item.outdated && item.revoked);
    }

    /// Ends the sessions of three owners that keep a deadline: by a fence, by a namesake, and by a namesake that follows
    /// a stop. Only the last one's lease ends at once.
    fn keep_deadlines(&mut self) {
        for pool in ["fenced", "namesake", "stopped"] {
            let work = self.put_item(pool, "payload");
            let mut worker = self.open(WorkerKind::DataNode, pool).worker;
            worker.capacity.insert(DEADLINE_CAPACITY.into(), 1);
            let join = |stopped| {
                PoolChange::Join {
                    worker: worker.clone(),
                    ttl_ms: 5_000,
                    stopped,
                }
                .in_pool(pool)
            };
            self.apply(join(None));
            let view = self.machine.image().pool(pool).unwrap();
            let owner = view.session_of(WorkerKind::DataNode, pool).unwrap();
            let to = owner.worker_or_session_id();
            let moves = vec![WorkMove { work, from: None, to }];
            self.plan(pool, WorkCommand::Assign { moves });
            self.report_ready(pool, work, to);
            match pool {
                "fenced" => self.apply(CoordinatorCommand::FenceSession(owner.id)),
                "namesake" => self.apply(join(None)),
                _ => self.apply(join(Some(owner.id))),
            };
            let has_lease = self.machine.image().leases().any(|lease| lease.id == owner.id);
            assert_eq!(has_lease, pool != "stopped", "{pool}");
        }
    }

    /// An owner sets its item's value, until the item is deleted and put again.
    fn steer(&mut self) {
        let pool = "steered";
        let (work, to) = (self.put_item(pool, "payload"), self.join(pool, "steered"));
        let moves = vec![WorkMove { work, from: None, to }];
        self.plan(pool, WorkCommand::Assign { moves });
        let token = self
            .machine
            .image()
            .pool(pool)
            .unwrap()
            .owner_token(work)
            .unwrap();
        let set_value = |value: &'static str| {
            let (key, value) = ("k".into(), value.into());
            PoolChange::SetValue { key, value }.in_pool(pool)
        };
        let set_as = |token, value| {
            Command::CheckedTxn(CheckedTxn {
                items: vec![set_value(value)],
                owners: vec![OwnerCheck {
                    pool: pool.into(),
                    key: "k".into(),
                    token,
                }],
                ..CheckedTxn::default()
            })
        };
        for value in ["", "first", "", "second"] {
            self.apply(set_as(token, value));
        }
        self.try_apply(set_as(token + 1, "wrong")).unwrap_err();
        self.apply(PoolChange::Delete("k".into()).in_pool(pool));
        self.apply(set_value("ignored"));
        self.try_apply(set_as(token, "deleted")).unwrap_err();
        self.put_item(pool, "payload");
        self.try_apply(set_as(token, "put again")).unwrap_err();
        self.apply(set_value("kept"));
    }

    /// An item starts only on its target, is prepared on the next one, and is told to wait.
    fn follow_targets(&mut self) {
        let pool = "targeted";
        let work = self.put_item(pool, "payload");
        let (first, second) = (self.join(pool, "first"), self.join(pool, "second"));
        let set_target = |worker: &str, wait_reason: &str| {
            let (worker, wait_reason) = (worker.to_owned(), wait_reason.to_owned());
            let (key, target) = ("k".into(), Some(ItemTarget { worker, wait_reason }));
            PoolChange::SetTarget { key, target }.in_pool(pool)
        };
        let assign = |from, to| WorkCommand::Assign {
            moves: vec![WorkMove { work, from, to }],
        };
        self.try_apply(set_target("", "")).unwrap_err();
        self.apply(set_target("first", ""));
        for (to, holder) in [(second, None), (first, Some(first))] {
            self.plan(pool, assign(None, to));
            assert_eq!(self.item(pool, work).holder, holder);
        }
        self.report_ready(pool, work, first);
        self.apply(set_target("second", ""));
        self.plan(pool, assign(Some(first), second));
        assert!(self.item(pool, work).awaits_copy());
        self.apply(set_target("", "no room"));
        assert!(self.item(pool, work).is_stopping);
    }

    fn put_item(&mut self, pool: &str, payload: &'static str) -> WorkItemId {
        let (key, payload, weight) = ("k".into(), payload.into(), 1);
        self.apply(PoolChange::Put { key, payload, weight }.in_pool(pool));
        self.machine.image().pool(pool).unwrap().work_of("k").unwrap()
    }

    fn item(&self, pool: &str, work: WorkItemId) -> WorkState {
        self.machine.image().pool(pool).unwrap().work_state(work).unwrap()
    }

    fn join(&mut self, pool: &str, name: &str) -> WorkerId {
        let (mut worker, ttl_ms) = (self.open(WorkerKind::DataNode, name).worker, 5_000);
        worker.capacity.insert(PREPARES_CAPACITY.into(), 1);
        self.apply(
            PoolChange::Join {
                worker,
                ttl_ms,
                stopped: None,
            }
            .in_pool(pool),
        );
        self.machine
            .image()
            .pool(pool)
            .unwrap()
            .workers()
            .last()
            .unwrap()
            .id
    }

    fn plan(&mut self, pool: &str, command: WorkCommand) {
        self.apply(PoolChange::Work(command).in_pool(pool));
    }

    fn change_copy(&mut self, pool: &str, work: WorkItemId, worker: WorkerId, action: CopyAction) {
        let changes = vec![CopyChange { work, worker, action }];
        self.plan(pool, WorkCommand::ChangeCopies { changes });
    }

    fn report_ready(&mut self, pool: &str, work: WorkItemId, worker: WorkerId) {
        let view = self.machine.image().pool(pool).unwrap();
        let own = view.session(worker.0.into()).unwrap();
        let copy = self.item(pool, work).copy_on(worker).map(|copy| copy.id);
        let reports = vec![RunReport {
            token: view.token(&own, work).or(copy).unwrap(),
            report: WorkReport { work, status: HELD },
        }];
        let (session, epoch) = (own.id, own.epoch);
        self.apply(
            PoolChange::Report {
                session,
                epoch,
                reports,
            }
            .in_pool(pool),
        );
    }

    fn open(&mut self, kind: WorkerKind, name: &str) -> Session {
        let worker = Worker {
            kind,
            name: name.into(),
            address: "w:1".into(),
            zone: String::new(),
            resource_group: String::new(),
            capacity: BTreeMap::new(),
        };
        self.apply(OpenSession {
            worker,
            ttl_ms: 5_000,
        });
        self.machine.image().session_of(kind, name).unwrap()
    }

    fn assign(&mut self, node: &Session, work: WorkItemId) {
        let (from, to) = (None, node.work_as.unwrap());
        let moves = vec![WorkMove { work, from, to }];
        self.apply(WorkCommand::Assign { moves });
    }

    fn attempt(&mut self, node: &Session, work: WorkItemId, status: WorkStatus) {
        self.assign(node, work);
        let reports = vec![WorkReport { work, status }];
        self.apply(WorkCommand::Report {
            session: node.id,
            epoch: node.epoch,
            reports,
        });
    }

    fn apply(&mut self, command: impl Into<Command>) -> Reply {
        self.try_apply(command).unwrap()
    }

    fn try_apply(&mut self, command: impl Into<Command>) -> Outcome {
        self.now_ms += 3_000;
        let (command, index) = (command.into(), Index(self.steps.len() as u64));
        let applied = self.machine.apply(index, &command.encode(self.now_ms, None));
        self.steps.push(LogStep {
            timestamp_ms: self.now_ms,
            request: None,
            command,
        });
        applied.unwrap().outcome
    }
}

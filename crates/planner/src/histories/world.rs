//! Simulated workers and clocks around the real planner and state machine.

use std::collections::BTreeMap;

use quorate_coordinator::{
    Assignment, BuiltIndex, CollectionId, CoordinatorCommand, Fault, SegmentId, WorkCommand, WorkItemId,
    WorkKind, WorkReport, WorkState, WorkStatus, WorkerState,
};
use quorate_types::{ClockReadings, LogClock, Revision};

use crate::fixture::TestCluster;

/// How many items a worker loads at once.
const CONCURRENCY: usize = 4;

/// A worker process and its supervisor.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    pub(super) zone: &'static str,
    /// What happens to everything that it tries to load or build.
    pub(super) fault: Option<Fault>,
    /// Whether a hang also keeps it from releasing.
    pub(super) hangs_in_release: bool,
    /// How long each item takes.
    pub(super) item_ms: u64,
    pub(super) release_ms: u64,
    /// Whether it reports each item that it begins or advances.
    pub(super) reports_progress: bool,
    /// Whether it reports `Held` as it begins a build, like the Rust client.
    pub(super) confirms_builds: bool,
    /// How long a restart takes. The session expires unless this is 0.
    pub(super) restart_ms: u64,
    pub(super) down_until: u64,
    pub(super) started: BTreeMap<WorkItemId, u64>,
    pub(super) releasing: BTreeMap<WorkItemId, u64>,
}

pub(super) struct World {
    pub(super) cluster: TestCluster,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) collections: Vec<CollectionId>,
    pub(super) bad_segments: BTreeMap<SegmentId, Fault>,
    pub(super) outage: Option<Fault>,
    pub(super) elapsed_ms: u64,
    pub(super) wall_ms: u64,
    pub(super) moves: usize,
    pub(super) crashes: usize,
    clock: LogClock,
    tick_ms: u64,
    /// The revision at which the planner has asked for no further run.
    asleep_at: Option<Revision>,
}

impl World {
    pub(super) fn new(cluster: TestCluster) -> Self {
        let wall_ms = 1_800_000_000_000;
        let mut world = Self {
            cluster,
            nodes: BTreeMap::new(),
            collections: Vec::new(),
            bad_segments: BTreeMap::new(),
            outage: None,
            elapsed_ms: 0,
            wall_ms,
            moves: 0,
            crashes: 0,
            clock: LogClock::new(ClockReadings {
                wall_ms,
                monotonic_ns: 0,
            }),
            tick_ms: 0,
            asleep_at: None,
        };
        world.tick();
        world
    }

    pub(super) fn join(&mut self, name: &str, node: Node) {
        self.nodes.insert(name.to_owned(), node);
        self.restart(name);
    }

    pub(super) fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(name).expect("the node exists")
    }

    pub(super) fn restart(&mut self, name: &str) {
        self.node(name).started.clear();
        self.cluster.add_worker(name, self.nodes[name].zone, &[]);
        self.tick_ms = 50;
    }

    /// Lets the session expire. The supervisor restarts the node after `down_ms`.
    pub(super) fn kill(&mut self, name: &str, down_ms: u64) {
        let ids = self
            .worker(name)
            .and_then(|worker| worker.session)
            .into_iter()
            .collect();
        self.cluster
            .apply(&CoordinatorCommand::ExpireLeases { ids }.into());
        self.node(name).down_until = self.elapsed_ms + down_ms;
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.kill(name, 0);
        self.nodes.remove(name);
    }

    pub(super) fn worker(&self, name: &str) -> Option<WorkerState> {
        let worker = self.cluster.image().worker(self.cluster.worker_ids[name]);
        worker.filter(|worker| worker.session.is_some())
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    pub(super) fn items(&self) -> Vec<(WorkItemId, WorkState)> {
        let (image, mut items) = (self.cluster.image(), Vec::new());
        for kind in WorkKind::ALL {
            for collection in &self.collections {
                items.extend(image.work_items(*kind, *collection));
            }
        }
        items
    }

    pub(super) fn defect(&self, work: WorkItemId) -> Option<Fault> {
        match work {
            WorkItemId::QuerySegment { segment, .. } | WorkItemId::IndexTask { segment, .. } => {
                self.bad_segments.get(&segment).copied()
            }
            _ => None,
        }
    }

    pub(super) fn is_served(&self, work: WorkItemId) -> bool {
        let image = self.cluster.image();
        let is_served = || {
            let holder = image.work_state(work)?.holder?;
            let session = image.session(image.worker(holder)?.session?)?;
            Some(image.assignment(holder, work)?.is_served(session.epoch))
        };
        is_served() == Some(true)
    }

    /// Lets time pass, in longer steps while nothing happens. Then the planner and each worker act once.
    pub(super) fn tick(&mut self) {
        self.elapsed_ms += self.tick_ms;
        self.wall_ms += self.tick_ms;
        let clocks = ClockReadings {
            wall_ms: self.wall_ms,
            monotonic_ns: self.elapsed_ms * 1_000_000,
        };
        self.cluster.now_ms = self.clock.now(clocks, self.cluster.image().log_time()).0;
        let revision = self.cluster.image().revision();
        let plan = self.cluster.dry_run();
        assert!(
            self.asleep_at != Some(revision) || plan.commands.is_empty(),
            "the planner has overslept: {plan:?}"
        );
        if plan.commands.is_empty() && !plan.must_run_again && plan.next_run_at.is_none() {
            self.asleep_at = Some(revision);
        }
        self.moves += plan.moves;
        for command in plan.commands {
            self.cluster.apply(&command.into());
        }
        for name in self.names() {
            match self.worker(&name) {
                Some(worker) => self.work(&name, &worker),
                None if self.nodes[&name].down_until <= self.elapsed_ms => self.restart(&name),
                None => {}
            }
        }
        let is_idle = self.cluster.image().revision() == revision;
        self.tick_ms = if is_idle {
            (self.tick_ms * 3).clamp(100, 2_000)
        } else {
            100
        };
    }

    fn work(&mut self, name: &str, worker: &WorkerState) {
        let (session, now) = (self.cluster.session(worker.id), self.elapsed_ms);
        let is_pending = |assignment: &Assignment| assignment.is_pending(session.epoch);
        let pending: Vec<_> = self
            .cluster
            .image()
            .assignments(worker.id)
            .filter(is_pending)
            .collect();
        assert!(
            worker
                .progress
                .is_none_or(|progress| progress.pending == pending.len() as u64),
            "{worker:?}"
        );
        let started = std::mem::take(&mut self.node(name).started);
        let releasing = std::mem::take(&mut self.node(name).releasing);
        let node = self.nodes[name].clone();
        let (releases, mut loads): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|assignment| assignment.release);
        let mut reports = Vec::new();
        if !(node.hangs_in_release && node.fault == Some(Fault::Hung)) {
            for Assignment { work, .. } in releases {
                let since = releasing.get(&work).copied().unwrap_or(now);
                if now >= since + node.release_ms {
                    let status = WorkStatus::Released;
                    reports.push(WorkReport { work, status });
                    continue;
                }
                self.node(name).releasing.insert(work, since);
                if node.reports_progress {
                    self.cluster.state.record_progress(worker.id, work);
                }
            }
        }
        loads.sort_by_key(|assignment| !started.contains_key(&assignment.work));
        for Assignment { work, generation, .. } in loads.into_iter().take(CONCURRENCY) {
            let since = started.get(&work).copied().unwrap_or(now);
            let fault = node.fault.or(self.outage).or(self.defect(work));
            if now <= since + node.item_ms || fault == Some(Fault::Hung) {
                self.node(name).started.insert(work, since);
                if node.confirms_builds && work.kind().is_task() && since == now {
                    let status = WorkStatus::Held { generation };
                    reports.push(WorkReport { work, status });
                }
                if node.reports_progress && (since == now || fault != Some(Fault::Hung)) {
                    self.cluster.state.record_progress(worker.id, work);
                }
                continue;
            }
            let status = match fault {
                Some(Fault::Crashed) => return self.crash(name),
                Some(_) => WorkStatus::Failed {
                    why: "access denied".to_owned(),
                },
                None if work.kind().is_task() => WorkStatus::Built(BuiltIndex::default()),
                None => WorkStatus::Held { generation },
            };
            reports.push(WorkReport { work, status });
        }
        if !reports.is_empty() {
            let (session, epoch) = (session.id, session.epoch);
            self.cluster.apply(
                &WorkCommand::Report {
                    session,
                    epoch,
                    reports,
                }
                .into(),
            );
        }
    }

    pub(super) fn crash(&mut self, name: &str) {
        self.crashes += 1;
        match self.nodes[name].restart_ms {
            0 => self.restart(name),
            down_ms => self.kill(name, down_ms),
        }
    }

    /// Runs for so many seconds, and calls `watch` after each step.
    pub(super) fn run(&mut self, seconds: u64, mut watch: impl FnMut(&Self)) {
        let end = self.elapsed_ms + seconds * 1_000;
        while self.elapsed_ms < end {
            self.tick();
            watch(self);
        }
    }

    /// Runs until `check` passes, and panics with its error if that takes longer than so many seconds.
    #[track_caller]
    pub(super) fn within(&mut self, seconds: u64, mut check: impl FnMut(&Self) -> Result<(), String>) {
        let end = self.elapsed_ms + seconds * 1_000;
        loop {
            self.tick();
            let Err(error) = check(self) else { return };
            assert!(
                self.elapsed_ms < end,
                "after {seconds} s: {error}\n{}",
                self.describe()
            );
        }
    }

    pub(super) fn describe(&self) -> String {
        let image = self.cluster.image();
        let mut lines = Vec::new();
        for (name, node) in &self.nodes {
            let Some(worker) = self.worker(name) else { continue };
            let loads: Vec<_> = worker.loads.iter().map(|load| load.count).collect();
            let group = image.resource_group_of(worker.id).unwrap_or_default();
            let draining = if worker.draining { "draining" } else { "" };
            lines.push(format!(
                "{name} {} {group} {:?} {} ms {loads:?} {draining}",
                node.zone, node.fault, node.item_ms
            ));
        }
        for (_, faults) in image.worker_faults(self.cluster.now()) {
            lines.push(format!(
                "{} {} {} {} times, sick: {}",
                faults.name, faults.fault, faults.kind, faults.rounds, faults.sick
            ));
        }
        for load in image.loads_after(CollectionId(0)) {
            lines.push(format!(
                "{} replicas: {}",
                load.replicas.len(),
                self.cluster.node_replicas(load.collection)
            ));
        }
        let mut unserved: Vec<_> = self
            .items()
            .into_iter()
            .map(|(work, _)| work)
            .filter(|work| !self.is_served(*work) && self.defect(*work).is_none())
            .collect();
        unserved.dedup_by_key(|work| (work.kind(), work.collection()));
        for explained in crate::explain(&image, self.cluster.now(), &unserved) {
            lines.push(format!("\n{}: {}", explained.work, explained.sentences.join(" ")));
        }
        format!("{}; bad: {:?}", lines.join("; "), self.bad_segments)
    }
}

//! One pool on the real planner and state machine, including the handlers of sessions.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{
    CloseSession, CoordinatorCommand as Command, CoordinatorState, HealthTransition, ItemTarget, LeaseId,
    POOL_WORKER_KIND, PREPARES_CAPACITY, PolicySettings, PoolChange, PoolView, REPORTS_TAKEOVER_CAPACITY,
    RunReport, STRICT_CAPACITY, Session, WorkCommand, WorkItemId, WorkReport, WorkStatus, Worker, WorkerId,
    WorkerUpdate,
};
use quorate_planner::{Limits, Plan, PoolPlanner};
use quorate_types::LogTime;

use crate::control::{Action, Control, Order, Report, SessionId, TTL_MS, Truth};

const START_MS: u64 = 1_000_000;
/// The plans that a leader can commit in one step.
const PLANS_PER_STEP: usize = 3;
/// A planner that sleeps for longer is run anyway, and must find nothing to do.
const SLEEP_CHECK_MS: u64 = 1_000;

#[derive(Default)]
pub(crate) struct Real {
    pub(crate) state: CoordinatorState,
    planner: PoolPlanner,
    plan_at: LogTime,
    planned_at: LogTime,
    /// The runs that a change or the planner's own timer has caused.
    pub(crate) runs: usize,
    pub(crate) prepares: bool,
    /// Whether the workers are from before rule 11 of the protocol.
    pub(crate) hides_takeover: bool,
    /// Workers get these zones in turn.
    pub(crate) zones: Vec<&'static str>,
    /// What a replica would log; `None` to save the time.
    pub(crate) log: Option<Vec<HealthTransition>>,
    pub(crate) items: Vec<WorkItemId>,
    /// The only worker on which each of these items may start; empty for none.
    targets: BTreeMap<usize, String>,
    /// Those of `changed` that were committed before their item got its present target.
    before_target: BTreeSet<(WorkerId, WorkItemId)>,
    sessions: BTreeMap<SessionId, Session>,
    ended: Vec<SessionId>,
    frozen: BTreeSet<SessionId>,
    changed: BTreeSet<(WorkerId, WorkItemId)>,
}

impl Real {
    pub(crate) fn new(level: u32) -> Self {
        let mut state = CoordinatorState::genesis();
        state.metadata.log_time = LogTime(START_MS);
        state.raise_feature_level(level);
        Self {
            state,
            ..Self::default()
        }
    }

    pub(crate) fn with_standbys(mut self, standbys: u64) -> Self {
        let mut settings = PolicySettings::default();
        (settings.standbys, self.prepares) = (Some(standbys), true);
        self.change(PoolChange::SetPolicy(settings));
        self
    }

    /// A worker is named `wINDEX` or `wINDEX-TIME`.
    fn zone_of(&self, name: &str) -> String {
        let index = name[1..].split('-').next().unwrap().parse().unwrap();
        self.zones
            .iter()
            .cycle()
            .nth(index)
            .map_or_else(String::new, |zone| (*zone).to_owned())
    }

    pub(crate) fn pool(&self) -> PoolView {
        self.state.pool("p").unwrap()
    }

    pub(crate) fn change(&mut self, change: PoolChange) {
        self.apply(&Command::Pool(change.in_pool("p")));
    }

    /// `Some("")` lets the item wait.
    pub(crate) fn set_target(&mut self, item: usize, worker: Option<&str>) {
        match worker {
            Some(worker) => self.targets.insert(item, worker.to_owned()),
            None => self.targets.remove(&item),
        };
        let unsent = self.changed.iter().filter(|(_, work)| *work == self.items[item]);
        self.before_target.extend(unsent);
        let target = worker.map(|worker| ItemTarget {
            worker: worker.to_owned(),
            wait_reason: if worker.is_empty() { "told to" } else { "" }.to_owned(),
        });
        let key = item.to_string();
        self.change(PoolChange::SetTarget { key, target });
    }

    pub(crate) fn apply(&mut self, command: &Command) {
        assert!(
            command.feature_level() <= self.state.feature_level(),
            "{command:?}"
        );
        let (_, set) = self.state.apply(command).unwrap();
        if let (Some(log), Some(set)) = (&mut self.log, &set) {
            log.extend(self.state.health_transitions(&set.changes));
        }
        for change in set.iter().flat_map(|set| &set.changes) {
            if let Some(session) = PoolView::ended_session(change) {
                self.sessions.remove(&session.0);
                self.ended.push(session.0);
            }
            for (worker, update) in self.state.worker_updates(change) {
                if let WorkerUpdate::Assignment(work) = update {
                    self.changed.insert((worker, work));
                }
            }
        }
        self.state.metadata.rows.clear_history();
        self.plan_at = LogTime(0);
    }
}

impl Control for Real {
    fn put(&mut self) {
        let key = self.items.len().to_string();
        self.change(PoolChange::Put {
            key: key.clone(),
            payload: Default::default(),
            weight: 1,
        });
        self.items.push(self.pool().work_of(&key).unwrap());
    }

    fn join(&mut self, name: &str, is_strict: bool) -> SessionId {
        let worker = Worker {
            kind: POOL_WORKER_KIND,
            name: name.to_owned(),
            address: String::new(),
            zone: self.zone_of(name),
            resource_group: String::new(),
            capacity: [
                (STRICT_CAPACITY.to_owned(), is_strict.into()),
                (PREPARES_CAPACITY.to_owned(), self.prepares.into()),
                (
                    REPORTS_TAKEOVER_CAPACITY.to_owned(),
                    (!self.hides_takeover).into(),
                ),
            ]
            .into(),
        };
        self.change(PoolChange::Join {
            worker,
            ttl_ms: TTL_MS,
            stopped: None,
        });
        let pool = self.pool();
        let session = pool.session_of(POOL_WORKER_KIND, name).unwrap();
        let (id, worker) = (session.id.0, session.worker_or_session_id());
        self.changed
            .extend(pool.assignments(worker).map(|run| (worker, run.work)));
        self.sessions.insert(id, session);
        id
    }

    fn take_ended(&mut self) -> Vec<SessionId> {
        std::mem::take(&mut self.ended)
    }

    fn expire(&mut self, session: SessionId) {
        self.apply(&Command::ExpireLeases {
            ids: vec![LeaseId(session)],
        });
    }

    fn close(&mut self, session: SessionId) {
        if let Some(&Session { id, epoch, .. }) = self.sessions.get(&session) {
            self.apply(&Command::CloseSession(CloseSession { session: id, epoch }));
        }
    }

    fn drain(&mut self, session: SessionId) {
        if let Some(worker) = self.sessions.get(&session).map(Session::worker_or_session_id) {
            self.change(PoolChange::Work(WorkCommand::Drain {
                worker,
                draining: true,
            }));
        }
    }

    fn holds_back(&self, session: SessionId) -> bool {
        let worker = self.sessions.get(&session).map(Session::worker_or_session_id);
        worker.is_some_and(|worker| self.pool().items_to_drain(worker) > Some(0))
    }

    fn report(&mut self, session: SessionId, all: &[(usize, u64, Report)]) {
        let Some(session) = self.sessions.get(&session) else {
            return;
        };
        let mut reports = Vec::new();
        for &(item, token, report) in all {
            let work = self.items[item];
            let status = match report {
                Report::Loading => {
                    self.planner.record_progress(session.worker_or_session_id(), work);
                    continue;
                }
                Report::Ready => WorkStatus::Held { generation: 0 },
                Report::Stopped => WorkStatus::Released,
                Report::Failed => WorkStatus::Failed { why: "no".to_owned() },
            };
            reports.push(RunReport {
                token,
                report: WorkReport { work, status },
            });
        }
        if !reports.is_empty() {
            self.change(PoolChange::Report {
                session: session.id,
                epoch: session.epoch,
                reports,
            });
        }
    }

    fn disconnect(&mut self, session: SessionId, responded: &[SessionId]) {
        let moves = self.pool().promotions(
            LeaseId(session),
            &responded.iter().map(|id| LeaseId(*id)).collect(),
        );
        if !moves.is_empty() {
            self.change(PoolChange::Work(WorkCommand::Promote { moves }));
        }
    }

    fn set_frozen(&mut self, session: SessionId, is_frozen: bool) {
        if is_frozen {
            self.frozen.insert(session);
        } else {
            self.frozen.remove(&session);
        }
    }

    fn change_leader(&mut self) {
        (self.planner, self.plan_at) = (PoolPlanner::default(), LogTime(0));
    }

    fn plan(&mut self, now: u64, _: &Truth<'_>) -> Vec<Order> {
        let now = LogTime(START_MS + now);
        self.state.metadata.log_time = now;
        for _ in 0..PLANS_PER_STEP {
            let is_asleep = now < self.plan_at;
            if is_asleep && now.0 < self.planned_at.0 + SLEEP_CHECK_MS {
                break;
            }
            let mut plan = Plan::default();
            self.planner
                .extend(&mut plan, &self.state, now, &Limits::default());
            self.planned_at = now;
            if is_asleep {
                assert!(
                    plan.commands.is_empty() && plan.probes.is_empty(),
                    "the planner has overslept: {plan:?}"
                );
                break;
            }
            self.runs += 1;
            self.plan_at = if plan.must_run_again {
                now
            } else {
                plan.next_run_at.unwrap_or(LogTime(u64::MAX))
            };
            for session in plan
                .probes
                .iter()
                .filter(|session| !self.frozen.contains(&session.0))
            {
                self.planner.record_response(*session);
                self.plan_at = now;
            }
            for command in plan.commands {
                self.apply(&command);
            }
        }
        let (pool, before_target) = (self.pool(), std::mem::take(&mut self.before_target));
        let orders = std::mem::take(&mut self.changed)
            .into_iter()
            .filter_map(|(worker, work)| {
                let session = self
                    .sessions
                    .values()
                    .find(|session| session.work_as == Some(worker))?;
                let item = pool.work_state(work).unwrap_or_default();
                let (token, action) = match (pool.assignment(worker, work), item.copy_on(worker)) {
                    (Some(run), _) if run.release => (pool.token(session, work)?, Action::Stop),
                    (Some(_), _) => (pool.token(session, work)?, Action::Run(item.promoted)),
                    (None, Some(copy)) => (copy.id, Action::Prepare),
                    (None, None) => (0, Action::Forget),
                };
                let item = self.items.binary_search(&work).unwrap();
                if let (Action::Run(_) | Action::Prepare, Some(target)) = (action, self.targets.get(&item))
                    && !before_target.contains(&(worker, work))
                {
                    assert_eq!(session.worker.name, *target, "item {item} starts off its target");
                }
                Some(Order {
                    session: session.id.0,
                    item,
                    token,
                    action,
                })
            });
        orders.collect()
    }
}

//! The workers and their load during one planner run.
//!
//! The load includes the moves planned so far, so that a plan of thousands of moves spreads them evenly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_coordinator::{
    CoordinatorState, Crashes, Fault, POOL_KIND, Policy, WorkKind, WorkerFaults, WorkerHealth, WorkerId,
    WorkerKind, WorkerProgress, WorkerState, backoff_end,
};
use quorate_types::LogTime;

use crate::profile::{Utilization, WorkerProfile};
use crate::state::{InFlightMove, PlannerState};

/// After so many failures in a row, a worker is not counted on. An item then also tries the workers that it would
/// otherwise avoid, and gets no new standby.
pub(crate) const STRIKES_MAX: u32 = 3;
/// A worker with so few items is not overloaded, however idle the others are.
const FEW_ITEMS: u64 = 2;

/// A worker with a live session, and its load.
#[derive(Debug, Clone)]
pub(crate) struct LiveWorker {
    pub(crate) id: WorkerId,
    pub(crate) kind: WorkerKind,
    pub(crate) draining: bool,
    pub(crate) profile: Arc<WorkerProfile>,
    /// It includes the moves planned so far.
    pub(crate) progress: Option<WorkerProgress>,
    pub(crate) faults: Vec<WorkerFaults>,
    /// The part of its wait for an outcome in which it has reported progress. Set by `hangs`.
    pub(crate) excused_ms: u64,
    /// The moves to this worker whose items are not ready yet.
    pub(crate) arriving: u64,
    /// Its copies that are not ready yet.
    pub(crate) preparing: u64,
    /// The kinds in which a trial is ready, and when it will have lasted.
    pub(crate) trials: Vec<(WorkKind, LogTime)>,
    /// Set if this may be a crashing worker under a new name: the time from which it may get a trial.
    pub(crate) doubted_until: Option<LogTime>,
    /// Whether the worker that this one may have replaced could load items.
    pub(crate) predecessor_had_worked: bool,
    /// Whether a probe is overdue.
    pub(crate) is_silent: bool,
    pub(crate) items_max: u64,
    /// See [`slot`].
    loads: [Load; WorkKind::ALL.len()],
}

#[derive(Debug, Clone, Copy, Default)]
struct Load {
    count: u64,
    weight: u64,
}

/// The index of a kind's load. Kinds are numbered from 1.
fn slot(kind: WorkKind) -> usize {
    kind.number() as usize - 1
}

/// Every assignment weighs at least 1, or one worker would get all assignments of weight 0.
fn effective_weight(weight: u64) -> u64 {
    weight.max(1)
}

impl LiveWorker {
    fn new(worker: &WorkerState, profile: Arc<WorkerProfile>, items_max: u64) -> Self {
        let mut loads = [Load::default(); WorkKind::ALL.len()];
        for load in &worker.loads {
            let (count, weight) = (load.count, load.weight.max(load.count));
            loads[slot(load.kind)] = Load { count, weight };
        }
        Self {
            id: worker.id,
            kind: worker.kind,
            draining: worker.draining,
            profile,
            progress: worker.progress,
            faults: Vec::new(),
            excused_ms: 0,
            arriving: 0,
            preparing: worker.preparing,
            trials: Vec::new(),
            doubted_until: None,
            predecessor_had_worked: false,
            is_silent: false,
            items_max,
            loads,
        }
    }

    pub(crate) fn faults_in(&self, kind: WorkKind) -> Option<&WorkerFaults> {
        self.faults.iter().find(|faults| faults.kind == kind)
    }

    pub(crate) fn is_sick(&self, kind: WorkKind) -> bool {
        self.faults_in(kind).is_some_and(|faults| faults.sick)
    }

    pub(crate) fn succeeded_at(&self, kind: WorkKind) -> Option<LogTime> {
        self.progress?.succeeded_at(kind)
    }

    /// Whether crashes are all that speaks against the worker, and it has loaded items between them.
    pub(crate) fn only_restarts(&self, kind: WorkKind) -> bool {
        let works = self.succeeded_at(kind).is_some();
        match self.faults_in(kind) {
            Some(faults) => faults.fault == Fault::Crashed && (works || faults.had_worked),
            None => self.doubted_until.is_some() && (works || self.predecessor_had_worked),
        }
    }

    /// Whether a failure on this worker is likely or costly.
    pub(crate) fn is_last_resort(&self, kind: WorkKind) -> bool {
        self.doubted_until.is_some()
            || self.faults_in(kind).is_some_and(|faults| {
                faults.health() >= WorkerHealth::Suspect
                    || faults.fault != Fault::Failed
                    || faults.crashes > 1
            })
    }

    /// Whether a query replica should not count on this worker, whatever the cause.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.faults
            .iter()
            .any(|faults| faults.sick || faults.rounds >= STRIKES_MAX || faults.fault == Fault::Hung)
    }

    /// Whether the session has succeeded in this kind of work, and nothing speaks against it.
    pub(crate) fn is_proven(&self, kind: WorkKind) -> bool {
        self.faults_in(kind).is_none()
            && self.doubted_until.is_none()
            && self
                .progress
                .is_none_or(|progress| progress.succeeded_at(kind).is_some())
    }

    /// The time since the session's first success.
    pub(crate) fn working_ms(&self, now: LogTime) -> u64 {
        match self.progress {
            Some(progress) if !progress.has_succeeded() => 0,
            progress => progress
                .and_then(|progress| progress.first_success_at)
                .map_or(u64::MAX, |at| now.0.saturating_sub(at.0)),
        }
    }

    /// The longest recent wait for a success.
    pub(crate) fn slowest_ms(&self) -> u64 {
        self.progress.map_or(0, |progress| progress.slowest_ms)
    }

    pub(crate) fn pending(&self) -> u64 {
        self.progress.map_or(0, |progress| progress.pending)
    }

    pub(crate) fn count(&self, kind: WorkKind) -> u64 {
        self.loads[slot(kind)].count
    }

    pub(crate) fn total_count(&self) -> u64 {
        self.loads.iter().map(|load| load.count).sum()
    }

    pub(crate) fn utilization(&self, kind: WorkKind) -> Utilization {
        let weight = self.loads[slot(kind)].weight;
        Utilization::new(weight, self.profile.capacity(kind))
    }

    pub(crate) fn utilization_with(&self, kind: WorkKind, weight: u64) -> Utilization {
        let current = self.loads[slot(kind)].weight;
        Utilization::new(
            current.saturating_add(effective_weight(weight)),
            self.profile.capacity(kind),
        )
    }

    pub(crate) fn utilization_without(&self, kind: WorkKind, weight: u64) -> Utilization {
        let current = self.loads[slot(kind)].weight;
        Utilization::new(
            current.saturating_sub(effective_weight(weight)),
            self.profile.capacity(kind),
        )
    }

    pub(crate) fn accepts(&self, kind: WorkKind) -> bool {
        self.kind == kind.worker_kind() && !self.draining
    }
}

/// Indexes of workers, least utilized first.
#[derive(Debug)]
struct Ranking {
    all: BTreeSet<(Utilization, usize)>,
    /// Those that are no last resort.
    preferred: BTreeSet<(Utilization, usize)>,
}

#[derive(Debug)]
pub(crate) struct Workers {
    /// The live workers, sorted by id.
    pub(crate) live: Vec<LiveWorker>,
    /// The workers whose session has ended, and how many assignments each still has.
    pub(crate) lost: Vec<(WorkerId, u64)>,
    /// For each kind of work, the indexes in `live` of the workers that accept it, least utilized first.
    /// Built on first use.
    rankings: BTreeMap<WorkKind, Ranking>,
    now: LogTime,
    /// How many more items moves may stop. Only data channels and the items of pools stop when they move.
    pub(crate) move_budget: u64,
    /// Whether any copies exist or are wanted.
    pub(crate) has_copies: bool,
    /// The policy of data channels, which is that of a pool.
    pub(crate) policy: Policy,
    /// Whether one worker has more than twice its share of them.
    pub(crate) is_lopsided: bool,
    /// The kind and the crashes of the item with the highest count, if they have spread.
    pub(crate) worst_crashes: Option<(WorkKind, Crashes)>,
}

fn worst_crashes(image: &CoordinatorState) -> Option<(WorkKind, Crashes)> {
    let (_, work) = image.most_crashed_work()?;
    let item = image
        .work_state(work)
        .filter(|item| item.last_fault() == Some(Fault::Crashed))?;
    let crashes = item
        .crashes
        .filter(|crashes| crashes.has_spread && crashes.loads.is_none())?;
    Some((work.kind(), crashes))
}

impl Workers {
    pub(crate) fn new(image: &CoordinatorState, now: LogTime, state: &mut PlannerState) -> Self {
        let (mut live, mut lost) = (Vec::with_capacity(state.profiles.len()), Vec::new());
        let policy = image.policy(POOL_KIND);
        let mut has_copies = policy.standbys > 0;
        let mut profiles = std::mem::take(&mut state.profiles).into_iter().peekable();
        state.profiles.reserve(profiles.len());
        for worker in image.workers() {
            has_copies |= worker.copies > 0;
            let Some(session) = worker.session else {
                if image.worker_is_gone(worker.id) {
                    lost.push((worker.id, worker.loads.iter().map(|load| load.count).sum()));
                }
                continue;
            };
            // Its session is about to end or to be resumed, and nothing can move from it or to it until then.
            if worker.disconnected {
                continue;
            }
            while profiles.next_if(|(id, _)| *id < worker.id).is_some() {}
            let cached = profiles.next_if(|(id, profile)| (*id, profile.session) == (worker.id, session));
            let profile = cached.map(|(_, profile)| profile).or_else(|| {
                image
                    .session(session)
                    .map(|session| Arc::new(WorkerProfile::new(session)))
            });
            let Some(profile) = profile else { continue };
            live.push(LiveWorker::new(
                &worker,
                Arc::clone(&profile),
                policy.max_items_per_worker.unwrap_or(u64::MAX),
            ));
            state.profiles.push((worker.id, profile));
        }
        let mut workers = Self {
            live,
            lost,
            rankings: BTreeMap::new(),
            now,
            move_budget: 0,
            has_copies,
            policy,
            is_lopsided: false,
            worst_crashes: worst_crashes(image),
        };
        for worker in &mut workers.live {
            worker.is_silent = state.probes.is_silent(worker.profile.session, now);
        }
        for (worker, faults) in image.worker_faults(now) {
            if let Some(index) = workers.index_of(worker) {
                let worker = &mut workers.live[index];
                worker
                    .trials
                    .extend(image.proven_at(&faults).map(|at| (faults.kind, at)));
                // One restart must not hide later failures, or a query replica would count on the node for ever.
                if !faults.is_one_restart() || (faults.rounds >= STRIKES_MAX && !faults.kind.is_exclusive()) {
                    worker.faults.push(faults);
                }
            }
        }
        for (work, moving) in &state.active_moves {
            workers.count_move(work.kind(), moving);
        }
        let departed: Vec<_> = image.departed_workers(now).collect();
        workers.doubt_newcomers(&departed);
        workers.is_lopsided = workers.has_overloaded_worker(WorkKind::DataChannel);
        workers.overlook_restarts();
        workers.count_transit(image, policy.move_budget_percent);
        workers
    }

    /// While workers crash and do not return, each new one must outlast them before it is trusted.
    fn doubt_newcomers(&mut self, departed: &[WorkerFaults]) {
        for kind in WorkKind::ALL {
            let mut crashed: Vec<_> = departed.iter().filter(|faults| faults.kind == *kind).collect();
            crashed.sort_by_key(|faults| faults.failed_at);
            let [first, .., last] = crashed[..] else { continue };
            for worker in self
                .live
                .iter_mut()
                .filter(|worker| worker.kind == kind.worker_kind())
            {
                let is_newcomer =
                    worker.profile.opened_at.0.saturating_add(worker.profile.ttl_ms) >= first.failed_at.0;
                if is_newcomer && worker.working_ms(self.now) < last.proof_ms {
                    // A worker that was already running at a crash is not its successor, so its wait does not restart.
                    let since = last.failed_at.min(worker.profile.opened_at);
                    worker.doubted_until = Some(backoff_end(since, crashed.len() as u32, 1_000, 60_000));
                    worker.predecessor_had_worked = last.had_worked;
                }
            }
        }
    }

    fn has_overloaded_worker(&self, kind: WorkKind) -> bool {
        // One process that keeps crashing under new names can have several sessions within a TTL.
        let may_be_duplicate = |worker: &LiveWorker| {
            worker.doubted_until.is_some() && self.now.0 < worker.profile.opened_at.0 + worker.profile.ttl_ms
        };
        let workers = || {
            self.live
                .iter()
                .filter(|worker| worker.accepts(kind) && !may_be_duplicate(worker))
        };
        let weights = workers().map(|worker| worker.loads[slot(kind)].weight);
        let capacities = workers().map(|worker| worker.profile.capacity(kind));
        let twice_the_mean = Utilization::new(
            weights.fold(0, u64::saturating_add).saturating_mul(2),
            capacities.fold(0, u64::saturating_add).max(1),
        );
        workers().any(|worker| worker.count(kind) > FEW_ITEMS && worker.utilization(kind) > twice_the_mean)
    }

    /// Trusts the workers that only restart, where distrust would pile the items on one worker or hold up a drain.
    /// Without it, a failover drill leaves 23 of 30 items on one of three workers.
    fn overlook_restarts(&mut self) {
        for &kind in WorkKind::ALL.iter().filter(|kind| !kind.is_task()) {
            let is_piling = self.is_lopsided && kind == WorkKind::DataChannel;
            if !is_piling && !self.drain_lacks_target(kind) {
                continue;
            }
            for worker in &mut self.live {
                if worker.accepts(kind) && worker.only_restarts(kind) {
                    worker.faults.retain(|faults| faults.kind != kind);
                    worker.doubted_until = None;
                }
            }
        }
    }

    fn drain_lacks_target(&self, kind: WorkKind) -> bool {
        let is_target = |worker: &LiveWorker| {
            let is_trusted = worker.faults_in(kind).is_none() && worker.doubted_until.is_none();
            is_trusted && worker.accepts(kind) && !worker.is_silent && worker.count(kind) < worker.items_max
        };
        self.live
            .iter()
            .any(|worker| worker.draining && worker.count(kind) > 0)
            && !self.live.iter().any(is_target)
    }

    fn count_transit(&mut self, image: &CoordinatorState, budget_percent: u64) {
        let (kind, mut stopped) = (WorkKind::DataChannel, 0);
        for (to, work) in image.work_in_transit() {
            stopped += u64::from(work.kind() == kind);
            if let Some(index) = self.index_of(to) {
                self.live[index].arriving += 1;
            }
        }
        let items: u64 = self.live.iter().map(|worker| worker.count(kind)).sum();
        self.move_budget = (items * budget_percent / 100).max(1).saturating_sub(stopped);
    }

    /// Counts a move in flight as if it had completed.
    fn count_move(&mut self, kind: WorkKind, moving: &InFlightMove) {
        if let Some(from) = self.index_of(moving.from) {
            self.remove_load(from, kind, moving.weight);
        }
        let Some(to) = self.index_of(moving.to) else {
            return;
        };
        // An exclusive assignment (one that two workers must never serve at once) reaches the target only
        // after the source has released it, so the stored load of the target does not include it yet.
        if kind.is_exclusive() {
            self.add_load(to, kind, moving.weight);
        }
    }

    pub(crate) fn index_of(&self, id: WorkerId) -> Option<usize> {
        self.live.binary_search_by_key(&id, |worker| worker.id).ok()
    }

    /// Builds the ranking that [`Self::by_load`] returns for a kind. Later changes of load keep it sorted.
    pub(crate) fn sort_by_load(&mut self, kind: WorkKind) {
        let live = &self.live;
        self.rankings.entry(kind).or_insert_with(|| {
            let eligible = live.iter().enumerate().filter(|(_, worker)| worker.accepts(kind));
            let all: BTreeSet<_> = eligible
                .map(|(index, worker)| (worker.utilization(kind), index))
                .collect();
            let preferred = all
                .iter()
                .copied()
                .filter(|(_, index)| !live[*index].is_last_resort(kind))
                .collect();
            Ranking { all, preferred }
        });
    }

    /// The indexes of the workers that accept a kind, least utilized first. Empty until
    /// [`Self::sort_by_load`] is called.
    pub(crate) fn by_load(&self, kind: WorkKind) -> impl DoubleEndedIterator<Item = usize> + use<'_> {
        self.rankings
            .get(&kind)
            .into_iter()
            .flat_map(|ranking| &ranking.all)
            .map(|(_, index)| *index)
    }

    /// Like [`Self::by_load`], but the last resorts follow all others.
    pub(crate) fn by_preference(&self, kind: WorkKind) -> impl Iterator<Item = usize> + use<'_> {
        let preferred = self
            .rankings
            .get(&kind)
            .into_iter()
            .flat_map(|ranking| &ranking.preferred);
        let last_resorts = self
            .by_load(kind)
            .filter(move |index| self.live[*index].is_last_resort(kind));
        preferred.map(|(_, index)| *index).chain(last_resorts)
    }

    pub(crate) fn utilization_range(&self, kind: WorkKind) -> Option<(Utilization, Utilization)> {
        let eligible = self.live.iter().filter(|worker| worker.accepts(kind));
        let mut utilizations = eligible.map(|worker| worker.utilization(kind));
        let first = utilizations.next()?;
        Some(utilizations.fold((first, first), |(least, most), utilization| {
            (least.min(utilization), most.max(utilization))
        }))
    }

    pub(crate) fn add_load(&mut self, index: usize, kind: WorkKind, weight: u64) {
        if let Some(progress) = &mut self.live[index].progress {
            progress.add_pending(1, self.now);
        }
        self.update_load(index, kind, |load| {
            load.count += 1;
            load.weight = load.weight.saturating_add(effective_weight(weight));
        });
    }

    pub(crate) fn remove_load(&mut self, index: usize, kind: WorkKind, weight: u64) {
        self.update_load(index, kind, |load| {
            load.count = load.count.saturating_sub(1);
            load.weight = load.weight.saturating_sub(effective_weight(weight));
        });
    }

    fn update_load(&mut self, index: usize, kind: WorkKind, change: impl Fn(&mut Load)) {
        let worker = &mut self.live[index];
        let before = worker.utilization(kind);
        change(&mut worker.loads[slot(kind)]);
        let after = worker.utilization(kind);
        if let Some(Ranking { all, preferred }) = self.rankings.get_mut(&kind) {
            for ranking in [all, preferred] {
                if ranking.remove(&(before, index)) {
                    ranking.insert((after, index));
                }
            }
        }
    }
}

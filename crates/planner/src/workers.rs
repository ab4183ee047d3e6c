//! The workers and their load during one planner run.
//!
//! The load includes the moves planned so far, so that a plan of thousands of moves spreads them evenly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_machine::{Image, WorkKind, WorkerId, WorkerKind, WorkerState};

use crate::profile::{Utilization, WorkerProfile};
use crate::state::{InFlightMove, PlannerState};

/// A worker with a live session, and its load.
#[derive(Debug, Clone)]
pub(crate) struct LiveWorker {
    pub(crate) id: WorkerId,
    pub(crate) kind: WorkerKind,
    pub(crate) draining: bool,
    pub(crate) profile: Arc<WorkerProfile>,
    loads: BTreeMap<WorkKind, Load>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Load {
    count: u64,
    weight: u64,
}

/// A work without a weight takes something all the same, or one worker would get all of them.
fn weighty(weight: u64) -> u64 {
    weight.max(1)
}

impl LiveWorker {
    fn new(worker: &WorkerState, profile: Arc<WorkerProfile>) -> Self {
        let load = |load: &quorate_machine::WorkLoad| {
            let (count, weight) = (load.count, load.weight.max(load.count));
            (load.kind, Load { count, weight })
        };
        Self {
            id: worker.id,
            kind: worker.kind,
            draining: worker.draining,
            profile,
            loads: worker.loads.iter().map(load).collect(),
        }
    }

    /// How many works of a kind it has.
    pub(crate) fn count(&self, kind: WorkKind) -> u64 {
        self.loads.get(&kind).map_or(0, |load| load.count)
    }

    pub(crate) fn utilization(&self, kind: WorkKind) -> Utilization {
        let weight = self.loads.get(&kind).map_or(0, |load| load.weight);
        Utilization::of(weight, self.profile.size(kind))
    }

    /// How full it would be with a work more.
    pub(crate) fn utilization_with(&self, kind: WorkKind, weight: u64) -> Utilization {
        let has = self.loads.get(&kind).map_or(0, |load| load.weight);
        Utilization::of(has.saturating_add(weighty(weight)), self.profile.size(kind))
    }

    /// How full it would be with a work less.
    pub(crate) fn utilization_without(&self, kind: WorkKind, weight: u64) -> Utilization {
        let has = self.loads.get(&kind).map_or(0, |load| load.weight);
        Utilization::of(has.saturating_sub(weighty(weight)), self.profile.size(kind))
    }

    fn is_for(&self, kind: WorkKind) -> bool {
        self.kind == kind.worker() && !self.draining
    }
}

/// The live workers, and the lost ones that still have assignments.
#[derive(Debug)]
pub(crate) struct WorkerPool {
    /// Those that are there, by id.
    pub(crate) live: Vec<LiveWorker>,
    /// Those that are gone, and how many works each has left.
    pub(crate) gone: Vec<(WorkerId, u64)>,
    /// By kind, for those that were asked for: who takes such works, the least full first.
    orders: BTreeMap<WorkKind, BTreeSet<(Utilization, usize)>>,
}

impl WorkerPool {
    pub(crate) fn new(image: &Image, state: &mut PlannerState) -> Self {
        let (mut live, mut gone) = (Vec::new(), Vec::new());
        let mut profiles = std::mem::take(&mut state.profiles);
        for worker in image.workers() {
            let Some(session) = worker.session else {
                gone.push((worker.id, worker.loads.iter().map(|load| load.count).sum()));
                continue;
            };
            let known = profiles
                .remove(&worker.id)
                .filter(|profile| profile.session == session);
            let profile = known.or_else(|| {
                image
                    .session(session)
                    .map(|session| Arc::new(WorkerProfile::of(session)))
            });
            let Some(profile) = profile else { continue };
            live.push(LiveWorker::new(&worker, Arc::clone(&profile)));
            state.profiles.insert(worker.id, profile);
        }
        let mut pool = Self {
            live,
            gone,
            orders: BTreeMap::new(),
        };
        for (work, moving) in &state.in_flight {
            pool.expect(work.kind(), moving);
        }
        pool
    }

    /// Counts a work on its way as if it had arrived.
    fn expect(&mut self, kind: WorkKind, moving: &InFlightMove) {
        if let Some(from) = self.find(moving.from) {
            self.take(from, kind, moving.weight);
        }
        // One that only one worker may hold is not in the next one's books yet.
        if kind.is_exclusive()
            && let Some(to) = self.find(moving.to)
        {
            self.give(to, kind, moving.weight);
        }
    }

    /// The place of a worker that is there.
    pub(crate) fn find(&self, id: WorkerId) -> Option<usize> {
        self.live.binary_search_by_key(&id, |worker| worker.id).ok()
    }

    /// Puts those who take works of a kind into [`Self::in_order`], from now on.
    pub(crate) fn sort_by_utilization(&mut self, kind: WorkKind) {
        let live = &self.live;
        self.orders.entry(kind).or_insert_with(|| {
            let takes = live.iter().enumerate().filter(|(_, worker)| worker.is_for(kind));
            takes.map(|(at, worker)| (worker.utilization(kind), at)).collect()
        });
    }

    /// The places of those who take works of a kind, the least full first; nobody before they are lined up.
    pub(crate) fn in_order(&self, kind: WorkKind) -> impl DoubleEndedIterator<Item = usize> + use<'_> {
        self.orders.get(&kind).into_iter().flatten().map(|(_, at)| *at)
    }

    /// How full the least full and the fullest of those are who take works of a kind.
    pub(crate) fn extremes(&self, kind: WorkKind) -> Option<(Utilization, Utilization)> {
        let takes = self.live.iter().filter(|worker| worker.is_for(kind));
        let mut utilizations = takes.map(|worker| worker.utilization(kind));
        let first = utilizations.next()?;
        Some(utilizations.fold((first, first), |(least, most), utilization| {
            (least.min(utilization), most.max(utilization))
        }))
    }

    /// A worker gets a work.
    pub(crate) fn give(&mut self, at: usize, kind: WorkKind, weight: u64) {
        self.change(at, kind, |load| {
            load.count += 1;
            load.weight = load.weight.saturating_add(weighty(weight));
        });
    }

    /// A worker loses a work.
    pub(crate) fn take(&mut self, at: usize, kind: WorkKind, weight: u64) {
        self.change(at, kind, |load| {
            load.count = load.count.saturating_sub(1);
            load.weight = load.weight.saturating_sub(weighty(weight));
        });
    }

    fn change(&mut self, at: usize, kind: WorkKind, change: impl Fn(&mut Load)) {
        let worker = &mut self.live[at];
        let before = worker.utilization(kind);
        change(worker.loads.entry(kind).or_default());
        let after = worker.utilization(kind);
        if let Some(order) = self.orders.get_mut(&kind)
            && order.remove(&(before, at))
        {
            order.insert((after, at));
        }
    }
}

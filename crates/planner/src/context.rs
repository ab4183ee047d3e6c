//! The inputs of one planner run, and the moves that its rules have chosen so far.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_machine::{
    CollectionId, Image, QueryReplica, QueryReplicaId, Work, WorkKind, WorkMove, WorkerId, WorkerKind,
};
use quorate_types::LogTime;

use crate::limits::Limits;
use crate::replica_split::{Candidate, divide};
use crate::state::{InFlightMove, PlannerState};
use crate::workers::{LiveWorker, WorkerPool};

/// What the rules of one run share.
pub(crate) struct Context<'a> {
    pub(crate) image: &'a Image,
    pub(crate) now: LogTime,
    pub(crate) limits: &'a Limits,
    pub(crate) pool: WorkerPool,
    pub(crate) moves: Vec<WorkMove>,
    /// A limit stopped a rule: there is more to do at once.
    pub(crate) more: bool,
    /// When there is something to do though nothing changes.
    pub(crate) due: Option<LogTime>,
    /// Workers that are for one replica of a collection, and have something of another one still.
    pub(crate) misplaced: Vec<(usize, CollectionId)>,
    /// Kinds of which this plan places something.
    pub(crate) placed: Vec<WorkKind>,
    /// The resource groups of query nodes, by their places; empty while there is only one group.
    groups: Vec<String>,
    shares: BTreeMap<CollectionId, Rc<ReplicaSplit>>,
    divided: usize,
    /// Who has channels of the same collection or replica, by the workers' places.
    neighbours: BTreeMap<(WorkKind, CollectionId, u64), Vec<usize>>,
}

/// Which workers belong to which replica of a collection.
#[derive(Debug)]
pub(crate) enum ReplicaSplit {
    /// There is one replica: whoever serves no other one may serve it, if it is in this group.
    Sole(Option<String>),
    /// There are several: by the workers' places, whom each is for, and whom it serves.
    Divided(Vec<ReplicaRole>),
    /// This run has divided enough; the next one goes on.
    Later,
}

/// The replica that a worker belongs to, and the one that it currently serves.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReplicaRole {
    /// `None`: it is in another group than all of them.
    pub(crate) replica: Option<QueryReplicaId>,
    pub(crate) serves: Option<QueryReplicaId>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(image: &'a Image, now: LogTime, state: &mut PlannerState, limits: &'a Limits) -> Self {
        state.follow(image, now);
        let pool = WorkerPool::new(image, state);
        let group = |worker: &LiveWorker| match worker.kind {
            WorkerKind::QueryNode => image.resource_group_of(worker.id).unwrap_or_default(),
            _ => String::new(),
        };
        let is_grouped = image.resource_groups().nth(1).is_some();
        let grouped = if is_grouped { &pool.live[..] } else { &[] };
        let groups = grouped.iter().map(group).collect();
        Self {
            image,
            now,
            limits,
            pool,
            moves: Vec::new(),
            more: false,
            due: None,
            misplaced: Vec::new(),
            placed: Vec::new(),
            groups,
            shares: BTreeMap::new(),
            divided: 0,
            neighbours: BTreeMap::new(),
        }
    }

    /// Something is to be done at `at`.
    pub(crate) fn due_at(&mut self, at: LogTime) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Whether this plan has room for another move; if not, there is more to do.
    pub(crate) fn has_capacity(&mut self) -> bool {
        let has_capacity = self.moves.len() < self.limits.moves;
        self.more |= !has_capacity;
        has_capacity
    }

    /// Gives a work to the worker at `to`.
    pub(crate) fn assign(&mut self, work: Work, from: Option<WorkerId>, to: usize, weight: u64) {
        let kind = work.kind();
        let before = from.and_then(|from| self.pool.find(from));
        self.pool.give(to, kind, weight);
        if let Some(before) = before {
            self.pool.take(before, kind, weight);
        }
        if let Some(neighbours) = self.neighbours.get_mut(&neighbourhood(work)) {
            let left = neighbours.iter().position(|at| Some(*at) == before);
            left.map(|left| neighbours.swap_remove(left));
            neighbours.push(to);
        }
        let to = self.pool.live[to].id;
        self.moves.push(WorkMove { work, from, to });
    }

    /// The same for a work that somebody has, and that is watched until it has arrived.
    pub(crate) fn hand_over(
        &mut self,
        state: &mut PlannerState,
        work: Work,
        from: WorkerId,
        to: usize,
        weight: u64,
    ) {
        self.assign(work, Some(from), to, weight);
        let to = self.pool.live[to].id;
        state.in_flight.insert(work, InFlightMove { from, to, weight });
    }

    /// Who is for which replica of a collection.
    pub(crate) fn shares(&mut self, collection: CollectionId) -> Rc<ReplicaSplit> {
        if let Some(shares) = self.shares.get(&collection) {
            return Rc::clone(shares);
        }
        let shares = Rc::new(self.divide(collection));
        if !matches!(*shares, ReplicaSplit::Later) {
            self.shares.insert(collection, Rc::clone(&shares));
        }
        shares
    }

    /// Whether this run has divided workers for as many collections as it may.
    pub(crate) fn is_spent(&self) -> bool {
        self.divided >= self.limits.divided
    }

    /// Whether a worker is in a resource group.
    pub(crate) fn is_in(&self, at: usize, group: &str) -> bool {
        self.groups.get(at).is_none_or(|is_in| is_in == group)
    }

    /// Whether there are several resource groups.
    pub(crate) fn is_grouped(&self) -> bool {
        !self.groups.is_empty()
    }

    fn divide(&mut self, collection: CollectionId) -> ReplicaSplit {
        let load = self.image.load(collection);
        let replicas = load.map_or_else(Vec::new, |load| load.replicas);
        if let [] | [_] = &replicas[..] {
            let group = replicas.into_iter().next().map(|replica| replica.resource_group);
            return ReplicaSplit::Sole(group.filter(|_| self.is_grouped()));
        }
        if self.is_spent() {
            self.more = true;
            return ReplicaSplit::Later;
        }
        self.divided += 1;
        let serving = self.serving(collection);
        let mut shares = vec![ReplicaRole::default(); self.pool.live.len()];
        let mut groups: BTreeMap<&str, Vec<QueryReplicaId>> = BTreeMap::new();
        for QueryReplica { id, resource_group } in &replicas {
            groups.entry(resource_group).or_default().push(*id);
        }
        for (group, replicas) in groups {
            self.divide_group(group, &replicas, collection, &serving, &mut shares);
        }
        for (at, share) in shares.iter().enumerate() {
            if share.serves.is_some() && share.serves != share.replica {
                self.misplaced.push((at, collection));
            }
        }
        ReplicaSplit::Divided(shares)
    }

    fn divide_group(
        &self,
        group: &str,
        replicas: &[QueryReplicaId],
        collection: CollectionId,
        serving: &BTreeMap<WorkerId, QueryReplicaId>,
        shares: &mut [ReplicaRole],
    ) {
        let live = self.pool.live.iter().enumerate();
        let takes = live.filter(|(_, worker)| worker.kind == WorkerKind::QueryNode && !worker.draining);
        let there: Vec<_> = takes.filter(|(at, _)| self.is_in(*at, group)).collect();
        let candidates: Vec<_> = there
            .iter()
            .map(|(_, worker)| Candidate {
                zone: &worker.profile.zone,
                serves: serving.get(&worker.id).copied(),
            })
            .collect();
        let divided = divide(&candidates, replicas, collection.0);
        for (((at, _), candidate), replica) in there.iter().zip(&candidates).zip(divided) {
            let serves = candidate.serves;
            shares[*at] = ReplicaRole { replica, serves };
        }
    }

    /// Who has something of which replica. A small collection is read, for a large one the workers are asked.
    pub(crate) fn serving(&self, collection: CollectionId) -> BTreeMap<WorkerId, QueryReplicaId> {
        let live = &self.pool.live;
        let few = 2 * live.len();
        let kinds = [WorkKind::QueryChannel, WorkKind::QuerySegment];
        let works = kinds
            .into_iter()
            .flat_map(|kind| self.image.works(kind, collection));
        let mut serving = BTreeMap::new();
        for (read, (work, holding)) in works.enumerate() {
            if read == few {
                let served =
                    |worker: &LiveWorker| Some((worker.id, self.image.replica_at(worker.id, collection)?));
                return live.iter().filter_map(served).collect();
            }
            let replica = QueryReplicaId(work.parts().1);
            let workers = [holding.holder, holding.next, holding.former];
            serving.extend(workers.into_iter().flatten().map(|worker| (worker, replica)));
        }
        serving
    }

    /// Whether a channel that moves leaves those of its collection, or of its replica, as much apart as they are.
    pub(crate) fn keeps_apart(&mut self, work: Work, from: usize, to: usize) -> bool {
        if matches!(work.kind(), WorkKind::QuerySegment | WorkKind::IndexTask) {
            return true;
        }
        let neighbours = self.neighbours(work);
        let has = |worker| neighbours.iter().filter(|at| **at == worker).count();
        has(to) < has(from).max(1)
    }

    /// Who has a channel of the same collection, or of the same replica of it, once for each.
    pub(crate) fn neighbours(&mut self, work: Work) -> &[usize] {
        let key = neighbourhood(work);
        let (image, pool) = (self.image, &self.pool);
        self.neighbours.entry(key).or_insert_with(|| {
            let (kind, collection, scope) = key;
            image
                .works_of_scope(kind, collection, scope)
                .flat_map(|(_, holding)| [holding.holder, holding.next])
                .filter_map(|worker| pool.find(worker?))
                .collect()
        })
    }
}

fn neighbourhood(work: Work) -> (WorkKind, CollectionId, u64) {
    let (collection, scope, _) = work.parts();
    (work.kind(), collection, scope)
}

//! The inputs of one planner run, and the moves that its rules have chosen so far.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_coordinator::{
    CollectionId, CoordinatorState, QueryReplica, QueryReplicaId, WorkCommand, WorkItemId, WorkKind,
    WorkMove, WorkerId, WorkerKind,
};
use quorate_types::LogTime;

use crate::limits::Limits;
use crate::replica_split::{Candidate, split_workers};
use crate::state::{InFlightMove, PlannerState};
use crate::workers::{LiveWorker, Workers};

const POLL_INTERVAL_MS: u64 = 500;

/// The state that the planner's rules share during one run. Workers are named by their index in `workers.live`.
/// A replica here is a query replica: one served copy of a loaded collection.
pub(crate) struct Context<'a> {
    pub(crate) image: &'a CoordinatorState,
    pub(crate) now: LogTime,
    pub(crate) limits: &'a Limits,
    pub(crate) workers: Workers,
    pub(crate) moves: Vec<WorkMove>,
    /// The commands about single items, other than moves.
    pub(crate) commands: Vec<WorkCommand>,
    /// Set when a limit has stopped a rule.
    pub(crate) must_run_again: bool,
    /// When to run again even if the state does not change.
    pub(crate) next_run_at: Option<LogTime>,
    pub(crate) cancelled_moves: Vec<WorkMove>,
    /// The collections in which a worker still serves a replica to which it no longer belongs.
    pub(crate) unsettled: BTreeSet<CollectionId>,
    pub(crate) placed_kinds: Vec<WorkKind>,
    /// The resource group of each query node, by worker index. Empty while there is only one group.
    groups: Vec<String>,
    splits: BTreeMap<CollectionId, Rc<ReplicaSplit>>,
    split_count: usize, // The number of collections whose workers this run has divided among replicas.
    /// The indexes of the workers that have channels of each collection or replica.
    channel_workers: BTreeMap<(WorkKind, CollectionId, u64), Vec<usize>>,
}

/// Which workers belong to which replica of a collection.
#[derive(Debug)]
pub(crate) enum ReplicaSplit {
    /// There is one replica. A worker may serve it if it serves no other replica and is in this resource
    /// group, if one is given.
    Single(Option<String>),
    /// There are several replicas. Holds the membership of each worker, by worker index.
    Multiple(Vec<ReplicaMembership>),
    /// This run has reached `Limits::splits_per_plan`, so a later run divides the workers.
    Deferred,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReplicaMembership {
    /// The replica that the worker should serve; `None` if it is in none of the replicas' resource groups.
    pub(crate) replica: Option<QueryReplicaId>,
    pub(crate) serves: Option<QueryReplicaId>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        image: &'a CoordinatorState,
        now: LogTime,
        state: &mut PlannerState,
        limits: &'a Limits,
    ) -> Self {
        state.update_moves(image, now);
        state
            .probes
            .advance(now, |session| image.session(session).is_some());
        let workers = Workers::new(image, now, state);
        let group = |worker: &LiveWorker| match worker.kind {
            WorkerKind::QueryNode => image.resource_group_of(worker.id).unwrap_or_default(),
            _ => String::new(),
        };
        let has_several_groups = image.resource_groups().nth(1).is_some();
        let grouped = if has_several_groups {
            &workers.live[..]
        } else {
            &[]
        };
        let groups = grouped.iter().map(group).collect();
        Self {
            image,
            now,
            limits,
            workers,
            moves: Vec::new(),
            commands: Vec::new(),
            must_run_again: false,
            next_run_at: None,
            cancelled_moves: Vec::new(),
            unsettled: BTreeSet::new(),
            placed_kinds: Vec::new(),
            groups,
            splits: BTreeMap::new(),
            split_count: 0,
            channel_workers: BTreeMap::new(),
        }
    }

    pub(crate) fn run_again_at(&mut self, time: LogTime) {
        self.next_run_at = Some(self.next_run_at.map_or(time, |next| next.min(time)));
    }

    /// Asks for another run soon.
    pub(crate) fn poll(&mut self) {
        self.run_again_at(LogTime(self.now.0.saturating_add(POLL_INTERVAL_MS)));
    }

    pub(crate) fn can_add_move(&mut self) -> bool {
        let can_add_move = self.moves.len() < self.limits.moves_per_plan;
        self.must_run_again |= !can_add_move;
        can_add_move
    }

    pub(crate) fn assign(&mut self, work: WorkItemId, from: Option<WorkerId>, to: usize, weight: u64) {
        let kind = work.kind();
        let before = from.and_then(|from| self.workers.index_of(from));
        self.workers.add_load(to, kind, weight);
        if let Some(before) = before {
            self.workers.remove_load(before, kind, weight);
        }
        if let Some(channel_workers) = self.channel_workers.get_mut(&channel_group_key(work)) {
            let position = channel_workers.iter().position(|index| Some(*index) == before);
            position.map(|position| channel_workers.swap_remove(position));
            channel_workers.push(to);
        }
        let to = self.workers.live[to].id;
        self.moves.push(WorkMove { work, from, to });
    }

    /// Like [`Self::assign`], for an assignment that has a holder. The move is tracked until it completes.
    /// It does not begin while the target has yet to respond to a probe; a later run chooses again.
    pub(crate) fn start_move(
        &mut self,
        state: &mut PlannerState,
        work: WorkItemId,
        from: WorkerId,
        to: usize,
        weight: u64,
    ) {
        if self.would_stop(work, from) {
            if !self.has_responded(state, work, to) {
                return;
            }
            self.workers.move_budget = self.workers.move_budget.saturating_sub(1);
        }
        self.workers.live[to].arriving += 1;
        self.assign(work, Some(from), to, weight);
        let to = self.workers.live[to].id;
        state.active_moves.insert(work, InFlightMove { from, to, weight });
    }

    /// False until the target of a move has responded to a probe, if it needs one.
    pub(crate) fn has_responded(&self, state: &mut PlannerState, work: WorkItemId, to: usize) -> bool {
        !self.needs_probe(work, to)
            || state
                .probes
                .confirm(self.workers.live[to].profile.session, self.now)
    }

    /// Whether this run sets the item aside.
    pub(crate) fn has_new_verdict(&self, item: WorkItemId) -> bool {
        let mut commands = self.commands.iter();
        commands.any(|command| matches!(command, WorkCommand::SetAside { work, .. } if *work == item))
    }

    /// Whether the owner could be stopped without a new report of the target. Only workers that prepare get probes.
    fn needs_probe(&self, work: WorkItemId, to: usize) -> bool {
        let target = &self.workers.live[to];
        target.profile.prepares
            && self
                .image
                .work_state(work)
                .is_some_and(|item| item.copy_on(target.id).is_some() || item.copy_failures.is_some())
    }

    /// Whether a move takes the item out of service.
    pub(crate) fn would_stop(&self, work: WorkItemId, from: WorkerId) -> bool {
        work.kind().is_exclusive()
            && self
                .workers
                .index_of(from)
                .zip(self.image.assignment(from, work))
                .is_some_and(|(index, run)| run.is_served(self.workers.live[index].profile.epoch))
    }

    pub(crate) fn has_budget(&self, kind: WorkKind) -> bool {
        !kind.is_exclusive() || self.workers.move_budget > 0
    }

    pub(crate) fn replica_split(&mut self, collection: CollectionId) -> Rc<ReplicaSplit> {
        if let Some(split) = self.splits.get(&collection) {
            return Rc::clone(split);
        }
        let split = Rc::new(self.split_workers(collection));
        if !matches!(*split, ReplicaSplit::Deferred) {
            self.splits.insert(collection, Rc::clone(&split));
        }
        split
    }

    pub(crate) fn is_split_limit_reached(&self) -> bool {
        self.split_count >= self.limits.splits_per_plan
    }

    pub(crate) fn is_in_group(&self, index: usize, group: &str) -> bool {
        self.groups.get(index).is_none_or(|own| own == group)
    }

    /// A worker's resource group; empty while there is only one.
    pub(crate) fn group(&self, index: usize) -> &str {
        self.groups.get(index).map_or("", String::as_str)
    }

    pub(crate) fn has_several_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    fn split_workers(&mut self, collection: CollectionId) -> ReplicaSplit {
        let load = self.image.load(collection);
        let replicas = load.map_or_else(Vec::new, |load| load.replicas);
        if let [] | [_] = &replicas[..] {
            let group = replicas.into_iter().next().map(|replica| replica.resource_group);
            return ReplicaSplit::Single(group.filter(|_| self.has_several_groups()));
        }
        if self.is_split_limit_reached() {
            self.must_run_again = true;
            return ReplicaSplit::Deferred;
        }
        self.split_count += 1;
        let serving = self.served_replicas(collection);
        let mut memberships = vec![ReplicaMembership::default(); self.workers.live.len()];
        let mut groups: BTreeMap<&str, Vec<QueryReplicaId>> = BTreeMap::new();
        for QueryReplica { id, resource_group } in &replicas {
            groups.entry(resource_group).or_default().push(*id);
        }
        for (group, mut own) in groups {
            own.extend(self.stranded_replicas(group, &own, &replicas, &serving));
            self.divide_group(group, &own, collection, &serving, &mut memberships);
        }
        if memberships
            .iter()
            .any(|member| member.serves.is_some() && member.serves != member.replica)
        {
            self.unsettled.insert(collection);
        }
        ReplicaSplit::Multiple(memberships)
    }

    /// The replicas that occupy nodes which this group's `own` replicas need, and have no node in their own group to
    /// go to. They take part in the split, so that they free the nodes that they can, and stay complete.
    fn stranded_replicas(
        &self,
        group: &str,
        own: &[QueryReplicaId],
        all: &[QueryReplica],
        serving: &BTreeMap<WorkerId, QueryReplicaId>,
    ) -> Vec<QueryReplicaId> {
        if own.len() == all.len() {
            return Vec::new();
        }
        let served_in = |group: &str| -> Vec<_> {
            let nodes = self.workers.live.iter().enumerate().filter(|(index, worker)| {
                worker.accepts(WorkKind::QuerySegment)
                    && !worker.keeps_failing()
                    && self.is_in_group(*index, group)
            });
            nodes
                .map(|(_, worker)| serving.get(&worker.id).copied())
                .collect()
        };
        let here = served_in(group);
        if here
            .iter()
            .filter(|served| served.is_none_or(|id| own.contains(&id)))
            .count()
            >= own.len()
        {
            return Vec::new();
        }
        let is_stranded = |replica: &&QueryReplica| {
            !own.contains(&replica.id)
                && here.contains(&Some(replica.id))
                && served_in(&replica.resource_group)
                    .iter()
                    .all(|served| served.is_some_and(|id| id != replica.id))
        };
        all.iter().filter(is_stranded).map(|replica| replica.id).collect()
    }

    fn divide_group(
        &self,
        group: &str,
        replicas: &[QueryReplicaId],
        collection: CollectionId,
        serving: &BTreeMap<WorkerId, QueryReplicaId>,
        memberships: &mut [ReplicaMembership],
    ) {
        let live = self.workers.live.iter().enumerate();
        let query_nodes = live.filter(|(_, worker)| worker.kind == WorkerKind::QueryNode && !worker.draining);
        let in_group: Vec<_> = query_nodes
            .filter(|(index, _)| self.is_in_group(*index, group))
            .collect();
        let candidates: Vec<_> = in_group
            .iter()
            .map(|(_, worker)| Candidate {
                zone: &worker.profile.zone,
                serves: serving.get(&worker.id).copied(),
                is_unavailable: worker.keeps_failing()
                    || serving
                        .get(&worker.id)
                        .is_some_and(|served| !replicas.contains(served)),
            })
            .collect();
        // Ties go to a different replica in each collection. Scarce workers go to those that are being served.
        let mut replicas = replicas.to_vec();
        let first = (collection.0 % replicas.len() as u64) as usize;
        replicas.rotate_left(first);
        if candidates.len() < replicas.len() {
            replicas.sort_by_key(|replica| !serving.values().any(|served| served == replica));
        }
        let split = split_workers(&candidates, &replicas);
        for (((index, _), candidate), replica) in in_group.iter().zip(&candidates).zip(split) {
            let serves = candidate.serves;
            memberships[*index] = ReplicaMembership { replica, serves };
        }
    }

    /// Returns the replica of a collection that each worker serves. Scans the assignments of a small
    /// collection; for a large one, looks up each worker instead.
    pub(crate) fn served_replicas(&self, collection: CollectionId) -> BTreeMap<WorkerId, QueryReplicaId> {
        let live = &self.workers.live;
        let scan_max = 2 * live.len();
        let kinds = [WorkKind::QueryChannel, WorkKind::QuerySegment];
        let works = kinds
            .into_iter()
            .flat_map(|kind| self.image.work_items(kind, collection));
        let mut serving = BTreeMap::new();
        for (scanned, (work, work_state)) in works.enumerate() {
            if scanned == scan_max {
                let served = |worker: &LiveWorker| {
                    Some((worker.id, self.image.replica_served_by(worker.id, collection)?))
                };
                return live.iter().filter_map(served).collect();
            }
            let replica = QueryReplicaId(work.scope());
            // The current worker, the target of a move, and the previous worker that has yet to release it.
            let workers = [work_state.holder, work_state.next, work_state.former];
            serving.extend(workers.into_iter().flatten().map(|worker| (worker, replica)));
        }
        serving
    }

    /// The workers that have a channel of the same collection or replica as `work`, listed once per channel.
    pub(crate) fn channel_workers(&mut self, work: WorkItemId) -> &[usize] {
        if !work.kind().is_channel() {
            return &[];
        }
        let key = channel_group_key(work);
        let (image, workers) = (self.image, &self.workers);
        self.channel_workers.entry(key).or_insert_with(|| {
            let (kind, collection, scope) = key;
            image
                .work_items_of_scope(kind, collection, scope)
                .map(|(_, work_state)| work_state.next.or(work_state.holder))
                .filter_map(|worker| workers.index_of(worker?))
                .collect()
        })
    }
}

/// The key that the channels of one collection or replica share. `scope` is the replica id, or 0 if none.
fn channel_group_key(work: WorkItemId) -> (WorkKind, CollectionId, u64) {
    let (collection, scope, _) = work.parts();
    (work.kind(), collection, scope)
}

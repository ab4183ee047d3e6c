//! Decides which workers are eligible for an assignment, and picks the best one.
//!
//! All placement rules and the `explain` diagnostics use this module, so they agree. The best worker is the
//! least utilized one. A channel prefers workers that have no other channel of the same collection and
//! replica. An item that has failed prefers the workers on which it has not failed.

use std::rc::Rc;

use quorate_coordinator::{QueryReplicaId, WorkItemId, WorkState};

use crate::context::{Context, ReplicaMembership, ReplicaSplit};

/// After this many failures, an item also tries the workers that it would otherwise avoid.
const FAILURES_BEFORE_LAST_RESORT: u32 = 3;
/// After this many hangs or crashes of one worker, a task waits for another instead of testing it again.
const TRIALS_PER_TASK_MAX: u32 = 8;
/// Below feature level 11, an item does not record where it has failed, and rotates among this many workers.
const RETRY_WORKERS_MAX: usize = 4;

/// Why a worker of the right kind is not eligible for an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ineligible {
    Draining,
    NoFreeSlot,
    Sick,
    /// It has failed recently, and waits for its next attempt.
    Failing,
    /// It must first finish what it is loading or building.
    Busy,
    ServesReplica(QueryReplicaId),
    ReservedFor(QueryReplicaId),
    InOtherGroup,
    /// This planner run has not yet divided the workers among the collection's replicas.
    NotYetConsidered,
}

impl Context<'_> {
    /// The index of the worker that should take an unassigned item, or `None` if the item must wait.
    pub(crate) fn choose_worker(&mut self, work: WorkItemId, state: &WorkState) -> Option<usize> {
        let (kind, now) = (work.kind(), self.now);
        let split = self.replica_split_for(work);
        let channel_workers = self.channel_workers(work).to_vec();
        self.pool.sort_by_load(kind);
        let live = &self.pool.live;
        let eligible = || {
            self.pool
                .by_load(kind)
                .filter(|index| self.why_ineligible(*index, work, &split).is_none())
        };
        let admits = |index: &usize| {
            live[*index].admits_new(kind, now, self.outages.contains(&kind))
                && !(state.needs_idle_worker() && live[*index].pending() > 0)
        };
        if state.failures > 0 && state.failed_on.is_empty() {
            return eligible()
                .filter(admits)
                .take(state.failures as usize % RETRY_WORKERS_MAX + 1)
                .last();
        }
        // Tasks are never moved, so an unassigned task is the only possible trial.
        if kind.is_task() {
            let has_other_option = || eligible().any(|index| live[index].faults.is_empty() && admits(&index));
            let is_trial = |index: &usize| {
                live[*index]
                    .faults_in(kind)
                    .is_some_and(|faults| match &state.failed_on[..] {
                        [] => true,
                        [only] => {
                            only.worker == faults.name
                                && state.interruptions < TRIALS_PER_TASK_MAX
                                && faults.is_widespread()
                                && !has_other_option()
                        }
                        _ => false,
                    })
                    && live[*index].admits_move(kind, now)
            };
            if let Some(index) = eligible().filter(is_trial).find(admits) {
                return Some(index);
            }
        }
        let failed_at = |index: usize| live[index].last_failed(kind, state);
        // An item that may crash workers stays with those that it has hit, if they can show that it is the cause.
        let is_witness = |index: &usize| {
            state.failure_on(&live[*index].profile.name).is_some() && live[*index].is_proven(kind)
        };
        if state.needs_idle_worker() && !state.is_set_aside() && eligible().filter(is_witness).count() >= 2 {
            return eligible().filter(is_witness).find(admits);
        }
        let mut best = None;
        for index in eligible() {
            let (worker, is_busy) = (&live[index], !admits(&index));
            let is_last_resort = worker.is_last_resort(kind);
            let is_avoided = is_last_resort
                && (is_busy
                    || state.failures < FAILURES_BEFORE_LAST_RESORT
                    || !worker.is_retry_due(kind, now));
            // An item waits for a busy worker only if that worker is in good order.
            if is_busy && worker.faults_in(kind).is_some() {
                continue;
            }
            let cost = (
                is_avoided,
                failed_at(index),
                is_last_resort,
                is_busy,
                channel_workers.contains(&index),
            );
            if cost == Default::default() {
                return Some(index);
            }
            if best.is_none_or(|(least, _)| cost < least) {
                best = Some((cost, index));
            }
        }
        let best = best.map(|(_, index)| index).filter(admits)?;
        // Slots are rarely free, so a task that went back to a failing worker would keep missing the others.
        let is_next_in_turn = |index: usize| {
            live[index].pending() > 0
                && failed_at(index) < failed_at(best)
                && !live[index].faults_in(kind).is_some_and(|faults| faults.sick)
        };
        let should_wait =
            kind.is_task() && live[best].faults_in(kind).is_some() && eligible().any(is_next_in_turn);
        (!should_wait).then_some(best)
    }

    /// The index of the worker that should take an item that must leave `from`, or `None` if it must wait.
    pub(crate) fn choose_target(
        &mut self,
        work: WorkItemId,
        state: &WorkState,
        from: usize,
    ) -> Option<usize> {
        let (kind, now) = (work.kind(), self.now);
        let split = self.replica_split_for(work);
        let channel_workers = self.channel_workers(work).to_vec();
        self.pool.sort_by_load(kind);
        let live = &self.pool.live;
        let mut best = None;
        for index in self.pool.by_load(kind) {
            let worker = &live[index];
            let is_blocked = !worker.admits_move(kind, now) && !worker.is_worth_waiting_for(now);
            let is_candidate = index != from
                && (!is_blocked || worker.admits_move_beside_hang(kind, now))
                && !worker.has_just_failed(state, now)
                && self.why_ineligible(index, work, &split).is_none();
            let failed_at = state
                .failure_on(&worker.profile.name)
                .map(|failure| failure.last_at);
            let cost = (
                is_blocked || worker.is_last_resort(kind),
                failed_at,
                channel_workers.contains(&index),
            );
            if is_candidate && best.is_none_or(|(least, _)| cost < least) {
                best = Some((cost, index));
                if cost == Default::default() {
                    break;
                }
            }
        }
        best.map(|(_, index)| index).filter(|index| {
            live[*index].admits_move(kind, now) || live[*index].admits_move_beside_hang(kind, now)
        })
    }

    /// How the workers are divided among the query replicas of the assignment's collection.
    pub(crate) fn replica_split_for(&mut self, work: WorkItemId) -> Rc<ReplicaSplit> {
        match work {
            WorkItemId::QueryChannel { collection, .. } | WorkItemId::QuerySegment { collection, .. } => {
                self.replica_split(collection)
            }
            WorkItemId::DataChannel { .. } | WorkItemId::IndexTask { .. } => {
                Rc::new(ReplicaSplit::Single(None))
            }
        }
    }

    /// The lasting reasons, which do not depend on load or failures. The worker at `index` must be of the right kind for `work`.
    pub(crate) fn why_ineligible(
        &self,
        index: usize,
        work: WorkItemId,
        split: &ReplicaSplit,
    ) -> Option<Ineligible> {
        let worker = &self.pool.live[index];
        if worker.draining {
            return Some(Ineligible::Draining);
        }
        let replica = match work {
            WorkItemId::DataChannel { .. } | WorkItemId::IndexTask { .. } => return None,
            WorkItemId::QueryChannel { replica, .. } | WorkItemId::QuerySegment { replica, .. } => replica,
        };
        let is_other_replica = |id: &QueryReplicaId| *id != replica;
        match split {
            // `Single`: the collection has one replica, which may be confined to a resource group.
            ReplicaSplit::Single(Some(group)) if !self.is_in_group(index, group) => {
                Some(Ineligible::InOtherGroup)
            }
            ReplicaSplit::Single(_) => {
                let served = self.image.replica_served_by(worker.id, work.collection());
                served.filter(is_other_replica).map(Ineligible::ServesReplica)
            }
            ReplicaSplit::Multiple(memberships) => {
                let ReplicaMembership { replica, serves } = memberships[index];
                match (serves.filter(is_other_replica), replica) {
                    (Some(serves), _) => Some(Ineligible::ServesReplica(serves)),
                    (None, None) => Some(Ineligible::InOtherGroup),
                    (None, Some(replica)) => Some(replica)
                        .filter(is_other_replica)
                        .map(Ineligible::ReservedFor),
                }
            }
            ReplicaSplit::Deferred => Some(Ineligible::NotYetConsidered),
        }
    }
}

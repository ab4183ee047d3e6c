//! Decides which workers are eligible for an assignment, and picks the best one.
//!
//! All placement rules and the `explain` diagnostics use this module, so they agree. The best worker is the
//! least utilized one. A channel prefers workers that have no other channel of the same collection and
//! replica. An item that has failed prefers the workers on which it has not failed.

use std::rc::Rc;

use quorate_coordinator::{Fault, QueryReplicaId, WorkItemId, WorkKind, WorkState};
use quorate_types::LogTime;

use crate::admission::SHORT_QUEUE;
use crate::context::{Context, ReplicaMembership, ReplicaSplit};
use crate::workers::{LiveWorker, STRIKES_MAX};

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

/// What happens to an unassigned item.
pub(crate) enum Choice {
    Worker(usize),
    /// It is held back because of its crashes, at most until then.
    WaitUntil(LogTime),
    NoWorker,
}

impl From<Option<usize>> for Choice {
    fn from(index: Option<usize>) -> Self {
        index.map_or(Self::NoWorker, Self::Worker)
    }
}

impl Context<'_> {
    /// The workers that may take the item, whatever their health, least utilized first.
    pub(crate) fn eligible_workers(&mut self, work: WorkItemId) -> Vec<usize> {
        let split = self.replica_split_for(work);
        self.workers.sort_by_load(work.kind());
        let all = self.workers.by_load(work.kind());
        all.filter(|index| self.why_ineligible(*index, work, &split).is_none())
            .collect()
    }

    /// The worker whose copy of the item should be promoted, if any.
    pub(crate) fn choose_copy(&self, kind: WorkKind, state: &WorkState) -> Option<usize> {
        let usable = state.copies.iter().filter_map(|copy| {
            let index = self.workers.index_of(copy.worker)?;
            let worker = &self.workers.live[index];
            let is_doubtful = worker.cannot_load(kind) && (worker.is_sick(kind) || !copy.ready);
            let is_survivor = state
                .crashes
                .as_ref()
                .is_some_and(|crashes| crashes.has_spread && crashes.is_survivor(worker.profile.opened_at));
            let cost = (
                worker.is_silent,
                !copy.ready,
                is_survivor,
                worker.is_last_resort(kind),
                worker.utilization(kind),
            );
            (worker.accepts(kind) && worker.has_free_slot(kind) && !is_doubtful).then_some((cost, index))
        });
        usable
            .min()
            .filter(|_| !state.is_throttled())
            .map(|(_, index)| index)
    }

    /// The index of the worker that should take an unassigned item, or `None` if the item must wait.
    pub(crate) fn choose_worker(&mut self, work: WorkItemId, state: &WorkState) -> Option<usize> {
        if let Some(index) = self.choose_copy(work.kind(), state) {
            return Some(index);
        }
        let (kind, now) = (work.kind(), self.now);
        let split = self.replica_split_for(work);
        let channel_workers = self.channel_workers(work).to_vec();
        self.workers.sort_by_load(kind);
        let live = &self.workers.live;
        let is_eligible = |index: &usize| self.why_ineligible(*index, work, &split).is_none();
        let eligible = || self.workers.by_load(kind).filter(is_eligible);
        let has_slot = |index: &usize| live[*index].has_free_slot(kind);
        // Tasks are never moved, so an unassigned task is the only possible trial.
        let needs_trial = |worker: &LiveWorker| {
            let is_fair = match &state.failed_on[..] {
                [] => true,
                [only] => {
                    only.fault != Fault::Hung
                        && state.failures <= 2
                        && worker
                            .faults_in(kind)
                            .is_some_and(|faults| faults.name == only.worker && faults.suspected_at.is_some())
                }
                _ => false,
            };
            is_fair && worker.is_last_resort(kind) && worker.pending() == 0 && worker.admits_move(kind, now)
        };
        if kind.is_task()
            && let Some(index) = eligible().find(|index| needs_trial(&live[*index]))
        {
            return Some(index);
        }
        let errors = state
            .failures
            .saturating_sub(state.interruptions)
            .saturating_sub(state.run_crashes());
        let tries_all = errors >= STRIKES_MAX;
        let is_busy = |index: usize| state.is_throttled() && !live[index].admits_throttled(state);
        let mut best = None;
        let candidates = self.workers.by_preference(kind).filter(is_eligible);
        // A task frees its slot, so a better worker is worth the wait.
        for index in candidates.filter(|index| kind.is_task() || has_slot(index)) {
            let worker = &live[index];
            // Another hang costs a whole deadline, so a sick worker, which may have been repaired, is no worse.
            let has_hung = worker.has_timed_out(state) && worker.faults_in(kind).is_some();
            let is_last_resort = has_hung || worker.is_last_resort(kind);
            let cost = (
                is_last_resort && !tries_all,
                !tries_all && (has_hung || worker.is_sick(kind)),
                is_busy(index) && !kind.is_task(),
                worker
                    .last_failed(state)
                    .map(|at| (worker.pending() / (2 * SHORT_QUEUE), at)),
                is_last_resort,
                !has_slot(&index),
                channel_workers.contains(&index),
            );
            let rank = (cost, worker.utilization(kind), index);
            if best.is_none_or(|least| rank < least) {
                best = Some(rank);
            }
            // No later candidate can cost less than this.
            let only_last_resorts = worker.is_last_resort(kind);
            if cost
                == (
                    only_last_resorts && !tries_all,
                    false,
                    false,
                    None,
                    only_last_resorts,
                    false,
                    false,
                )
            {
                break;
            }
        }
        best.map(|(_, _, index)| index)
            .filter(|index| has_slot(index) && !is_busy(*index))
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
        self.workers.sort_by_load(kind);
        let live = &self.workers.live;
        let mut best = None;
        for index in self.workers.by_load(kind) {
            let worker = &live[index];
            let is_candidate = index != from
                && worker.admits_move_from(&live[from], kind, now)
                && !worker.has_just_failed(state, now)
                && self.why_ineligible(index, work, &split).is_none();
            let failed_at = worker.last_failed(state);
            let cost = (
                worker.is_last_resort(kind),
                failed_at,
                !state.copies.is_empty() && !state.copy_on(worker.id).is_some_and(|copy| copy.ready),
                channel_workers.contains(&index),
            );
            if is_candidate && best.is_none_or(|(least, _)| cost < least) {
                best = Some((cost, index));
                if cost == Default::default() {
                    break;
                }
            }
        }
        best.map(|(_, index)| index)
    }

    /// A target that has yet to prove itself, for an item whose holder is no longer eligible. It gets a few at a time.
    pub(crate) fn choose_unproven_target(&mut self, work: WorkItemId, state: &WorkState) -> Option<usize> {
        let index = self.choose_worker(work, state)?;
        let (worker, now) = (&self.workers.live[index], self.now);
        let has_failed_move = state.failing_since.is_none() && worker.has_just_failed(state, now);
        let has_ready_trial = worker.has_ready_trial(work.kind());
        let is_working = worker
            .faults_in(work.kind())
            .map_or(worker.doubted_until.is_some(), |faults| {
                has_ready_trial && (now >= faults.retry_at() || faults.fault == Fault::Crashed)
            });
        (is_working && !has_failed_move && worker.arriving < SHORT_QUEUE).then_some(index)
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
        let worker = &self.workers.live[index];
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

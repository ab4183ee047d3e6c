//! Decides which workers are eligible for an assignment, and picks the best one.
//!
//! All placement rules and the `explain` diagnostics use this module, so they agree. The best worker is the
//! least utilized one. A channel prefers workers that have no other channel of the same collection and
//! replica. After a failure the next best worker is tried, and after several failures the best one again.

use std::rc::Rc;

use quorate_coordinator::{QueryReplicaId, Work};

use crate::context::{Context, ReplicaRole, ReplicaSplit};

/// A failing assignment rotates among this many workers.
const TRIED_MAX: usize = 4;

/// Why a worker of the right kind is not eligible for an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    Draining,
    NoFreeSlot,
    /// The worker already serves this other query replica of the collection.
    Serves(QueryReplicaId),
    /// The worker is set aside for this other query replica of the collection.
    ReservedFor(QueryReplicaId),
    /// The worker is not in the replica's resource group.
    OtherGroup,
    /// This planner run has not yet divided the workers among the collection's replicas.
    Deferred,
}

impl Context<'_> {
    /// Returns the index of the worker that should take an assignment that has failed `failures` times, or
    /// `None` if no worker can.
    pub(crate) fn choose(&mut self, work: Work, failures: u32) -> Option<usize> {
        let kind = work.kind();
        let split = self.split_for(work);
        let channel_workers = match work {
            Work::DataChannel { .. } | Work::QueryChannel { .. } => self.channel_workers(work).to_vec(),
            Work::QuerySegment { .. } | Work::IndexTask { .. } => Vec::new(),
        };
        self.pool.sort_by_utilization(kind);
        let is_eligible = |index: &usize| self.obstacle(*index, work, &split).is_none();
        let tries = failures as usize % TRIED_MAX + 1;
        let is_preferred = |index: &usize| !channel_workers.contains(index) && is_eligible(index);
        let best = self.pool.in_order(kind).filter(is_preferred).take(tries).last();
        best.or_else(|| self.pool.in_order(kind).filter(is_eligible).take(tries).last())
    }

    /// How the workers are divided among the query replicas of the assignment's collection.
    pub(crate) fn split_for(&mut self, work: Work) -> Rc<ReplicaSplit> {
        match work {
            Work::QueryChannel { collection, .. } | Work::QuerySegment { collection, .. } => {
                self.split(collection)
            }
            Work::DataChannel { .. } | Work::IndexTask { .. } => Rc::new(ReplicaSplit::Single(None)),
        }
    }

    /// Why the worker at `index`, which is of the right kind, cannot take an assignment.
    pub(crate) fn obstacle(&self, index: usize, work: Work, split: &ReplicaSplit) -> Option<Obstacle> {
        let worker = &self.pool.live[index];
        if worker.draining {
            return Some(Obstacle::Draining);
        }
        let replica = match work {
            Work::DataChannel { .. } => return None,
            Work::IndexTask { .. } => {
                return (worker.count(work.kind()) >= worker.profile.slots).then_some(Obstacle::NoFreeSlot);
            }
            Work::QueryChannel { replica, .. } | Work::QuerySegment { replica, .. } => replica,
        };
        let is_other_replica = |id: &QueryReplicaId| *id != replica;
        match split {
            // `Single`: the collection has one replica, which may be confined to a resource group.
            ReplicaSplit::Single(Some(group)) if !self.is_in_group(index, group) => {
                Some(Obstacle::OtherGroup)
            }
            ReplicaSplit::Single(_) => {
                let served = self.image.replica_at(worker.id, work.collection());
                served.filter(is_other_replica).map(Obstacle::Serves)
            }
            ReplicaSplit::Multiple(roles) => {
                let ReplicaRole { replica, serves } = roles[index];
                match (serves.filter(is_other_replica), replica) {
                    (Some(serves), _) => Some(Obstacle::Serves(serves)),
                    (None, None) => Some(Obstacle::OtherGroup),
                    (None, Some(replica)) => {
                        Some(replica).filter(is_other_replica).map(Obstacle::ReservedFor)
                    }
                }
            }
            ReplicaSplit::Deferred => Some(Obstacle::Deferred),
        }
    }
}

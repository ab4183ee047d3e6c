//! Decides which workers are eligible for an assignment, and picks the best one.
//!
//! All placement rules and the `explain` diagnostics use this module, so they agree. The best worker is the
//! least utilized one. A channel prefers workers that have no other channel of the same collection and
//! replica. After a failure the next best worker is tried, and after several failures the best one again.

use std::rc::Rc;

use quorate_coordinator::{QueryReplicaId, WorkItemId};

use crate::context::{Context, ReplicaMembership, ReplicaSplit};

/// An assignment that keeps failing rotates among this many workers.
const RETRY_WORKERS_MAX: usize = 4;

/// Why a worker of the right kind is not eligible for an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ineligible {
    Draining,
    NoFreeSlot,
    ServesReplica(QueryReplicaId),
    ReservedFor(QueryReplicaId),
    InOtherGroup,
    /// This planner run has not yet divided the workers among the collection's replicas.
    NotYetConsidered,
}

impl Context<'_> {
    /// Returns the index of the worker that should take an assignment that has failed `failures` times, or
    /// `None` if no worker can.
    pub(crate) fn choose_worker(&mut self, work: WorkItemId, failures: u32) -> Option<usize> {
        let kind = work.kind();
        let split = self.replica_split_for(work);
        let channel_workers = match work {
            WorkItemId::DataChannel { .. } | WorkItemId::QueryChannel { .. } => {
                self.channel_workers(work).to_vec()
            }
            WorkItemId::QuerySegment { .. } | WorkItemId::IndexTask { .. } => Vec::new(),
        };
        self.pool.sort_by_load(kind);
        let is_eligible = |index: &usize| self.why_ineligible(*index, work, &split).is_none();
        let tries = failures as usize % RETRY_WORKERS_MAX + 1;
        let is_preferred = |index: &usize| !channel_workers.contains(index) && is_eligible(index);
        let best = self.pool.by_load(kind).filter(is_preferred).take(tries).last();
        best.or_else(|| self.pool.by_load(kind).filter(is_eligible).take(tries).last())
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

    /// The worker at `index` must be of the right kind for `work`.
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
            WorkItemId::DataChannel { .. } => return None,
            WorkItemId::IndexTask { .. } => {
                return (worker.count(work.kind()) >= worker.profile.slots).then_some(Ineligible::NoFreeSlot);
            }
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

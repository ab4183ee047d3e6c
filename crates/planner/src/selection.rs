//! Decides which workers are eligible for an assignment, and picks the best one.
//!
//! All rules and `explain` use this module, so they agree. The best worker is the least utilized one. A
//! channel prefers workers that have no other channel of the same collection and replica. After a failure the
//! next best worker is tried, and after several failures the best one again.

use std::rc::Rc;

use quorate_machine::{QueryReplicaId, Work};

use crate::context::{Context, ReplicaRole, ReplicaSplit};

/// A work that fails goes round among so many workers.
const TRIED_MAX: usize = 4;

/// Why a worker of the right kind is not eligible for an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// It is being emptied.
    Draining,
    /// It builds as many indexes as it has slots.
    NoSlot,
    /// It has something of another replica.
    Serves(QueryReplicaId),
    /// It is for another replica.
    IsFor(QueryReplicaId),
    /// It is in another resource group.
    Group,
    /// This run has not come to it.
    Later,
}

impl Context<'_> {
    /// The place of the worker that is to take a work which failed so often; `None` when nobody can.
    pub(crate) fn choose(&mut self, work: Work, failures: u32) -> Option<usize> {
        let kind = work.kind();
        let shares = self.shares_for(work);
        let neighbours = match work {
            Work::DataChannel { .. } | Work::QueryChannel { .. } => self.neighbours(work).to_vec(),
            Work::QuerySegment { .. } | Work::IndexTask { .. } => Vec::new(),
        };
        self.pool.sort_by_utilization(kind);
        let may = |at: &usize| self.obstacle(*at, work, &shares).is_none();
        let tries = failures as usize % TRIED_MAX + 1;
        let apart = |at: &usize| !neighbours.contains(at) && may(at);
        let best = self.pool.in_order(kind).filter(apart).take(tries).last();
        best.or_else(|| self.pool.in_order(kind).filter(may).take(tries).last())
    }

    /// The division that matters to a work.
    pub(crate) fn shares_for(&mut self, work: Work) -> Rc<ReplicaSplit> {
        match work {
            Work::QueryChannel { collection, .. } | Work::QuerySegment { collection, .. } => {
                self.shares(collection)
            }
            Work::DataChannel { .. } | Work::IndexTask { .. } => Rc::new(ReplicaSplit::Sole(None)),
        }
    }

    /// Why the worker at `at`, which is of the right kind, does not get a work.
    pub(crate) fn obstacle(&self, at: usize, work: Work, shares: &ReplicaSplit) -> Option<Obstacle> {
        let worker = &self.pool.live[at];
        if worker.draining {
            return Some(Obstacle::Draining);
        }
        let replica = match work {
            Work::DataChannel { .. } => return None,
            Work::IndexTask { .. } => {
                return (worker.count(work.kind()) >= worker.profile.slots).then_some(Obstacle::NoSlot);
            }
            Work::QueryChannel { replica, .. } | Work::QuerySegment { replica, .. } => replica,
        };
        let another = |has: &QueryReplicaId| *has != replica;
        match shares {
            ReplicaSplit::Sole(Some(group)) if !self.is_in(at, group) => Some(Obstacle::Group),
            ReplicaSplit::Sole(_) => {
                let served = self.image.replica_at(worker.id, work.collection());
                served.filter(another).map(Obstacle::Serves)
            }
            ReplicaSplit::Divided(shares) => {
                let ReplicaRole { replica, serves } = shares[at];
                match (serves.filter(another), replica) {
                    (Some(serves), _) => Some(Obstacle::Serves(serves)),
                    (None, None) => Some(Obstacle::Group),
                    (None, Some(replica)) => Some(replica).filter(another).map(Obstacle::IsFor),
                }
            }
            ReplicaSplit::Later => Some(Obstacle::Later),
        }
    }
}

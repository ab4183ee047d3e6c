//! Reads of the copies of a pool's items.

use std::collections::{BTreeMap, BTreeSet};

use crate::object_id::{LeaseId, WorkerId};
use crate::session::Session;
use crate::state::CoordinatorState;
use crate::work::command::WorkMove;
use crate::work::failure::Fault;
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::policy::POOL_KIND;
use crate::work::row::{COPIES, WORK_ITEMS, keys, scan};
use crate::work::state::WorkState;

impl CoordinatorState {
    /// The items of which a worker has a copy.
    pub fn copies(&self, worker: WorkerId) -> impl Iterator<Item = WorkItemId> + use<'_> {
        keys(&self.metadata.rows, COPIES.prefix(worker)).map(|(_, work): (WorkerId, _)| work)
    }

    /// How many items a draining worker has yet to hand over; `None` unless it drains. After its last run, these are
    /// the items whose owners are stopping for its copies.
    pub fn items_to_drain(&self, id: WorkerId) -> Option<u64> {
        let runs = self
            .worker(id)
            .filter(|worker| worker.draining)?
            .load(POOL_KIND)
            .count;
        if runs > 0 {
            return Some(runs);
        }
        let items = self.copies(id).filter_map(|work| self.work_state(work));
        let arriving = items.filter(|item| item.next == Some(id) && !item.awaits_copy());
        Some(arriving.count() as u64)
    }

    /// All work items of a kind in key order, resuming after `after`.
    pub fn work_items_after(
        &self,
        kind: WorkKind,
        after: Option<WorkItemId>,
    ) -> impl Iterator<Item = (WorkItemId, WorkState)> + use<'_> {
        let after = after.map(|work| WORK_ITEMS.key(work));
        scan(&self.metadata.rows, WORK_ITEMS.prefix(kind), after.as_deref())
    }

    /// The sessions that have a ready copy of this one's items; none if it gets only the ordinary grace.
    pub fn standby_peers(&self, owner: LeaseId) -> Vec<Session> {
        let is_eligible = |own: &Session| own.worker.prepares() && own.worker.allows_overlap();
        let has_standbys = self.policy(POOL_KIND).standbys > 0;
        let Some(own) = self.session(owner).filter(|own| has_standbys && is_eligible(own)) else {
            return Vec::new();
        };
        let holders: BTreeSet<_> = self
            .assignments(own.worker_or_session_id())
            .filter_map(|run| self.work_state(run.work))
            .flat_map(|item| item.copies)
            .filter(|copy| copy.ready)
            .map(|copy| copy.worker)
            .collect();
        holders
            .into_iter()
            .filter_map(|holder| self.session(self.worker(holder)?.session?))
            .filter(|peer| peer.id != owner && peer.worker.prepares())
            .collect()
    }

    /// The moves from a disconnected owner to the ready copies of the peers that have responded since.
    pub fn promotions(&self, owner: LeaseId, responded: &BTreeSet<LeaseId>) -> Vec<WorkMove> {
        let peers = self.standby_peers(owner);
        let present = peers.iter().filter(|peer| responded.contains(&peer.id));
        let mut targets: BTreeMap<_, _> = present
            .map(|peer| (peer.worker_or_session_id(), peer.opened_at))
            .collect();
        let from = self.session(owner).and_then(|session| session.work_as);
        let Some(worker) = from.filter(|_| !targets.is_empty()) else {
            return Vec::new();
        };
        // A ready copy shows that a worker which has crashed is up again.
        for sick in self.sick_workers().filter(|sick| sick.fault != Fault::Crashed) {
            targets.remove(&sick.worker);
        }
        let mut moves = Vec::new();
        for work in self.assignments(worker).map(|run| run.work) {
            let item = self.work_state(work).unwrap_or_default();
            let is_survivor = |id: &WorkerId| {
                item.crashes
                    .as_ref()
                    .is_some_and(|crashes| crashes.is_survivor(targets[id]))
            };
            let ready = item
                .copies
                .iter()
                .filter(|copy| copy.ready && targets.contains_key(&copy.worker));
            let to = ready.map(|copy| copy.worker).min_by_key(is_survivor);
            moves.extend(to.map(|to| WorkMove { work, from, to }));
        }
        moves
    }
}

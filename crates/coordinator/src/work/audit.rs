//! Audits the assignment tables. It recomputes the assignments, the workers' loads and the queue of
//! unassigned items from the work items (channels, segments and index tasks), and compares the stored rows.

use std::collections::BTreeMap;

use quorate_state::{FixedKey, Inconsistency, TableTag};

use super::drains::DRAINS;
use super::faults::FAULTS;
use super::item::{WorkItemId, WorkKind};
use super::job;
use super::policy::POLICY;
use super::row::{
    ASSIGNMENTS, Assignment, COPIES, CRASHED, IN_TRANSIT, OUTDATED, REVIEWS, SET_ASIDE, UNASSIGNED,
    WORK_ITEMS, crashed_key, off_target_key, outdated_key, queue_key, review_key, transit_key,
};
use super::state::WorkState;
use super::target::OFF_TARGET;
use super::worker::{self, WorkLoad, WorkerState};
use crate::object_id::{LeaseId, WorkerId};

#[derive(Default)]
pub(crate) struct WorkAudit {
    work_items: Vec<(WorkItemId, WorkState)>,
    assignments: BTreeMap<(WorkerId, WorkItemId), Assignment>,
    unassigned: Vec<Vec<u8>>,
    set_aside: Vec<Vec<u8>>,
    listed: Vec<Vec<u8>>,
    workers: BTreeMap<WorkerId, WorkerState>,
}

impl WorkAudit {
    /// Records a row. Returns `None` if it cannot be decoded.
    pub(crate) fn visit_row(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match TableTag::of(key)? {
            TableTag::Work => {
                let work_state = WORK_ITEMS.decode(key, value)?;
                self.work_items.push((WorkItemId::read(&key[1..])?.0, work_state));
            }
            TableTag::Assignment => {
                let (assigned, _) = <(WorkerId, WorkItemId)>::read(&key[1..])?;
                self.assignments.insert(assigned, ASSIGNMENTS.decode(key, value)?);
            }
            TableTag::UnassignedWork => {
                UNASSIGNED.decode(key, value)?;
                self.unassigned.push(key.to_vec());
            }
            TableTag::Worker => {
                let worker = worker::decode_row(key, value)?;
                self.workers.insert(worker.id, worker);
            }
            TableTag::WorkerFaults => FAULTS.decode(key, value).map(drop)?,
            TableTag::SetAsideWork => {
                SET_ASIDE.decode(key, value)?;
                self.set_aside.push(key.to_vec());
            }
            TableTag::WorkInTransit | TableTag::WorkReview => {
                IN_TRANSIT.decode(key, value).or(REVIEWS.decode(key, value))?;
                self.listed.push(key.to_vec());
            }
            TableTag::CrashedWork | TableTag::OutdatedWork => {
                CRASHED.decode(key, value).or(OUTDATED.decode(key, value))?;
                self.listed.push(key.to_vec());
            }
            TableTag::OffTargetWork => {
                OFF_TARGET.decode(key, value)?;
                self.listed.push(key.to_vec());
            }
            TableTag::WorkCopy => {
                COPIES.decode(key, value)?;
                self.listed.push(key.to_vec());
            }
            TableTag::Policy => POLICY.decode(key, value).map(drop)?,
            TableTag::DrainedProcess => DRAINS.decode(key, value).map(drop)?,
            TableTag::Job => job::is_valid_row(key, value).then_some(())?,
            _ => return None,
        }
        Some(())
    }

    /// Compares the recorded rows with what the work items imply, and the worker rows with `sessions`.
    pub(crate) fn check(&mut self, sessions: &[(WorkerId, LeaseId)]) -> Result<(), Inconsistency> {
        let inconsistent = |what, id: u64| Err(Inconsistency::Object { what, id });
        let mut loads: BTreeMap<(WorkerId, WorkKind), (u64, u64)> = BTreeMap::new();
        let mut unassigned = Vec::new();
        for (work, work_state) in &self.work_items {
            let kind = work.kind();
            for (worker, must_release) in work_state.assigned_workers(kind.is_exclusive()) {
                let is_valid = self.assignments.remove(&(worker, *work)).is_some_and(|actual| {
                    (actual.release, actual.generation) == (must_release, work_state.generation)
                });
                if !is_valid {
                    return inconsistent("an assignment of worker", worker.0);
                }
                let load = loads.entry((worker, kind)).or_default();
                *load = (load.0 + 1, load.1.saturating_add(work_state.weight));
            }
            if work_state.is_queued() {
                unassigned.push(UNASSIGNED.key(queue_key(*work, work_state)));
            }
            if work_state.can_be_deleted() {
                return inconsistent(
                    "an undeleted obsolete work item of collection",
                    work.collection().0,
                );
            }
        }
        if let Some(((worker, _), _)) = self.assignments.first_key_value() {
            return inconsistent("an assignment of worker", worker.0);
        }
        let set_aside = self
            .work_items
            .iter()
            .filter(|(_, work_state)| work_state.is_set_aside());
        let set_aside: Vec<_> = set_aside.map(|(work, _)| SET_ASIDE.key(*work)).collect();
        if set_aside != self.set_aside {
            return inconsistent("the list of work that is set aside", set_aside.len() as u64);
        }
        let mut copies: BTreeMap<WorkerId, (u64, u64)> = BTreeMap::new();
        let mut listed = Vec::new();
        for (work, state) in &self.work_items {
            listed.extend(transit_key(*work, state).map(|key| IN_TRANSIT.key(key)));
            listed.extend(review_key(*work, state).map(|key| REVIEWS.key(key)));
            listed.extend(crashed_key(*work, state).map(|key| CRASHED.key(key)));
            listed.extend(outdated_key(*work, state).map(|key| OUTDATED.key(key)));
            listed.extend(off_target_key(*work, state).map(|key| OFF_TARGET.key(key)));
            for copy in &state.copies {
                if state.holder == Some(copy.worker) || !self.workers.contains_key(&copy.worker) {
                    return inconsistent("a copy of worker", copy.worker.0);
                }
                listed.push(COPIES.key(((copy.worker, *work), copy.id)));
                let counts = copies.entry(copy.worker).or_default();
                *counts = (counts.0 + 1, counts.1 + u64::from(!copy.ready));
            }
        }
        listed.sort_unstable();
        if listed != self.listed {
            return inconsistent(
                "the lists of moves, reviews, crashes, updates, targets and copies",
                listed.len() as u64,
            );
        }
        unassigned.sort_unstable();
        if unassigned != self.unassigned {
            return inconsistent("the list of unassigned work", unassigned.len() as u64);
        }
        for (id, worker) in &self.workers {
            let load = |kind: &WorkKind| {
                let &(count, weight) = loads.get(&(*id, *kind))?;
                Some(WorkLoad {
                    kind: *kind,
                    count,
                    weight,
                })
            };
            let counted: Vec<_> = WorkKind::ALL.iter().filter_map(load).collect();
            if counted != worker.loads
                || copies.remove(id).unwrap_or_default() != (worker.copies, worker.preparing)
            {
                return inconsistent("the load of worker", id.0);
            }
        }
        if let Some((id, _)) = loads.keys().find(|(id, _)| !self.workers.contains_key(id)) {
            return inconsistent("the load of worker", id.0);
        }
        let mut live: Vec<_> = sessions.to_vec();
        live.sort_unstable();
        let known = self.workers.values();
        let known: Vec<_> = known
            .filter_map(|worker| Some((worker.id, worker.session?)))
            .collect();
        if live != known {
            return inconsistent("the sessions of workers; worker count", known.len() as u64);
        }
        Ok(())
    }
}

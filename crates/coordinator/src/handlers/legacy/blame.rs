//! Decides whether a failure is due to the worker, to the work item, or to neither.
//!
//! Each verdict needs a success between two failures, which an outage does not produce:
//! - A worker is sick if it fails an item, another worker holds that item, and it then fails a new assignment.
//!   Once it has failed several items, any success of another worker counts.
//! - An item uses up an attempt if it fails, a worker succeeds with other work, and it then fails on that worker.

use quorate_state::feature;

use crate::object_id::WorkerId;
use crate::session::{self, Session};
use crate::txn::Txn;
use crate::vector::query::load;
use crate::work::failure::Fault;
use crate::work::faults::{self, WorkerFaults};
use crate::work::item::{WorkItemId, WorkKind};
use crate::work::progress::WorkerProgress;
use crate::work::served::LiveEpochs;
use crate::work::state::{ATTEMPTS_MAX, WorkState};
use crate::work::worker;

pub(crate) fn is_enabled(txn: &Txn<'_>) -> bool {
    txn.counters.feature_level >= feature::WORKER_HEALTH
}

/// A failure of one or more assignments of a session.
pub(crate) struct Incident<'a> {
    pub(crate) session: &'a Session,
    /// The session's progress before the failure.
    pub(crate) progress: WorkerProgress,
    pub(crate) fault: Fault,
    pub(crate) why: &'a str,
}

pub(crate) fn record_failure(
    txn: &mut Txn<'_>,
    (session, progress): (&Session, WorkerProgress),
    (fault, why): (Fault, &str),
    work: WorkItemId,
    state: &mut WorkState,
) {
    let incident = Incident {
        session,
        progress,
        fault,
        why,
    };
    incident.record(txn, work, state);
}

impl Incident<'_> {
    /// Records the failure of an item in `state`, and against the worker unless the item is to blame. The
    /// caller ends the assignment and stores `state`.
    pub(crate) fn record(&self, txn: &mut Txn<'_>, work: WorkItemId, state: &mut WorkState) {
        let (id, name) = (self.session.worker_or_session_id(), &self.session.worker.name);
        let is_served = is_served_by_other(txn, work, id);
        let failing_since = if is_served {
            state.failure_on(name).map(|failure| failure.first_at)
        } else {
            state.failing_since
        };
        let does_other_work = failing_since.is_some()
            && self.progress.succeeded_at(work.kind()) > failing_since
            && faults::get(txn, work.kind(), name).is_none();
        // A hang or a crash hits all pending items, and a rolling restart looks like one crash of each worker.
        let is_specific = self.fault == Fault::Failed
            || (self.progress.pending == 1 && state.needs_idle_worker() && state.failure_on(name).is_some());
        state.add_failure(name, self.fault, self.why, txn.log_time, false);
        if !is_served {
            state.failing_since.get_or_insert(txn.log_time);
            state.interruptions = state
                .interruptions
                .saturating_add(u32::from(self.fault != Fault::Failed));
            quorate_types::planted_bug!(WorkBlamedForWorker => state.attempts += 1;);
        }
        if !(state.is_set_aside() || (does_other_work && is_specific)) {
            // Innocent items share in a hang or a crash, so only an item that ran alone can convict its worker.
            let is_fair_trial = (is_served || state.failed_on.len() == 1)
                && (self.fault == Fault::Failed
                    || (self.progress.pending == 1
                        && (is_served || state.failures == 1 || work.kind().is_task())));
            self.count_against_worker(txn, work, is_fair_trial);
        } else if !is_served {
            self.use_attempt(txn, work, state);
        }
    }

    fn use_attempt(&self, txn: &mut Txn<'_>, work: WorkItemId, state: &mut WorkState) {
        state.attempts = state.attempts.saturating_add(1);
        if self.fault != Fault::Failed {
            // Each further attempt would cost a worker.
            state.attempts = state.attempts.max(ATTEMPTS_MAX);
        }
        if state.is_set_aside() {
            for failure in &state.failed_on {
                if faults::get(txn, work.kind(), &failure.worker).is_some_and(|faults| faults.items == [work])
                {
                    faults::clear(txn, work.kind(), &failure.worker);
                }
            }
        }
    }

    /// In a fair trial, nothing suggests that this or another item has caused the failure.
    fn count_against_worker(&self, txn: &mut Txn<'_>, work: WorkItemId, is_fair_trial: bool) {
        let (kind, name, now) = (work.kind(), &self.session.worker.name, txn.log_time);
        let mut faults = faults::get(txn, kind, name).unwrap_or_else(|| {
            faults::delete_expired(txn);
            WorkerFaults::new(kind, name, now)
        });
        faults.add(work, self.fault, self.why, now);
        match faults.suspected_at {
            Some(_) if faults.sick => {}
            Some(at) => {
                faults.sick =
                    is_fair_trial && self.progress.busy_since >= at && has_working_peer(txn, &faults, false)
            }
            None => {
                // One item is not enough: its files may have been damaged since the other worker loaded it.
                let id = self.session.worker_or_session_id();
                let served = faults
                    .items
                    .iter()
                    .filter(|item| is_served_in_any_replica(txn, **item, id));
                let is_suspect =
                    served.count() >= 2 || (faults.is_widespread() && has_working_peer(txn, &faults, true));
                faults.suspected_at = is_suspect.then_some(now);
            }
        }
        faults::put(txn, &faults);
    }
}

fn is_served_by_other(txn: &Txn<'_>, work: WorkItemId, id: WorkerId) -> bool {
    LiveEpochs::default()
        .serving_worker(txn, work)
        .is_some_and(|server| server != id)
}

fn is_served_in_any_replica(txn: &Txn<'_>, work: WorkItemId, id: WorkerId) -> bool {
    let (collection, _, local_id) = work.parts();
    let load = load::get(txn, collection).filter(|_| !work.kind().is_exclusive());
    load.iter()
        .flat_map(|load| &load.replicas)
        .filter_map(|replica| WorkItemId::from_parts(work.kind(), collection, replica.id.0, local_id))
        .any(|copy| is_served_by_other(txn, copy, id))
}

/// Whether another worker shows that there is no outage.
fn has_working_peer(txn: &Txn<'_>, failing: &WorkerFaults, needs_new_success: bool) -> bool {
    let kind = failing.kind;
    session::of_kind(txn, kind.worker_kind()).any(|session| {
        let is_failing = session.worker.name == failing.name
            || faults::get(txn, kind, &session.worker.name)
                .is_some_and(|faults| faults.suspected_at.is_some() || faults.is_widespread());
        !is_failing
            && worker::get(txn, session.worker_or_session_id()).is_some_and(|peer| {
                // A draining worker gets nothing that could fail, so only a new success counts.
                let succeeded_at = peer.progress.and_then(|progress| progress.succeeded_at(kind));
                succeeded_at.is_some_and(|at| at > failing.since || !(needs_new_success || peer.draining))
            })
    })
}

/// Clears the worker that has loaded or built an item, and suspects those that failed it.
pub(crate) fn record_success(txn: &mut Txn<'_>, session: &Session, kind: WorkKind, state: &WorkState) {
    faults::clear(txn, kind, &session.worker.name);
    for failure in &state.failed_on {
        if let Some(mut faults) = faults::get(txn, kind, &failure.worker)
            && failure.last_at >= faults.since
        {
            faults.suspected_at.get_or_insert(txn.log_time);
            faults::put(txn, &faults);
        }
    }
}

/// Clears a restarted worker's errors, because a restart is the usual repair. Hangs and crashes are kept,
/// because they cause restarts themselves.
pub(crate) fn record_restart(txn: &mut Txn<'_>, worker: &session::Worker) {
    for kind in WorkKind::ALL
        .iter()
        .filter(|kind| kind.worker_kind() == worker.kind)
    {
        if faults::get(txn, *kind, &worker.name).is_some_and(|faults| faults.fault == Fault::Failed) {
            faults::clear(txn, *kind, &worker.name);
        }
    }
}

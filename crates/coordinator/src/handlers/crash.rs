//! Finds the item that kills its workers.
//!
//! A crash counts against each item whose run had not lasted, so the cause is always among those with the highest
//! count. The planner spreads these over the workers. If that does not separate them, half of them start later than
//! the rest. Either way each crash halves them, until one is left.

use super::{health, legacy};
use crate::object_id::{LeaseId, WorkerId};
use crate::session;
use crate::txn::Txn;
use crate::work::failure::{Crash, Fault, LASTED_MS, elapsed_ms, proof_ms};
use crate::work::item_health::{self, Evidence, Failure, INTERRUPTIONS_MAX};
use crate::work::row::Assignment;
use crate::work::state::WorkState;
use crate::work::worker_health::{Event, transition};
use crate::work::{drains, faults, update, work_state, worker};

const WHY: &str = "its worker was gone before it was done";
/// A restart that keeps its items marks them at once, and so only if they are this few.
const MARKED_AT_ONCE_MAX: usize = 512;

/// Records that a session is about to expire or be replaced. Returns whether a successor keeps its items.
pub(super) fn record(txn: &mut Txn<'_>, session: LeaseId, has_successor: bool) -> bool {
    if !health::is_enabled(txn) {
        legacy::crash::record(txn, session);
        return has_successor;
    }
    examine(txn, session, has_successor).unwrap_or(has_successor)
}

fn examine(txn: &mut Txn<'_>, session: LeaseId, has_successor: bool) -> Option<bool> {
    let session = session::get(txn, session)?;
    let mut worker = worker::get(txn, session.work_as?)?;
    if worker.draining {
        drains::remember(txn, &session);
        return None;
    }
    let mut crash = Crash {
        name: session.worker.name,
        epoch: session.epoch,
        opened_at: session.opened_at,
        at: txn.log_time,
        involved: 0,
        most: 0,
        tied: 0,
        has_witness: false,
    };
    let mut runs: Vec<_> = worker::assignments(txn, worker.id)
        .filter(|run| !run.release)
        .collect();
    let oldest_ms = runs.iter().map(|run| crash.age_ms(run)).max()?;
    runs.retain(|run| crash.involves(run));
    crash.involved = runs.len() as u64;
    let mut doubtful = 0;
    for run in &runs {
        let (state, kind) = (work_state(txn, run.work)?, run.work.kind());
        if crash.tied == 0 || state.interruptions > crash.most {
            (crash.most, crash.tied) = (state.interruptions, 0);
            crash.has_witness = if kind.is_task() {
                worker.progress?.succeeded_at(kind) > state.failing_since
            } else {
                oldest_ms >= proof_ms(crash.age_ms(run)).max(state.retry.map_or(0, |retry| retry.proof_ms))
            };
        }
        crash.tied += u64::from(state.interruptions == crash.most);
        doubtful += u64::from(state.interruptions > 0 || run.is_pending(crash.epoch));
    }
    // There may be several causes, so the likeliest item must be the only doubtful one, unless crashes go on and on.
    crash.has_witness &= doubtful == 1 || crash.most >= 3 * INTERRUPTIONS_MAX;
    let mut keeps_items = has_successor && crash.most == 0;
    if !crash.has_culprit() {
        let age_ms = elapsed_ms(crash.opened_at, crash.at);
        for load in &worker.loads {
            keeps_items &= faults::get(txn, load.kind, &crash.name).is_none_or(|record| record.crashes == 0);
            transition(
                txn,
                load.kind,
                &crash.name,
                Event::Failed {
                    fault: Fault::Crashed,
                    why: WHY,
                    age_ms,
                    is_fair: true,
                },
            );
        }
    }
    if !keeps_items {
        worker.crash = Some(crash);
        worker::put(txn, &worker);
    } else if runs.len() <= MARKED_AT_ONCE_MAX {
        for run in &runs {
            let before = work_state(txn, run.work)?;
            let mut state = before.clone();
            crash.mark(txn, worker.id, run, &mut state, &mut false);
            if state.previous.is_some() || state.next == Some(worker.id) {
                state.unassign(worker.id, crash.at);
            }
            update::put(txn, run.work, Some(&before), state);
        }
    }
    Some(keeps_items)
}

impl Crash {
    fn age_ms(&self, run: &Assignment) -> u64 {
        if run.is_served(self.epoch) {
            elapsed_ms(run.ready_at, self.at)
        } else {
            0
        }
    }

    fn involves(&self, run: &Assignment) -> bool {
        !run.release && (run.is_pending(self.epoch) || self.age_ms(run) < LASTED_MS)
    }

    fn has_culprit(&self) -> bool {
        self.tied == 1 && self.has_witness && self.most >= INTERRUPTIONS_MAX - 1
    }

    /// Counts the crash against an item, if it is involved. `waits` alternates among the likeliest causes.
    pub(super) fn mark(
        &self,
        txn: &mut Txn<'_>,
        id: WorkerId,
        run: &Assignment,
        state: &mut WorkState,
        waits: &mut bool,
    ) {
        if !self.involves(run) {
            return;
        }
        let (is_likeliest, alone) = (state.interruptions == self.most, self.involved == 1);
        let evidence = if health::is_served_by_other(txn, run.work, state, id) {
            Evidence::Served
        } else if is_likeliest && self.has_culprit() {
            Evidence::Against
        } else {
            Evidence::Unclear
        };
        *waits ^= is_likeliest;
        let mut wait_ms = 0;
        if is_likeliest && *waits && self.most >= INTERRUPTIONS_MAX - 1 {
            // With no other item to compare it with, an item can only be made to crash workers less often.
            let failing_ms = state
                .failing_since
                .filter(|_| alone)
                .map_or(0, |since| elapsed_ms(since, self.at));
            wait_ms = proof_ms(elapsed_ms(run.ordered_at.max(self.opened_at), self.at).max(failing_ms / 8));
        }
        item_health::transition(
            state,
            &Failure {
                worker: &self.name,
                fault: Fault::Crashed,
                why: WHY,
                at: self.at,
                age_ms: self.age_ms(run),
                alone,
                evidence,
                wait_ms,
            },
        );
        if evidence == Evidence::Served
            && alone
            && let Some(failure) = state.failed_on.last()
        {
            transition(txn, run.work.kind(), &self.name, Event::RunsElsewhere(failure));
        }
    }
}

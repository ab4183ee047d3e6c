//! Finds the item that kills its workers.
//!
//! A crash counts against each item whose run had not lasted, so the cause is always among those with the highest
//! count. The planner spreads these over the workers. If that does not separate them, half of them start later than
//! the rest. Either way each crash halves them, until one is left. An item is set aside only if no other can
//! have caused the crash. Several causes defeat the halving, so the planner then tries the suspects a few at a time.

use quorate_state::Scope;

use super::{health, legacy};
use crate::object_id::{LeaseId, WorkerId};
use crate::session;
use crate::txn::Txn;
use crate::work::failure::{Crash, Failure, Fault, LASTED_MS, elapsed_ms, proof_ms};
use crate::work::item::WorkKind;
use crate::work::item_health::{self, Evidence, INTERRUPTIONS_MAX};
use crate::work::row::Assignment;
use crate::work::state::{ATTEMPTS_MAX, LONG_SEARCH, WorkState};
use crate::work::streak::{CrashNumber, LAST_CRASH};
use crate::work::worker_health::{Event, transition};
use crate::work::{drains, faults, update, work_state, worker};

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
        ..Crash::default()
    };
    let mut runs = Vec::from_iter(worker::assignments(txn, worker.id).filter(|run| !run.release));
    let oldest_ms = runs.iter().map(|run| crash.age_ms(run)).max();
    let oldest_ms = oldest_ms.or((worker.copies > 0 || worker.disconnected).then_some(0))?;
    let number = crash.number.insert(CrashNumber::next(txn, session.worker.kind));
    LAST_CRASH.put(txn, session.worker.kind, number);
    let ordered_at = runs.iter().map(|run| run.ordered_at).min();
    crash.opened_at = crash.opened_at.max(ordered_at.unwrap_or_default());
    runs.retain(|run| crash.involves(run));
    crash.involved = runs.len() as u64;
    let (mut doubtful, mut likeliest_ms) = (Vec::new(), 0);
    for run in &runs {
        let (state, kind) = (work_state(txn, run.work)?, run.work.kind());
        let (is_loading, retry) = (run.is_pending(crash.epoch), state.retry.unwrap_or_default());
        if state.interruptions > crash.most {
            (crash.most, likeliest_ms) = (state.interruptions, crash.age_ms(run));
            crash.has_witness = if kind.is_task() {
                worker.progress?.succeeded_at(kind) > state.failing_since
            } else {
                // An item that has now loaded has overcome whatever ended its earlier loads.
                (is_loading || !retry.was_loading())
                    && oldest_ms >= proof_ms(likeliest_ms).max(retry.proof_ms)
            };
        }
        if state.interruptions > 0 || is_loading {
            doubtful.push((crash.age_ms(run), state.interruptions));
        }
    }
    // An item that outlasts the likeliest cause is ruled out if it has missed two of its crashes. On a single worker
    // it misses none, so in the end outlasting is enough.
    doubtful.retain(|&(age_ms, count)| {
        age_ms < proof_ms(likeliest_ms) || (crash.most < LONG_SEARCH && crash.most - count < 2)
    });
    crash.doubtful = doubtful.len() as u64;
    let mut keeps_items = has_successor && crash.most == 0;
    let failure = crash.failure(elapsed_ms(session.opened_at, crash.at));
    // Only a pool's worker gets here without any load.
    let kinds = worker.loads.iter().map(|load| load.kind);
    let kinds = kinds.chain(worker.loads.is_empty().then_some(WorkKind::DataChannel));
    for kind in kinds.filter(|_| !crash.has_culprit()) {
        keeps_items &= faults::get(txn, kind, &crash.name).is_none_or(|record| record.crashes == 0);
        transition(txn, kind, &crash.name, Event::Failed(&failure));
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

/// A long streak that breaks was a false alarm: the crashes went on without the item. That clears the failures
/// which the streak has kept, unless two retries have confirmed a verdict.
fn add_to_streak(state: &mut WorkState, crash: CrashNumber) {
    let before = state.streak.unwrap_or_default();
    let after = before.with(crash);
    state.streak = Some(after);
    if before.is_long() && !after.is_long() && state.attempts < ATTEMPTS_MAX + 2 {
        state.clear_failures();
        state.streak = None;
    }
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
        self.doubtful == 1 && self.has_witness && self.most >= INTERRUPTIONS_MAX - 1
    }

    /// Whether another worker has recently crashed without this item.
    fn follows_unrelated_crash(&self, txn: &Txn<'_>, state: &WorkState) -> bool {
        faults::all(txn).any(|other| {
            let shared_at = state.failure_on(&other.name).map(|failure| failure.last_at);
            other.fault == Fault::Crashed
                && other.name != self.name
                && Some(other.failed_at) > shared_at.max(state.failing_since)
        })
    }

    fn failure(&self, age_ms: u64) -> Failure<'_> {
        Failure {
            worker: &self.name,
            fault: Fault::Crashed,
            why: "its worker was gone before it was done",
            at: self.at,
            age_ms,
            alone: self.involved == 1,
        }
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
            state.streak = None;
            return;
        }
        if let Some(number) = self.number {
            add_to_streak(state, number);
        }
        let mut age_ms = self.age_ms(run);
        let has_run_longer = state
            .retry
            .is_some_and(|retry| retry.longest_ms >= proof_ms(age_ms));
        let may_be_chance =
            state.is_set_aside() && has_run_longer && self.follows_unrelated_crash(txn, state);
        if let Some(retry) = state.retry.as_mut().filter(|_| state.interruptions > 0) {
            // A pool's handler works before it is reported as ready, so each of its runs counts.
            let shortest_ms = u64::from(txn.scope() != Scope::ROOT);
            retry.longest_ms = retry.longest_ms.max(age_ms).max(shortest_ms);
            if may_be_chance {
                // While workers keep dying, a good item would never outlast its longest run, and wait ever longer.
                (retry.proof_ms, state.attempts) = (0, state.attempts.min(ATTEMPTS_MAX + 1));
            }
        }
        let strikes = state.strikes();
        let is_likeliest = state.interruptions == self.most && strikes >= INTERRUPTIONS_MAX - 1;
        let evidence = if health::is_served_by_other(txn, run.work, state, id) {
            Evidence::Served
        } else if is_likeliest && self.has_culprit() {
            Evidence::Against
        } else if self.has_witness && strikes >= LONG_SEARCH {
            Evidence::Shared
        } else {
            Evidence::Unclear
        };
        *waits ^= is_likeliest;
        if strikes >= LONG_SEARCH - 1 && !may_be_chance {
            // The next witness must outlast this session and every run, which none does if all work crashes workers.
            age_ms = elapsed_ms(self.opened_at, self.at).max(state.retry.unwrap_or_default().longest_ms);
        }
        let mut wait_ms = 0;
        if is_likeliest && *waits {
            wait_ms = proof_ms(age_ms.max(elapsed_ms(run.ordered_at.max(self.opened_at), self.at)));
        }
        let failure = self.failure(age_ms);
        item_health::transition(state, &failure, evidence, wait_ms);
        if evidence == Evidence::Served && failure.alone {
            transition(
                txn,
                run.work.kind(),
                &self.name,
                Event::RunsElsewhere(self.at, true),
            );
        }
    }
}

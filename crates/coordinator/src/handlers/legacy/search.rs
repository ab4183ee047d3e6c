//! The search for poison of feature level 13.
//!
//! It counts the end of a session against its worker, and against each item whose run had not lasted.
//!
//! Workers also die by chance or of a bad release. So a crash is evidence against an item only if the worker is a
//! witness: it has run other items for much longer than this one ever survives.

use quorate_state::Scope;

use super::search_delays::{Evidence, INTERRUPTIONS_MAX, add_crash};
use crate::object_id::{LeaseId, WorkerId};
use crate::session;
use crate::txn::Txn;
use crate::work::failure::elapsed_ms;
use crate::work::item::WorkKind;
use crate::work::lost_session::Crash;
use crate::work::policy::POOL_KIND;
use crate::work::row::Assignment;
use crate::work::runs::is_served_by_other;
use crate::work::state::WorkState;
use crate::work::worker_health::{Event, transition};
use crate::work::{drains, faults, update, work_state, worker};

/// A restart that keeps its items marks them at once, and so only if they are this few.
const MARKED_AT_ONCE_MAX: usize = 512;
/// Higher counts say no more about an item, because they mostly come from several causes.
const MANY_CRASHES: u32 = 12;

/// Records that a session is about to expire or be replaced. Returns whether a successor keeps its items.
pub(crate) fn examine(txn: &mut Txn<'_>, session: LeaseId, has_successor: bool) -> Option<bool> {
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
    // The balancer may have moved the oldest runs away.
    let working_since = worker.progress?.first_success_at.filter(|_| runs.len() > 1);
    let mut worked_ms = working_since.map_or(oldest_ms, |since| elapsed_ms(since, crash.at));
    runs.retain(|run| crash.involves(run));
    crash.involved = runs.len() as u64;
    let mut doubtful = Vec::from_iter(
        runs.iter()
            .filter_map(|run| Some((run, work_state(txn, run.work)?))),
    );
    doubtful.retain(|(run, state)| state.interruptions > 0 || run.is_pending(crash.epoch));
    if worker.kind == WorkKind::IndexTask.worker_kind() {
        // Builds end, so their witness is a build that has succeeded meanwhile.
        let failing_since = doubtful.iter().filter_map(|(_, state)| state.failing_since).max();
        let has_built = worker.progress?.succeeded_at(WorkKind::IndexTask) > failing_since;
        worked_ms = if has_built { u64::MAX } else { 0 };
    }
    crash.find_suspects(&doubtful, worked_ms);
    let mut keeps_items = has_successor && doubtful.iter().all(|(_, state)| state.interruptions == 0);
    let failure = crash.failure(elapsed_ms(session.opened_at, crash.at));
    // Only a pool's worker gets here without any load.
    let kinds = worker.loads.iter().map(|load| load.kind);
    let kinds = kinds.chain(worker.loads.is_empty().then_some(POOL_KIND));
    for kind in kinds.filter(|_| !crash.has_culprit) {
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
            crash.mark_in_search(txn, worker.id, run, &mut state);
            if state.previous.is_some() || state.next == Some(worker.id) {
                state.unassign(worker.id, crash.at);
            }
            update::put(txn, run.work, Some(&before), state);
        }
    }
    Some(keeps_items)
}

impl Crash {
    fn stay_ms(&self, run: &Assignment) -> u64 {
        elapsed_ms(run.ordered_at.max(self.opened_at), self.at)
    }

    /// The suspects are the items with the most crashes, if the worker has worked long enough to be their witness.
    fn find_suspects(&mut self, doubtful: &[(&Assignment, WorkState)], worked_ms: u64) {
        let witnessed = doubtful.iter().filter_map(|(run, state)| {
            let mut retry = state.retry.filter(|_| state.interruptions > 0)?;
            // An item that has now loaded has overcome whatever ended its earlier loads.
            let has_recovered = retry.was_loading() && !run.is_pending(self.epoch);
            retry.add_run(self.age_ms(run), self.stay_ms(run));
            (!has_recovered && worked_ms >= retry.witness_ms())
                .then_some((state.interruptions, retry.witness_ms()))
        });
        (self.most, self.witness_ms) = witnessed.max().unwrap_or_default();
        let suspects = Vec::from_iter(doubtful.iter().filter(|(run, state)| self.suspects(run, state)));
        self.suspects = suspects.len() as u64;
        if let [(only, _)] = suspects[..] {
            // A run that is as young may be the cause, unless it is far behind in crashes. Loads give less evidence.
            let lead = if self.age_ms(only) > 0 {
                3
            } else {
                MANY_CRASHES - 3
            };
            let rivals = doubtful.iter().filter(|(run, state)| {
                let is_close = state.interruptions.saturating_add(lead) >= self.most.min(MANY_CRASHES);
                state.interruptions > self.most || (is_close && self.age_ms(run) < self.age_ms(only) + 1_000)
            });
            self.has_culprit = self.most >= INTERRUPTIONS_MAX - 1 && rivals.count() == 1;
        }
    }

    fn suspects(&self, run: &Assignment, state: &WorkState) -> bool {
        state.interruptions.min(MANY_CRASHES) == self.most.min(MANY_CRASHES)
            && self.age_ms(run) < self.witness_ms
    }

    /// Counts the crash against an item, if it is involved.
    pub(crate) fn mark_in_search(
        &self,
        txn: &mut Txn<'_>,
        id: WorkerId,
        run: &Assignment,
        state: &mut WorkState,
    ) {
        if !self.involves(run) {
            return;
        }
        let (kind, failure) = (run.work.kind(), self.failure(self.age_ms(run)));
        let is_suspect = self.suspects(run, state);
        if let Some(retry) = state.retry.as_mut().filter(|_| state.interruptions > 0) {
            // A pool's handler works before it is reported as ready, so each of its runs counts.
            let shortest_ms = u64::from(txn.scope() != Scope::ROOT);
            retry.add_run(failure.age_ms.max(shortest_ms), self.stay_ms(run));
        }
        let evidence = match is_suspect {
            _ if is_served_by_other(txn, run.work, state, id) => Evidence::Served,
            true if self.has_culprit && state.strikes() >= INTERRUPTIONS_MAX - 1 => Evidence::Against,
            true => Evidence::Among(self.suspects),
            false => Evidence::Unclear,
        };
        add_crash(state, &failure, evidence);
        if evidence == Evidence::Served && failure.alone {
            transition(txn, kind, &self.name, Event::RunsElsewhere(self.at, true));
        }
    }
}

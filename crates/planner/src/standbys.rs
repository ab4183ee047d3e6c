//! Gives each item of a pool its standbys, and removes the copies that are lost, overdue or not needed.
//!
//! Each item ranks the workers by rendezvous hashing. That spreads one owner's standbys over all the others without
//! counting them, and a new leader finds the same places. A misplaced standby stays until its replacement is ready.

use std::collections::BTreeMap;

use quorate_coordinator::{
    CoordinatorCommand, CopyAction, CopyChange, Fault, POOL_KIND, WorkCommand, WorkItemId, WorkState,
    WorkerId,
};
use quorate_types::LogTime;

use crate::containment::{is_tied, next_copy_at, survivors_take_copies_at};
use crate::context::Context;
use crate::deadline::{PATIENT_FACTOR, usual_ms};
use crate::hash::hash;
use crate::state::PlannerState;
use crate::takeover;

/// One run reads at most so many items, and ranks about so many pairs of an item and a worker.
const ITEMS_PER_RUN: usize = 256;
const PAIRS_PER_RUN: usize = 16_384;
/// Passes are this far apart, plus 1 ms for every ten items. Without a change, they are a minute apart.
const PASS_INTERVAL_MS: u64 = 100;
const IDLE_INTERVAL_MS: u64 = 60_000;
/// A worker gets no standby while it loads this many items, or an eighth of its own, because runs queue behind them.
const LOADS_MAX: u64 = 32;
/// An item with more errors and hangs gets no new standby until a run has lasted.
const ITEM_FAILURES_MAX: u32 = 2;
/// For this long an item avoids the workers on which its copies have failed.
const AVOIDED_MS: u64 = 600_000;
/// A worker that keeps crashing gets its full share of standbys once it has been up for this long.
const STEADY_MS: u64 = 15_000;

/// A worker that can keep copies.
#[derive(Hash)]
struct Host {
    name: u64,
    zone: u64,
    capacity: u64,
    opened_at: LogTime,
    cannot_load: bool,
    /// It keeps crashing, and has only just started again.
    is_unsteady: bool,
    /// The room under the policy's limit on items; negative if runs have taken that of copies.
    room: i64,
    free_loads: u64,
    advanced_at: LogTime,
    deadline_ms: u64,
}

struct Pass<'a> {
    context: &'a Context<'a>,
    hosts: BTreeMap<WorkerId, Host>,
    standbys: usize,
    due_at: LogTime,
    changes: Vec<CopyChange>,
}

fn after(time: LogTime, ms: u64) -> LogTime {
    LogTime(time.0.saturating_add(ms))
}

/// Must run before `hangs` takes the reports.
pub(crate) fn note_progress(context: &Context<'_>, state: &mut PlannerState) {
    let advanced_at = &mut state.copies.advanced_at;
    advanced_at.retain(|id, _| context.workers.index_of(*id).is_some());
    for (id, items) in state.new_reports.iter().filter(|_| context.workers.has_copies) {
        let mut copies = items
            .iter()
            .filter_map(|work| context.image.work_state(*work)?.copy_on(*id));
        if copies.any(|copy| !copy.ready) {
            advanced_at.insert(*id, context.now);
        }
    }
}

pub(crate) fn maintain(context: &mut Context<'_>, state: &mut PlannerState) -> Option<CoordinatorCommand> {
    if !context.workers.has_copies {
        return None;
    }
    let (image, now) = (context.image, context.now);
    let items: u64 = context
        .workers
        .live
        .iter()
        .map(|worker| worker.count(POOL_KIND))
        .sum();
    let earliest = after(state.copies.began_at, PASS_INTERVAL_MS + items / 10);
    if state.copies.after.is_none() && now < earliest {
        context.run_again_at(earliest);
        return None;
    }
    let (hosts, standbys) = (hosts(context, state), image.policy(POOL_KIND).standbys as usize);
    let scan = &mut state.copies;
    if scan.after.is_none() {
        let outcomes = Vec::from_iter(
            image
                .workers()
                .map(|worker| worker.progress.map(|own| own.advanced_at)),
        );
        let inputs = hash((&hosts, standbys, outcomes, image.next_review_at()));
        if inputs == scan.inputs && now < scan.due_at {
            context.run_again_at(scan.due_at);
            return None;
        }
        (scan.began_at, scan.inputs, scan.due_at) = (now, inputs, after(now, IDLE_INTERVAL_MS));
    }
    let batch = (PAIRS_PER_RUN / hosts.len().max(1)).clamp(1, ITEMS_PER_RUN);
    let mut pass = Pass {
        context,
        hosts,
        standbys,
        due_at: scan.due_at,
        changes: Vec::new(),
    };
    let mut replacements = Vec::new();
    for (read, (work, mut item)) in (1..=batch).zip(image.work_items_after(POOL_KIND, scan.after.take())) {
        pass.remove_unusable(work, &mut item);
        if takeover::deadline(context, state, work, &item).is_some_and(|at| pass.has_reached(at)) {
            replacements.extend(takeover::give_way(context, state, work, &item));
            pass.due_at = now;
        }
        if !item.is_moving() && !state.active_moves.contains_key(&work) {
            pass.place(work, &item);
        }
        state.copies.after = (read == batch).then_some(work);
    }
    let Pass { due_at, changes, .. } = pass;
    if !replacements.is_empty() {
        context
            .commands
            .push(WorkCommand::GiveWay { moves: replacements });
    }
    let scan = &mut state.copies;
    // The next pass confirms the changes, because their command may be lost.
    scan.due_at = if changes.is_empty() { due_at } else { now };
    context.run_again_at(scan.due_at.max(after(now, PASS_INTERVAL_MS)));
    context.must_run_again |= scan.after.is_some();
    (!changes.is_empty()).then_some(CoordinatorCommand::Work(WorkCommand::ChangeCopies { changes }))
}

fn hosts(context: &Context<'_>, state: &PlannerState) -> BTreeMap<WorkerId, Host> {
    let base_ms = context.image.policy(POOL_KIND).load_deadline_ms;
    let willing = context
        .workers
        .live
        .iter()
        .filter(|worker| worker.profile.prepares && worker.accepts(POOL_KIND));
    let hosts = willing.filter_map(|worker| {
        let stored = context.image.worker(worker.id)?;
        let (runs, reported_at) = (
            stored.load(POOL_KIND).count,
            state.copies.advanced_at.get(&worker.id),
        );
        let usual_ms = if stored.preparing > 0 {
            usual_ms(context, worker)
        } else {
            0
        };
        let rounds = worker.faults_in(POOL_KIND).map_or(0, |faults| faults.rounds);
        let has_only_crashed = worker
            .faults_in(POOL_KIND)
            .is_none_or(|faults| faults.fault == Fault::Crashed);
        let host = Host {
            name: hash(&worker.profile.name),
            zone: hash(&worker.profile.zone),
            capacity: worker.profile.capacity(POOL_KIND),
            opened_at: worker.profile.opened_at,
            cannot_load: worker.cannot_load(POOL_KIND)
                && !(has_only_crashed && stored.copies > stored.preparing),
            is_unsteady: worker.is_last_resort(POOL_KIND)
                && context.now < after(worker.profile.opened_at, STEADY_MS),
            room: i64::try_from(worker.items_max).unwrap_or(i64::MAX) - (runs + stored.copies).cast_signed(),
            free_loads: LOADS_MAX
                .max(runs / 8)
                .saturating_sub(worker.pending() + stored.preparing),
            advanced_at: stored.prepared_at.max(reported_at.copied().or(state.started_at)?),
            deadline_ms: usual_ms
                .saturating_mul(3)
                .max(base_ms << rounds.min(2))
                .min(base_ms * PATIENT_FACTOR),
        };
        Some((worker.id, host))
    });
    hosts.collect()
}

impl Pass<'_> {
    fn change(&mut self, work: WorkItemId, worker: WorkerId, action: CopyAction) {
        if let Some(host) = self.hosts.get_mut(&worker) {
            let is_new = action == CopyAction::Add;
            host.room += if is_new { -1 } else { 1 };
            host.free_loads -= u64::from(is_new);
        }
        self.changes.push(CopyChange { work, worker, action });
    }

    /// Whether the time has come. If not, a pass is due then.
    fn has_reached(&mut self, time: LogTime) -> bool {
        if time > self.context.now {
            self.due_at = self.due_at.min(time);
        }
        time <= self.context.now
    }

    fn remove_unusable(&mut self, work: WorkItemId, item: &mut WorkState) {
        let failures = item.copy_failures.as_ref().map_or(0, |failures| failures.count);
        item.copies.retain(|copy| {
            let may_return = || {
                let worker = self.context.image.worker(copy.worker);
                worker.is_some_and(|worker| worker.disconnected && worker.session.is_some())
            };
            let is_live = self.context.workers.index_of(copy.worker).is_some();
            let action = match self.hosts.get(&copy.worker) {
                None if may_return() => return true,
                // The owner is already stopping for this copy, so it takes over even on a draining worker.
                None if copy.ready && item.next == Some(copy.worker) && is_live => return true,
                Some(host) if host.room >= 0 || item.next == Some(copy.worker) || item.holder.is_none() => {
                    let end = after(
                        copy.ordered_at.max(host.advanced_at),
                        host.deadline_ms << failures.min(6),
                    );
                    if copy.ready || !self.has_reached(end) {
                        return true;
                    }
                    CopyAction::TimeOut
                }
                _ => CopyAction::Remove,
            };
            self.change(work, copy.worker, action);
            // A failure must be recorded before the item gets its next copy.
            !copy.ready
        });
    }

    fn place(&mut self, work: WorkItemId, item: &WorkState) -> Option<()> {
        let Context { image, workers, .. } = self.context;
        let owner = &workers.live[workers.index_of(item.holder?)?];
        let is_settled = item
            .copies
            .iter()
            .all(|copy| self.hosts.contains_key(&copy.worker));
        let run = image.assignment(owner.id, work)?;
        // Only an item that runs is known not to harm the workers that load it.
        if !is_settled || run.is_pending(owner.profile.epoch) {
            return None;
        }
        let spares_survivors =
            item.crashes.is_some() && !self.has_reached(survivors_take_copies_at(run.ready_at));
        let wanted = self.choose(work, item, hash(&owner.profile.zone), spares_survivors);
        let mut ready = item.copies.iter().filter(|copy| copy.ready).count();
        for copy in item.copies.iter().filter(|copy| !wanted.contains(&copy.worker)) {
            if ready >= self.standbys + usize::from(copy.ready) {
                ready -= usize::from(copy.ready);
                self.change(work, copy.worker, CopyAction::Remove);
            }
        }
        // Below the feature level that counts crashes, nothing keeps the copies of poison off the survivors.
        let is_contained = item.crashes.is_some() && item.last_fault() == Some(Fault::Crashed);
        let keeps_failing =
            !is_contained && item.failures.saturating_sub(item.run_crashes()) > ITEM_FAILURES_MAX;
        if keeps_failing || !self.has_reached(next_copy_at(work, item)) {
            return None;
        }
        let missing = wanted.into_iter().filter(|id| item.copy_on(*id).is_none());
        for id in missing.take((self.standbys + 1).saturating_sub(item.copies.len())) {
            if self.hosts[&id].free_loads > 0 {
                self.change(work, id, CopyAction::Add);
            }
        }
        Some(())
    }

    /// The best workers for an item's standbys: those that work, then those in a zone that does not have it yet,
    /// then those that have started since its crashes began.
    fn choose(
        &self,
        work: WorkItemId,
        item: &WorkState,
        owner_zone: u64,
        spares_survivors: bool,
    ) -> Vec<WorkerId> {
        let failures = item.copy_failures.as_ref();
        let failures = failures.filter(|failures| self.context.now < after(failures.retry_at, AVOIDED_MS));
        let is_tied = is_tied(self.context, item);
        let crashes = item.crashes.as_ref().filter(|_| !is_tied);
        let is_survivor = |host: &Host| crashes.is_some_and(|crashes| crashes.is_survivor(host.opened_at));
        // Tied items draw again after each crash, or those with the same ranking would stay together.
        let round = if is_tied { u64::from(item.run_crashes()) } else { 0 };
        let mut chosen: Vec<WorkerId> = Vec::new();
        for _ in 0..self.standbys {
            let candidates = self.hosts.iter().filter(|(id, host)| {
                let takes_new = host.room > 0 && !(spares_survivors && is_survivor(host));
                item.holder != Some(**id)
                    && !chosen.contains(id)
                    && (takes_new || item.copy_on(**id).is_some())
            });
            let best = candidates.min_by_key(|(id, host)| {
                // The least of these exponential draws falls to each worker in proportion to its capacity.
                let draw = hash((work.collection().0, host.name ^ round)) as f64 / u64::MAX as f64;
                (
                    failures.and_then(|failures| failures.workers.iter().position(|failed| failed == *id)),
                    host.cannot_load,
                    host.zone == owner_zone,
                    chosen.iter().any(|other| self.hosts[other].zone == host.zone),
                    is_survivor(host),
                    host.is_unsteady && !is_tied && item.copy_on(**id).is_none(),
                    (draw.ln().abs() / host.capacity as f64).to_bits(),
                )
            });
            chosen.extend(best.map(|(id, _)| *id));
        }
        chosen
    }
}

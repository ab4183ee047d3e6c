//! Gives each item of a pool its standbys, and removes the copies that are lost, overdue or not needed.
//!
//! Each item ranks the workers by rendezvous hashing. That spreads one owner's standbys over all the others without
//! counting them, and a new leader finds the same places. A misplaced standby stays until its replacement is ready.
//!
//! In a large pool, an item ranks only its neighbours on a hash ring, unless another worker could be a safer place.

use std::collections::{BTreeMap, BTreeSet};

use quorate_coordinator::{
    CoordinatorCommand, CopyAction, CopyChange, Fault, POOL_KIND, WorkCommand, WorkItemId, WorkState,
    WorkerId,
};
use quorate_types::LogTime;

use crate::containment::{STEADY_MS, is_tied, next_copy_at, survivors_take_copies_at};
use crate::context::Context;
use crate::deadline::{PATIENT_FACTOR, median_slowest_ms};
use crate::hash::hash;
use crate::limits::SCAN_PAUSE_MS;
use crate::moves::SCAN_MAX;
use crate::pauses::Pauses;
use crate::state::PlannerState;
use crate::takeover;
use crate::workers::STRIKES_MAX;

/// One run reads so many items. It reads all workers anyway, so while it changes fewer copies than this, it goes on
/// to `ITEMS_PER_WORKER` items for each worker.
const ITEMS_PER_RUN: usize = 256;
const ITEMS_PER_WORKER: usize = 4;
/// More neighbours spread the copies more evenly, and cost more for each item.
const NEIGHBOURS: usize = 64;
/// After a change that leaves the workers as they were, passes are this far apart.
const IDLE_INTERVAL_MS: u64 = 60_000;
/// A worker gets no standby while it loads this many items, or an eighth of its own, because runs queue behind them.
const LOADS_MAX: u64 = 32;
/// For this long an item avoids the workers on which its copies have failed.
const AVOIDED_MS: u64 = 600_000;
const NEVER: LogTime = LogTime(u64::MAX);

/// A worker that can keep copies.
#[derive(Hash)]
struct Host {
    id: WorkerId,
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

/// What speaks against a host for one item's standby, the worst first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Risk {
    /// The [`failure_rank`], if the item's copies have failed.
    failure: Option<usize>,
    cannot_load: bool,
    shares_owner_zone: bool,
    shares_standby_zone: bool,
    is_survivor: bool,
    is_unsteady: bool,
}

struct Pass<'a> {
    context: &'a Context<'a>,
    /// The ring: in the order of their names' hashes.
    hosts: Vec<Host>,
    positions: BTreeMap<WorkerId, usize>,
    zones: BTreeSet<u64>,
    last_opened_at: LogTime,
    standbys: usize,
    due_at: LogTime,
    changes: Vec<CopyChange>,
}

fn after(time: LogTime, ms: u64) -> LogTime {
    LogTime(time.0.saturating_add(ms))
}

/// The host's position among the `failed` workers. One that keeps failing comes last: it may have a new id after each
/// crash, and would otherwise always beat a healthy worker that once failed.
fn failure_rank(host: &Host, item: &WorkState, failed: &[WorkerId]) -> Option<usize> {
    let keeps_failing = (host.cannot_load || host.is_unsteady) && item.copy_on(host.id).is_none();
    let position = failed.iter().position(|id| *id == host.id);
    position.or(keeps_failing.then_some(failed.len()))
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
    let few_copies = items_with_few_copies(context);
    let items = match &few_copies {
        Some(items) => items.len() as u64,
        None => context
            .workers
            .live
            .iter()
            .map(|worker| worker.count(POOL_KIND))
            .sum(),
    };
    let earliest = after(state.copies.began_at, SCAN_PAUSE_MS + items / 10);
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
        let revision = Some(image.revision());
        if revision != scan.revision {
            scan.due_at = scan.due_at.min(after(scan.began_at, IDLE_INTERVAL_MS));
        }
        if inputs == scan.inputs && now < scan.due_at {
            if scan.due_at != NEVER {
                context.run_again_at(scan.due_at);
            }
            return None;
        }
        (scan.began_at, scan.inputs, scan.revision, scan.due_at) = (now, inputs, revision, NEVER);
    }
    let mut pass = Pass {
        context,
        positions: hosts.iter().map(|host| host.id).zip(0..).collect(),
        zones: hosts.iter().map(|host| host.zone).collect(),
        last_opened_at: hosts.iter().map(|host| host.opened_at).max().unwrap_or_default(),
        hosts,
        standbys,
        due_at: scan.due_at,
        changes: Vec::new(),
    };
    let mut replacements = Vec::new();
    let last = scan.after.take();
    let unread: Box<dyn Iterator<Item = (WorkItemId, WorkState)>> = match few_copies {
        Some(items) => {
            let rest = items.into_iter().filter(move |work| Some(*work) > last);
            Box::new(rest.filter_map(|work| Some((work, image.work_state(work)?))))
        }
        None => Box::new(image.work_items_after(POOL_KIND, last)),
    };
    for (read, (work, mut item)) in (1..).zip(unread) {
        pass.remove_unusable(work, &mut item, &state.pauses);
        if takeover::deadline(context, state, work, &item).is_some_and(|at| pass.has_reached(at)) {
            replacements.extend(takeover::give_way(context, state, work, &item));
            pass.due_at = now;
        }
        if !item.is_moving() && item.target.is_none() && !state.active_moves.contains_key(&work) {
            pass.place(work, &item);
        }
        let has_full_command = pass.changes.len() + replacements.len() >= ITEMS_PER_RUN;
        if read >= ITEMS_PER_RUN && (has_full_command || read >= ITEMS_PER_WORKER * pass.hosts.len()) {
            state.copies.after = Some(work);
            break;
        }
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
    // The state may have changed during the pass.
    context.poll();
    context.run_again_at(scan.due_at.max(after(now, SCAN_PAUSE_MS)));
    context.must_run_again |= scan.after.is_some();
    (!changes.is_empty()).then_some(CoordinatorCommand::Work(WorkCommand::ChangeCopies { changes }))
}

/// The items that have copies, if no other can need one and they are few. A pass then reads only those.
fn items_with_few_copies(context: &Context<'_>) -> Option<BTreeSet<WorkItemId>> {
    let image = context.image;
    if context.workers.policy.standbys > 0 {
        return None;
    }
    let hosts = image.workers().filter(|worker| worker.copies > 0);
    let copies = hosts.flat_map(|worker| image.copies(worker.id));
    let items = Vec::from_iter(copies.take(SCAN_MAX + 1));
    (items.len() <= SCAN_MAX).then(|| items.into_iter().collect())
}

fn hosts(context: &Context<'_>, state: &PlannerState) -> Vec<Host> {
    let median_ms = median_slowest_ms(context, POOL_KIND.worker_kind());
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
            worker.slowest_ms().max(median_ms)
        } else {
            0
        };
        let rounds = worker.faults_in(POOL_KIND).map_or(0, |faults| faults.rounds);
        let has_only_crashed = worker
            .faults_in(POOL_KIND)
            .is_none_or(|faults| faults.fault == Fault::Crashed);
        Some(Host {
            id: worker.id,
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
        })
    });
    let mut ring = Vec::from_iter(hosts);
    ring.sort_by_key(|host| host.name);
    ring
}

impl Pass<'_> {
    fn host(&self, id: WorkerId) -> Option<&Host> {
        Some(&self.hosts[*self.positions.get(&id)?])
    }

    fn change(&mut self, work: WorkItemId, worker: WorkerId, action: CopyAction) {
        if let Some(position) = self.positions.get(&worker) {
            let host = &mut self.hosts[*position];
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

    fn remove_unusable(&mut self, work: WorkItemId, item: &mut WorkState, pauses: &Pauses) {
        let failures = item.copy_failures.as_ref().map_or(0, |failures| failures.count);
        item.copies.retain(|copy| {
            let may_return = || {
                let worker = self.context.image.worker(copy.worker);
                worker.is_some_and(|worker| worker.disconnected && worker.session.is_some())
            };
            let is_live = self.context.workers.index_of(copy.worker).is_some();
            let action = match self.host(copy.worker) {
                None if may_return() => return true,
                // The owner is already stopping for this copy, so it takes over even on a draining worker.
                None if copy.ready && item.next == Some(copy.worker) && is_live => return true,
                Some(host) if host.room >= 0 || item.next == Some(copy.worker) || item.holder.is_none() => {
                    let end = pauses.deadline(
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
            .all(|copy| self.positions.contains_key(&copy.worker));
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
        // Only counted crashes keep the copies of poison off the survivors.
        let is_contained = item.crashes.is_some() && item.last_fault() == Some(Fault::Crashed);
        let keeps_failing = !is_contained && item.failures.saturating_sub(item.run_crashes()) >= STRIKES_MAX;
        if keeps_failing || !self.has_reached(next_copy_at(work, item)) {
            return None;
        }
        let missing = wanted.into_iter().filter(|id| item.copy_on(*id).is_none());
        for id in missing.take((self.standbys + 1).saturating_sub(item.copies.len())) {
            if self.host(id)?.free_loads > 0 {
                self.change(work, id, CopyAction::Add);
            }
        }
        Some(())
    }

    /// The best workers for an item's standbys: those that work, then those in a zone that does not have it yet,
    /// then those that have started since its crashes began.
    fn choose(
        &mut self,
        work: WorkItemId,
        item: &WorkState,
        owner_zone: u64,
        spares_survivors: bool,
    ) -> Vec<WorkerId> {
        let failures = item.copy_failures.as_ref();
        let failures = failures.filter(|failures| !self.has_reached(after(failures.retry_at, AVOIDED_MS)));
        let is_tied = is_tied(self.context, item);
        let crashes = item.crashes.as_ref().filter(|_| !is_tied);
        let is_survivor = |host: &Host| crashes.is_some_and(|crashes| crashes.is_survivor(host.opened_at));
        // Tied items draw again after each crash, or those with the same ranking would stay together.
        let round = if is_tied { u64::from(item.run_crashes()) } else { 0 };
        let all_are_survivors = crashes.is_some_and(|crashes| crashes.is_survivor(self.last_opened_at));
        // If no host takes a new copy, the search can end once it has found those that have one.
        let candidates_max = if spares_survivors && all_are_survivors {
            item.copies.len()
        } else {
            usize::MAX
        };
        let point = hash(work.collection().0);
        let (behind, ahead) = self
            .hosts
            .split_at(self.hosts.partition_point(|host| host.name < point));
        let mut chosen: Vec<&Host> = Vec::new();
        for _ in 0..self.standbys {
            let candidates = ahead.iter().chain(behind).enumerate().filter(|(_, host)| {
                let takes_new = host.room > 0 && !(spares_survivors && is_survivor(host));
                item.holder != Some(host.id)
                    && chosen.iter().all(|other| other.id != host.id)
                    && (takes_new || item.copy_on(host.id).is_some())
            });
            // No host can have less risk than this.
            let least_risk = Risk {
                shares_owner_zone: self.zones.iter().all(|zone| *zone == owner_zone),
                shares_standby_zone: self.has_used_zones(&chosen, owner_zone),
                is_survivor: all_are_survivors,
                ..Risk::default()
            };
            let mut best = None;
            for (distance, host) in candidates.take(candidates_max - chosen.len()) {
                let is_far = distance >= NEIGHBOURS;
                if is_far && best.is_some_and(|((risk, _, _), _)| risk <= least_risk) {
                    break;
                }
                let risk = Risk {
                    failure: failures.and_then(|failures| failure_rank(host, item, &failures.workers)),
                    cannot_load: host.cannot_load,
                    shares_owner_zone: host.zone == owner_zone,
                    shares_standby_zone: chosen.iter().any(|other| other.zone == host.zone),
                    is_survivor: is_survivor(host),
                    is_unsteady: host.is_unsteady && !is_tied && item.copy_on(host.id).is_none(),
                };
                // The least of these exponential draws falls to each worker in proportion to its capacity.
                let draw = || {
                    let uniform = hash((work.collection().0, host.name ^ round)) as f64 / u64::MAX as f64;
                    (uniform.ln().abs() / host.capacity as f64).to_bits()
                };
                // Of the far hosts with the same risk, the nearest wins.
                let cost = (risk, is_far, if is_far { 0 } else { draw() });
                if best.is_none_or(|(least, _)| cost < least) {
                    best = Some((cost, host));
                }
            }
            chosen.extend(best.map(|(_, host)| host));
        }
        chosen.iter().map(|host| host.id).collect()
    }

    /// Whether the item has standbys, and each zone has its owner or one of them.
    fn has_used_zones(&self, standbys: &[&Host], owner_zone: u64) -> bool {
        let is_used = |zone: &u64| *zone == owner_zone || standbys.iter().any(|host| host.zone == *zone);
        !standbys.is_empty() && self.zones.iter().all(is_used)
    }
}

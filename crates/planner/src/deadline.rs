//! How long a worker may be silent about an assignment: short if the item has a better place, and long if not.

use quorate_coordinator::{Assignment, Fault, WorkKind, WorkState, WorkerId, WorkerKind};
use quorate_types::LogTime;

use crate::context::{Context, ReplicaSplit};
use crate::progress::{ReportedProgress, waited_ms};
use crate::state::PlannerState;
use crate::workers::LiveWorker;

/// So many items are assumed to be in progress together, and to share the worker's bandwidth.
pub(crate) const CONCURRENT_ITEMS: usize = 16;
/// A trial that keeps its item from running elsewhere gets this fraction of the policy's deadline.
pub(crate) const TRIAL_DIVISOR: u64 = 3;
/// The factor when a timeout would gain nothing.
pub(crate) const PATIENT_FACTOR: u64 = 10;
/// The factor for a step that keeps its item from running elsewhere, such as a release or a trial.
const BLOCKING_FACTOR: u64 = 4;
/// A worker that reports progress would have done so if it were only slow.
const REPORTING_MOVE_FACTOR_MAX: u64 = 2;
const DOUBLINGS_MAX: u32 = 12;
/// Work may take so many times as long as it recently has.
const SLOWNESS_MARGIN: u64 = 3;
/// A load gets another millisecond for this much weight, which is about 10 MB/s. A build gets one for each row.
const LOADED_WEIGHT_PER_MS: u64 = 20;

/// The deadline of the worker at `index` for finishing any of `pending`.
pub(crate) fn deadline_ms(
    context: &mut Context<'_>,
    planner: &PlannerState,
    index: usize,
    pending: &[Assignment],
) -> u64 {
    let worker = &context.workers.live[index];
    let usual_ms = worker.slowest_ms().max(median_slowest_ms(context, worker.kind));
    let (mut size_ms, mut longest_ms) = (0_u64, None);
    for run in pending.iter().take(CONCURRENT_ITEMS) {
        let Some(item) = context.image.work_state(run.work) else {
            continue;
        };
        let (kind, split) = (run.work.kind(), context.replica_split_for(run.work));
        let worker = &context.workers.live[index];
        let attempt = Attempt {
            context,
            worker,
            reported: planner
                .reported
                .get(&worker.id)
                .filter(|reported| reported.last_at.is_some()),
            run,
            item: &item,
            kind,
            base_ms: context.image.policy(kind).load_deadline_ms,
        };

        // The items share the worker's bandwidth, so their sizes add up.
        size_ms = size_ms.saturating_add(ms_for_weight(kind, item.weight));
        let own_ms = match attempt.allowance(&split) {
            Allowance::Short => size_ms.saturating_add(attempt.base_ms / TRIAL_DIVISOR),
            Allowance::Times(factor) => size_ms.saturating_add(attempt.base_ms).saturating_mul(factor),
        };

        // Recent times may stem from an outage, so their effect is limited.
        let recent_ms = usual_ms
            .saturating_mul(SLOWNESS_MARGIN)
            .min(attempt.base_ms * PATIENT_FACTOR);
        longest_ms = longest_ms.max(Some(own_ms.max(recent_ms)));
    }
    longest_ms.unwrap_or(u64::MAX)
}

/// The time that an item's weight adds to the policy's deadline.
pub(crate) fn ms_for_weight(kind: WorkKind, weight: u64) -> u64 {
    weight / if kind.is_task() { 1 } else { LOADED_WEIGHT_PER_MS }
}

/// How much of the policy's deadline an assignment gets.
enum Allowance {
    Short,
    Times(u64),
}

/// What a timeout would gain.
#[derive(Clone, Copy, PartialEq)]
enum Alternative {
    /// No other worker is likely to do better.
    Nothing,
    BetterPlace,
    /// The item has a better place, and is here only as the trial of an unproven worker.
    EndOfTrial,
}

/// One pending assignment.
struct Attempt<'a> {
    context: &'a Context<'a>,
    worker: &'a LiveWorker,
    /// `None` unless the worker reports progress.
    reported: Option<&'a ReportedProgress>,
    run: &'a Assignment,
    item: &'a WorkState,
    kind: WorkKind,
    base_ms: u64,
}

impl Attempt<'_> {
    fn allowance(&self, split: &ReplicaSplit) -> Allowance {
        let alternative = self.alternative(split);
        if self.run.release {
            self.for_release(alternative)
        } else if alternative == Alternative::EndOfTrial && self.stalls_item() {
            Allowance::Short
        } else if self.source().is_some() {
            Allowance::Times(self.move_factor(alternative))
        } else {
            Allowance::Times(self.load_factor(alternative))
        }
    }

    fn for_release(&self, alternative: Alternative) -> Allowance {
        if !self.kind.is_exclusive() {
            return Allowance::Times(1);
        }
        let has_timed_out = self.item.revoked && self.timeouts() > 0;
        if has_timed_out && (alternative == Alternative::EndOfTrial || self.source().is_some()) {
            Allowance::Short
        } else if alternative == Alternative::Nothing && self.timeouts() == 0 {
            Allowance::Times(BLOCKING_FACTOR * PATIENT_FACTOR)
        } else {
            Allowance::Times(BLOCKING_FACTOR)
        }
    }

    /// A move that must happen gets more time with each attempt.
    fn move_factor(&self, alternative: Alternative) -> u64 {
        if alternative != Alternative::Nothing {
            return 1;
        }
        let faults = self.worker.faults_in(self.kind);
        let hangs = faults
            .filter(|faults| faults.fault == Fault::Hung)
            .map_or(0, |faults| faults.rounds);
        let slowest_ms = self.worker.slowest_ms();
        let needed = doubled(self.timeouts().max(hangs)).max(slowest_ms / self.base_ms * SLOWNESS_MARGIN);
        match self.reported {
            Some(_) => needed.min(REPORTING_MOVE_FACTOR_MAX),
            None => needed.min(BLOCKING_FACTOR * PATIENT_FACTOR),
        }
    }

    fn load_factor(&self, alternative: Alternative) -> u64 {
        match alternative {
            // The good items of the same crashes wait for its place in the group.
            _ if self.kind.is_exclusive() && self.item.loads_apart() => doubled(self.timeouts()),
            Alternative::EndOfTrial => doubled(self.timeouts() / 2).min(BLOCKING_FACTOR),
            Alternative::BetterPlace if !self.is_timeout_costly() => doubled(self.timeouts() / 2),
            _ => doubled(self.timeouts()).max(PATIENT_FACTOR),
        }
    }

    fn alternative(&self, split: &ReplicaSplit) -> Alternative {
        let mut peers = self.context.workers.live.iter().enumerate();
        let has_better_place = peers.any(|(index, peer)| {
            self.is_better_place(peer) && self.context.why_ineligible(index, self.run.work, split).is_none()
        });
        if !has_better_place {
            Alternative::Nothing
        } else if self.worker.is_proven(self.kind) || self.run.is_served(self.worker.profile.epoch) {
            Alternative::BetterPlace
        } else {
            Alternative::EndOfTrial
        }
    }

    fn is_better_place(&self, peer: &LiveWorker) -> bool {
        if self.source() == Some(peer.id) {
            return true;
        }
        let has_room = self.kind.is_task() || peer.has_free_slot(self.kind);
        has_room && is_working_peer(peer, self.worker, self.context.now) && self.may_be_faster(peer)
    }

    fn may_be_faster(&self, peer: &LiveWorker) -> bool {
        !peer.has_timed_out(self.item) || (peer.is_proven(self.kind) && self.worker.keeps_failing())
    }

    /// Whether the item was stopped for this attempt, or is a build on a node that only ever begins them.
    fn stalls_item(&self) -> bool {
        let only_begins = self.reported.is_some_and(|reported| !reported.has_continued);
        self.item.previous.is_some() || (self.kind.is_task() && only_begins)
    }

    /// A timeout throws away a build that has begun, or disturbs an item that perhaps no other worker can load.
    fn is_timeout_costly(&self) -> bool {
        let has_begun = self.run.held_epoch == self.worker.profile.epoch;
        let has_loaded_since = |peer: &LiveWorker| {
            peer.kind == self.worker.kind && peer.succeeded_at(self.kind) >= Some(self.run.ordered_at)
        };
        has_begun && (self.kind.is_task() || !self.context.workers.live.iter().any(has_loaded_since))
    }

    /// The worker from which the item is moving here.
    fn source(&self) -> Option<WorkerId> {
        self.item
            .previous
            .or(self.item.holder)
            .filter(|id| *id != self.worker.id)
    }

    fn timeouts(&self) -> u32 {
        self.item.retry.map_or(0, |retry| retry.timeouts)
    }
}

fn doubled(times: u32) -> u64 {
    1 << times.min(DOUBLINGS_MAX)
}

pub(crate) fn stalled_ms(worker: &LiveWorker, now: LogTime) -> u64 {
    let progress = worker.progress.filter(|progress| progress.pending > 0);
    progress.map_or(0, |progress| {
        waited_ms(progress, now).saturating_sub(worker.excused_ms)
    })
}

fn is_working_peer(peer: &LiveWorker, worker: &LiveWorker, now: LogTime) -> bool {
    peer.kind == worker.kind
        && peer.id != worker.id
        && !peer.draining
        && !peer.keeps_failing()
        && stalled_ms(peer, now) <= (stalled_ms(worker, now) / 2).max(5_000)
}

/// How long a success has recently taken on the median worker.
pub(crate) fn median_slowest_ms(context: &Context<'_>, kind: WorkerKind) -> u64 {
    let peers = context.workers.live.iter().filter(|peer| peer.kind == kind);
    let mut times: Vec<_> = peers.map(LiveWorker::slowest_ms).filter(|ms| *ms > 0).collect();
    times.sort_unstable();
    let median = times.get(times.len().saturating_sub(1) / 2).copied();
    median.unwrap_or(0)
}

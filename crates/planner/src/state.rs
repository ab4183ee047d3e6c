//! The state that the planner keeps from one run to the next.
//!
//! Losing it costs some work, but does not change the final placement. Its size is bounded by the number of
//! workers, of assignments in progress, and of moves in flight. While a pool is being balanced, it also has the ids
//! of the items that the balancer has yet to read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_coordinator::{
    Assignment, CollectionId, CoordinatorState, LeaseId, UnassignedWork, WorkItemId, WorkKind, WorkerId,
    backoff_end,
};
use quorate_types::{LogTime, Revision};

use crate::backoff::BalanceBackoff;
use crate::pauses::Pauses;
use crate::probes::Probes;
use crate::profile::WorkerProfile;
use crate::progress::{NewReports, ReportedProgress};

/// Caches, scan positions and moves in flight, kept between calls of [`plan`](crate::plan).
#[derive(Debug, Default)]
pub struct PlannerState {
    /// Each item of a pool is the only channel of its collection.
    pub(crate) is_pool: bool,
    /// Whether the program has chosen the place of every item of the pool.
    pub(crate) has_only_targets: bool,
    pub(crate) pauses: Pauses,
    /// The name, zone and capacity that each worker reported when it opened its current session, by worker id.
    pub(crate) profiles: Vec<(WorkerId, Arc<WorkerProfile>)>,
    pub(crate) active_moves: BTreeMap<WorkItemId, InFlightMove>,
    /// Assignments whose move was rejected, or failed without a record of where, and when they may move again.
    cooldowns: BTreeMap<WorkItemId, LogTime>,
    /// Where the next run continues among the unassigned work items of each kind, if the last run did not
    /// finish.
    pub(crate) placement_cursors: BTreeMap<WorkKind, UnassignedWork>,
    /// The last collection that was checked for misplaced workers, and when that scan continues.
    pub(crate) replica_scan_cursor: CollectionId,
    pub(crate) replica_scan_at: LogTime,
    /// Some collections that had misplaced workers in the last run.
    pub(crate) unsettled: BTreeSet<CollectionId>,
    /// The time of this leader's first run.
    pub(crate) started_at: Option<LogTime>,
    /// The workers whose assignments are not checked for a hang until the given time.
    pub(crate) hang_check_at: BTreeMap<WorkerId, LogTime>,
    /// Since when each busy worker has had so few pending assignments that none is likely to be queued.
    pub(crate) short_since: BTreeMap<WorkerId, LogTime>,
    pub(crate) load_groups: BTreeMap<WorkerId, LoadGroup>,
    pub(crate) probes: Probes,
    /// The last outdated item that was read, if more may follow.
    pub(crate) update_cursor: Option<WorkItemId>,
    pub(crate) queues_at: LogTime,
    /// An exclusive item that each slow worker must release, and when that was first seen.
    pub(crate) releases: BTreeMap<WorkerId, (WorkItemId, LogTime)>,
    pub(crate) new_reports: NewReports,
    pub(crate) reported: BTreeMap<WorkerId, ReportedProgress>,
    /// Since when a purge has been overdue without that time being recorded.
    pub(crate) purge_waits_since: Option<LogTime>,
    pub(crate) trials_at: LogTime,
    pub(crate) search: BalanceSearch,
    pub(crate) copies: CopyScan,
    pub(crate) segment_scan_at: LogTime,
    pub(crate) backoff: BalanceBackoff,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InFlightMove {
    pub(crate) from: WorkerId,
    pub(crate) to: WorkerId,
    pub(crate) weight: u64,
}

/// The items that one worker is loading, of those that are retried apart.
#[derive(Debug)]
pub(crate) struct LoadGroup {
    pub(crate) items: Vec<WorkItemId>,
    pub(crate) size_max: u64,
}

/// One pass of the balancer over all workers, which can take many runs.
#[derive(Debug, Default)]
pub(crate) struct BalanceSearch {
    pub(crate) scans: BTreeMap<(WorkKind, WorkerId), SourceScan>,
    /// Whether something has moved or changed during the pass, so that another must follow.
    pub(crate) must_repeat: bool,
    pub(crate) continues_at: LogTime,
    /// A hash of which workers can take moves, and in which groups.
    pub(crate) targets: u64,
    /// The revision at which the pass began; `None` if it has met an item that time alone may make movable.
    pub(crate) valid_at: Option<Revision>,
}

/// The passes over a pool's items that keep their copies in order.
#[derive(Debug, Default)]
pub(crate) struct CopyScan {
    /// The last item that the current pass has read; `None` between passes.
    pub(crate) after: Option<WorkItemId>,
    /// When the pass began, and a hash of the workers and the policy at that time.
    pub(crate) began_at: LogTime,
    pub(crate) inputs: u64,
    pub(crate) revision: Option<Revision>,
    /// When another pass is needed even if those stay the same.
    pub(crate) due_at: LogTime,
    /// When each worker last reported progress on a copy.
    pub(crate) advanced_at: BTreeMap<WorkerId, LogTime>,
}

/// How far a pass has read one worker's assignments of one kind.
#[derive(Debug, Default)]
pub(crate) struct SourceScan {
    pub(crate) visits: u32,
    /// Outside pools: the last assignment that was read.
    pub(crate) after: Option<WorkItemId>,
    /// In a pool: the rest of the items that the worker had at the first visit.
    pub(crate) unread: std::vec::IntoIter<WorkItemId>,
    pub(crate) is_done: bool,
}

impl PlannerState {
    /// Notes that a worker has advanced in taking, building or releasing an item. The next run restarts the
    /// deadline, if the worker has such an assignment.
    pub fn record_progress(&mut self, worker: WorkerId, work: WorkItemId) {
        self.new_reports.entry(worker).or_default().insert(work);
    }

    /// Notes that a session has responded to one of [`Plan::probes`](crate::Plan::probes). Others are ignored.
    pub fn record_response(&mut self, session: LeaseId) {
        self.probes.record_response(session);
    }

    /// The time since `start`, or since the assignment's last progress if that is shorter, without the leader's pauses.
    pub(crate) fn silent_ms(
        &self,
        worker: WorkerId,
        assignment: &Assignment,
        start: LogTime,
        now: LogTime,
    ) -> u64 {
        let advanced_at = self
            .reported
            .get(&worker)
            .and_then(|reported| reported.advanced_at(assignment));
        let since = advanced_at.map_or(start, |at| at.max(start));
        self.pauses.counted_ms(now.0.saturating_sub(since.0), now)
    }

    /// Drops the moves and loads that have ended since the last run.
    pub(crate) fn update_moves(&mut self, image: &CoordinatorState, now: LogTime) {
        // A move that an earlier leader began can take as long as a load.
        let inherited = self.started_at.is_none().then(|| image.work_in_transit());
        for (to, work) in inherited.into_iter().flatten() {
            let item = image.work_state(work).unwrap_or_default();
            if let (Some(from), weight, true) = (item.holder, item.weight, item.awaits_copy()) {
                self.active_moves.insert(work, InFlightMove { from, to, weight });
            }
        }
        self.load_groups.retain(|id, group| {
            group.items.retain(|work| {
                image
                    .work_state(*work)
                    .is_some_and(|item| item.holder == Some(*id) && item.loads_apart())
            });
            !group.items.is_empty()
        });
        self.cooldowns.retain(|_, ends_at| *ends_at > now);
        self.active_moves.retain(|work, moving| {
            let Some(work_state) = image.work_state(*work) else {
                return false;
            };
            // The move is in flight until the previous holder has released the assignment, because until then
            // it counts in the load of both workers.
            if work_state.next == Some(moving.to) || work_state.former == Some(moving.from) {
                return true;
            }
            if work_state.holder == Some(moving.from) && work_state.failed_on.is_empty() {
                self.cooldowns
                    .insert(*work, backoff_end(now, work_state.failures, 2_000, 64_000));
                self.search.must_repeat = true;
            }
            false
        });
    }

    /// Whether a move is in flight, or waits for its next attempt or for a probe.
    pub(crate) fn awaits_move(&self) -> bool {
        !(self.active_moves.is_empty() && self.cooldowns.is_empty() && self.probes.is_empty())
    }

    pub(crate) fn is_moving_or_cooling_down(&self, work: WorkItemId) -> bool {
        self.active_moves.contains_key(&work) || self.cooldowns.contains_key(&work)
    }
}

//! The state that the planner keeps from one run to the next.
//!
//! Losing it costs some work, but does not change the final placement. Its size is bounded by the number of
//! workers and of moves in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_coordinator::{CollectionId, CoordinatorState, UnassignedWork, WorkItemId, WorkKind, WorkerId};
use quorate_types::LogTime;

use crate::backoff::BalanceBackoff;
use crate::profile::WorkerProfile;

/// After a failed move, the assignment stays where it is for this long. The time doubles with each of its
/// failures.
const COOLDOWN_MS: u64 = 2_000;

/// Caches, scan positions and moves in flight, kept between calls of [`plan`](crate::plan).
#[derive(Debug, Default)]
pub struct PlannerState {
    /// The name, zone and capacity that each worker reported when it opened its current session.
    pub(crate) profiles: BTreeMap<WorkerId, Arc<WorkerProfile>>,
    pub(crate) active_moves: BTreeMap<WorkItemId, InFlightMove>,
    /// Assignments whose move failed, and when they may move again.
    cooldowns: BTreeMap<WorkItemId, LogTime>,
    /// Where the next run continues among the unassigned work items of each kind, if the last run did not
    /// finish.
    pub(crate) placement_cursors: BTreeMap<WorkKind, UnassignedWork>,
    /// The last collection that the resource group scan checked, and when the scan continues.
    pub(crate) group_scan_cursor: CollectionId,
    pub(crate) group_scan_at: LogTime,
    pub(crate) segment_scan_at: LogTime,
    pub(crate) backoff: BalanceBackoff,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InFlightMove {
    pub(crate) from: WorkerId,
    pub(crate) to: WorkerId,
    pub(crate) weight: u64,
}

impl PlannerState {
    /// Drops the moves that have ended since the last run, and starts a cooldown for those that failed.
    pub(crate) fn update_moves(&mut self, image: &CoordinatorState, now: LogTime) {
        self.cooldowns.retain(|_, ends_at| *ends_at > now);
        let cooldowns = &mut self.cooldowns;
        self.active_moves.retain(|work, moving| {
            let Some(work_state) = image.work_state(*work) else {
                return false;
            };
            // The move is in flight until the previous holder has released the assignment, because until then
            // it counts in the load of both workers.
            if work_state.next == Some(moving.to) || work_state.former == Some(moving.from) {
                return true;
            }
            if work_state.holder == Some(moving.from) {
                let cooldown_ms = COOLDOWN_MS << work_state.failures.min(5);
                cooldowns.insert(*work, LogTime(now.0.saturating_add(cooldown_ms)));
            }
            false
        });
    }

    pub(crate) fn is_moving_or_cooling_down(&self, work: WorkItemId) -> bool {
        self.active_moves.contains_key(&work) || self.cooldowns.contains_key(&work)
    }

    /// When the next cooldown or the balancer's delay ends.
    pub(crate) fn next_deadline(&self) -> Option<LogTime> {
        self.cooldowns.values().copied().chain(self.backoff.ends_at).min()
    }
}

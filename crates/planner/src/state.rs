//! What the planner keeps from one run to the next.
//!
//! Losing it costs some work, but does not change the final placement. Its size is bounded by the number of
//! workers and of moves in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_machine::{CollectionId, FreeWork, Image, Work, WorkKind, WorkerId};
use quorate_types::LogTime;

use crate::backoff::BalanceBackoff;
use crate::profile::WorkerProfile;

/// After a move that came to nothing, its work stays where it is for this long, milliseconds; longer after each further one.
const COOLDOWN_MS: u64 = 2_000;

/// Caches, scan positions and moves in flight, kept between calls of [`plan`](crate::plan).
#[derive(Debug, Default)]
pub struct PlannerState {
    /// Workers as they described themselves in their present sessions.
    pub(crate) profiles: BTreeMap<WorkerId, Arc<WorkerProfile>>,
    /// Works that are on their way from one live worker to another because of a plan of ours.
    pub(crate) in_flight: BTreeMap<Work, InFlightMove>,
    /// Works that were to move and could not, and until when they stay.
    cooldowns: BTreeMap<Work, LogTime>,
    /// Where the next run goes on among the free works of a kind, when the last one did not get through.
    pub(crate) reached: BTreeMap<WorkKind, FreeWork>,
    /// The last collection whose workers' groups were looked at, and when to look at the next ones.
    pub(crate) group_scan_cursor: CollectionId,
    pub(crate) group_scan_at: LogTime,
    /// When to look next at segments whose time may have come.
    pub(crate) tidy_from: LogTime,
    /// When the balancer looks again.
    pub(crate) balance: BalanceBackoff,
}

/// An assignment that is moving between two live workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InFlightMove {
    pub(crate) from: WorkerId,
    pub(crate) to: WorkerId,
    pub(crate) weight: u64,
}

impl PlannerState {
    /// Takes note of what became of the moves since the last run.
    pub(crate) fn follow(&mut self, image: &Image, now: LogTime) {
        self.cooldowns.retain(|_, until| *until > now);
        let cooldowns = &mut self.cooldowns;
        self.in_flight.retain(|work, moving| {
            let Some(holding) = image.holding(*work) else {
                return false;
            };
            // Until the one before has let go, it still counts in both books.
            if holding.next == Some(moving.to) || holding.former == Some(moving.from) {
                return true;
            }
            if holding.holder == Some(moving.from) {
                let cooldown_ms = COOLDOWN_MS << holding.failures.min(5);
                cooldowns.insert(*work, LogTime(now.0.saturating_add(cooldown_ms)));
            }
            false
        });
    }

    /// Whether a work that somebody has is to be left alone for now.
    pub(crate) fn leaves(&self, work: Work) -> bool {
        self.in_flight.contains_key(&work) || self.cooldowns.contains_key(&work)
    }

    /// When a rest ends that somebody waits for.
    pub(crate) fn due(&self) -> Option<LogTime> {
        self.cooldowns.values().copied().chain(self.balance.due).min()
    }
}

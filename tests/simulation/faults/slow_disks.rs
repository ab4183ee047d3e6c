//! A period in which all disks are slower than the election timeout, and the check that the cluster only
//! slows down.
//!
//! No other fault happens meanwhile, except that the leader is killed in half of these periods.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;

use super::{FaultInjector, FaultKind};

/// The extra latency of each sync, which is several election timeouts of the `lan` profile.
const SYNC_MS: Range<u64> = 500..700;
/// The period lasts for this many syncs: a few for an election, and more for the writes after it.
const PERIOD_SYNCS: u32 = 16;
/// At least one write must be acknowledged in the final part of the period, which lasts this many syncs.
const LAST_SYNCS: u32 = 5;
/// The most elections allowed after the leader is killed. Each candidate with a stale log can lose one.
const ELECTIONS_AFTER_KILL_MAX: u64 = 3;

#[derive(Debug, Clone, Copy)]
pub(super) struct SlowPeriod {
    sync_delay: Duration,
    ends_at: Duration,
    initial_term: u64,
    kills_leader_at: Option<Duration>,
    elections_max: u64,
    /// The number of acknowledged writes when the final part of the period (`LAST_SYNCS`) began.
    acknowledged: Option<u64>,
}

impl FaultInjector {
    /// Slows every disk down, and returns the line for the trace.
    pub(super) fn slow_down_disks(&self, sync_delay: Duration) -> String {
        self.disks().for_each(|disk| disk.slow_down(sync_delay));
        format!("every sync takes {} ms longer", sync_delay.as_millis())
    }

    pub(super) fn begin_slow_period(&mut self, sim: &turmoil::Sim<'_>) {
        let now = sim.elapsed();
        let sync_delay = Duration::from_millis(self.rng.random_range(SYNC_MS));
        let ends_at = now + sync_delay * PERIOD_SYNCS;
        let description = self.slow_down_disks(sync_delay);
        self.trace(sim, &description);
        self.count(FaultKind::SlowDisks.description());
        self.active.push((ends_at, FaultKind::SlowDisks));
        self.slow_period = Some(SlowPeriod {
            sync_delay,
            ends_at,
            initial_term: self.highest_term(),
            kills_leader_at: self.rng.random_bool(0.5).then_some(now + sync_delay * 2),
            elections_max: 0,
            acknowledged: None,
        });
    }

    /// Returns whether a period is running, and checks it when it ends.
    pub(super) fn step_slow_period(&mut self, sim: &mut turmoil::Sim<'_>) -> bool {
        let Some(mut period) = self.slow_period.take() else {
            return false;
        };
        let (now, oracle) = (sim.elapsed(), self.targets.oracle.clone());
        if period.kills_leader_at.take_if(|at| *at <= now).is_some()
            && let Some(leader) = self.leader()
        {
            self.kill(sim, leader);
            self.trace(sim, &format!("{} is killed", self.name(leader)));
            self.count(FaultKind::Killed(leader).description());
            self.active.push((period.ends_at, FaultKind::Killed(leader)));
            period.elections_max = ELECTIONS_AFTER_KILL_MAX;
        }
        if now + period.sync_delay * LAST_SYNCS >= period.ends_at {
            period.acknowledged.get_or_insert_with(|| oracle.acknowledged());
        }
        if now < period.ends_at {
            self.slow_period = Some(period);
            return true;
        }
        oracle.invariants(|checks| checks.forbids_transfers = false); // Allow leadership transfers again.
        let elections = self.highest_term() - period.initial_term;
        if elections > period.elections_max {
            oracle.violation(format!("{elections} elections while all disks were slow"));
        }
        if period.acknowledged == Some(oracle.acknowledged()) {
            oracle.violation("the cluster stopped acknowledging writes while all disks were slow");
        }
        false
    }

    fn highest_term(&self) -> u64 {
        let votes = self.disks().filter_map(|disk| disk.durable_log().1.vote);
        votes.map(|vote| vote.term.0).max().unwrap_or(0)
    }
}

//! The failure detector: decides when a follower suspects a leader that has gone silent.
//!
//! The follower probes the leader over a dedicated connection; an append also counts as a response. The
//! threshold follows the longest recent gap between responses, within the bounds of the configured timing
//! profile. A suspicion alone changes no leader: see [`super::crash`].

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use quorate_types::{BootId, NodeId};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::observations::LeaderObservations;
use crate::base::profile::Timing;
use crate::consensus::health::table::HealthTable;
use crate::consensus::liveness::peer_table::PeerTable;
use crate::consensus::raft::instance::{Raft, wait_for_is_leader};
use crate::consensus::raft::types::leader_term_of;
use crate::consensus::term::LeaderTerm;

/// The threshold is this many times the longest recent gap. A silence that caused a false suspicion also
/// counts as a gap, so each false suspicion multiplies the threshold by at least this factor.
const GAP_FACTOR: u32 = 3;
/// The remembered longest gap decays by half in this time.
const GAP_HALF_LIFE: Duration = Duration::from_secs(60);
/// A tick can be this late without any pause, which is a third of a short probe interval.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// A degraded replica leaves the election to the others for this many election timeouts, which is twice their need.
const ABSTAIN_ELECTION_TIMEOUTS: u32 = 4;

/// Measures the leader's silence and adapts the threshold. It has no clock of its own.
#[derive(Debug)]
pub struct SilenceDetector {
    timing: Timing,
    longest_gap: Duration,
    /// The longest gap between appends, until the leader responds to a probe. After a partition the probes
    /// resume later than the appends, whose longer gaps must not be remembered.
    unprobed_gap: Option<Duration>,
    last_tick: Instant,
    last_heard: Option<Instant>,
    /// The time since `last_heard` in which this replica was running.
    silence: Duration,
}

impl SilenceDetector {
    /// A detector that has seen no gap yet.
    #[must_use]
    pub fn new(timing: Timing, now: Instant) -> Self {
        Self {
            timing,
            longest_gap: Duration::ZERO,
            unprobed_gap: None,
            last_tick: now,
            last_heard: None,
            silence: Duration::ZERO,
        }
    }

    /// How often to probe, and to call [`Self::tick`].
    #[must_use]
    pub fn probe_interval(&self) -> Duration {
        self.timing.probe_interval()
    }

    fn threshold(&self) -> Duration {
        // A low floor is shorter than the time between two heartbeats.
        let unprobed = self
            .unprobed_gap
            .map(|gap| (gap * GAP_FACTOR).max(self.timing.suspicion_min()));
        (self.longest_gap * GAP_FACTOR)
            .max(unprobed.unwrap_or_default())
            .clamp(self.timing.silence_floor(), self.timing.election_max)
    }

    /// Sets whether the leader has responded to a probe since this replica began or resumed following it.
    fn set_probed(&mut self, is_probed: bool) {
        if !is_probed {
            self.unprobed_gap.get_or_insert_default();
        } else if self.unprobed_gap.take().is_some() {
            self.silence = Duration::ZERO;
        }
    }

    /// A gap that is long enough for a Raft election was a failure, not an ordinary delay.
    fn is_delay(&self, gap: Duration) -> bool {
        gap < self.timing.election_max + self.timing.election_min
    }

    /// Records a silence that ended with a response.
    pub fn record_gap(&mut self, gap: Duration) {
        if self.is_delay(gap) {
            self.longest_gap = self.longest_gap.max(gap);
        }
    }

    /// Lets the time until `now` pass, and returns its length.
    fn advance(&mut self, now: Instant) -> Duration {
        let elapsed = now - std::mem::replace(&mut self.last_tick, now);
        let weight = 0.5_f64.powf(elapsed.div_duration_f64(GAP_HALF_LIFE));
        self.longest_gap = self.longest_gap.mul_f64(weight);
        self.unprobed_gap = self.unprobed_gap.map(|gap| gap.mul_f64(weight));
        elapsed
    }

    /// Returns whether the leader is suspected. `heard_at` is its last response, or `None` if this replica
    /// follows no leader.
    pub fn tick(&mut self, now: Instant, heard_at: Option<Instant>) -> bool {
        let elapsed = self.advance(now);

        // A late tick means that this replica was paused and could not have seen a response. The pause does
        // not count as the leader's silence, and it raises the threshold (Lifeguard, arXiv 1707.00788).
        let running = elapsed.min(self.timing.probe_interval() + TIMER_RESOLUTION);
        self.record_gap(elapsed - running);

        let previous = std::mem::replace(&mut self.last_heard, heard_at);
        match heard_at {
            None => self.silence = Duration::ZERO,
            Some(_) if heard_at == previous => self.silence += running,
            Some(heard_at) => {
                if self.is_delay(self.silence) {
                    let longest = self.unprobed_gap.as_mut().unwrap_or(&mut self.longest_gap);
                    *longest = self.silence.max(*longest);
                }
                self.silence = now.saturating_duration_since(heard_at).min(running);
            }
        }
        self.silence >= self.threshold()
    }
}

/// A leader, its running process, and the time of its last response.
#[derive(Debug, Clone, Copy)]
struct LastResponse {
    leader_term: LeaderTerm,
    boot: BootId,
    at: Instant,
    probed_at: Option<Instant>,
}

/// Runs the [`SilenceDetector`] on the leader that this replica follows. A degraded leader counts as silent.
pub(crate) struct FailureDetector {
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) peer_table: Arc<PeerTable>,
    pub(crate) observations: Arc<LeaderObservations>,
    pub(crate) health: Arc<HealthTable>,
    pub(crate) timing: Timing,
}

impl FailureDetector {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut detector = SilenceDetector::new(self.timing, Instant::now());
        let mut ticks = interval(self.timing.probe_interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut followed, mut followed_since) = (None, Instant::now());
        let mut suspect: Option<LastResponse> = None;
        let mut abstained = false;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let leader = self.leader();
            let leader_term = leader.map(|leader| leader.leader_term);
            let is_new = std::mem::replace(&mut followed, leader_term) != leader_term;
            if is_new {
                let probed =
                    leader_term.map(|leader_term| (leader_term.leader, self.timing.probe_interval()));
                self.peer_table.set_fast_probing(probed);
                followed_since = Instant::now();
            }
            detector.set_probed(leader.is_some_and(|leader| leader.probed_at >= Some(followed_since)));
            // Reset the detector for a new leader: the silence before an election must not count as a gap.
            let heard_at = leader.filter(|_| !is_new).map(|leader| leader.at);
            let is_silent = detector.tick(Instant::now(), heard_at);
            let is_suspect =
                |leader_term: &LeaderTerm| is_silent || self.health.must_replace_leader(leader_term.term);
            self.observations.set_silent(leader_term.filter(is_suspect));
            let abstains = leader_term.is_some_and(|leader_term| self.abstains(leader_term));
            if std::mem::replace(&mut abstained, abstains) != abstains {
                self.raft.runtime_config().elect(!abstains);
            }

            if is_silent {
                suspect = leader;
            } else if let Some((old, leader)) = suspect.zip(leader)
                && leader.leader_term == old.leader_term
                && leader.at > old.at
                && leader.probed_at <= Some(old.at)
            {
                // An append has ended the silence, so the time until the next probe's response is no gap.
                (suspect, followed_since) = (None, Instant::now());
            } else if let Some(old) = suspect
                && let Some(responded_at) = self.peer_table.last_response(old.leader_term.leader, old.boot)
                && responded_at > old.at
            {
                suspect = None;
                detector.record_gap(responded_at - old.at);
                tracing::info!(
                    node = old.leader_term.leader.0,
                    silent_ms = (responded_at - old.at).as_millis(),
                    threshold_ms = detector.threshold().as_millis(),
                    "a suspected leader responds again"
                );
            }
            // While this replica leads, it watches only a suspected former leader, which may be alive.
            if leader.is_none() && suspect.is_none() {
                stop.run_until_cancelled(wait_for_is_leader(&self.raft, false))
                    .await;
                detector.advance(Instant::now());
            }
        }
    }

    /// Whether this replica must not campaign at its election timeout. That ends, in case only it can win.
    fn abstains(&self, leader_term: LeaderTerm) -> bool {
        let limit = self.timing.election_max * ABSTAIN_ELECTION_TIMEOUTS;
        let is_recent = |silence: Duration| silence < limit;
        self.health.is_degraded(self.me) && self.observations.silence_of(leader_term).is_some_and(is_recent)
    }

    /// The leader that this replica follows, once it has sent an append.
    fn leader(&self) -> Option<LastResponse> {
        let leader_term = leader_term_of(&self.raft.server_metrics().borrow_watched().vote);
        let leader_term = leader_term.filter(|leader_term| leader_term.leader != self.me)?;
        let boot = self.observations.leader_boot_id(leader_term)?;
        let responded_at = self.peer_table.last_response(leader_term.leader, boot);
        let at = responded_at.max(self.observations.last_append(leader_term))?;
        Some(LastResponse {
            leader_term,
            boot,
            at,
            probed_at: responded_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::profile::Profile;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// A follower with the default profile: probes every 20 ms, thresholds from 100 to 500 ms.
    struct Follower {
        detector: SilenceDetector,
        now: Instant,
        heard_at: Instant,
    }

    impl Follower {
        fn new() -> Self {
            let now = Instant::now();
            Self {
                detector: SilenceDetector::new(Profile::Zone.timing(), now),
                now,
                heard_at: now,
            }
        }

        fn tick(&mut self, after: Duration) -> bool {
            self.now += after;
            self.detector.tick(self.now, Some(self.heard_at))
        }

        fn hears_for(&mut self, duration: Duration) {
            for _ in 0..duration.as_millis() / 20 {
                self.heard_at = self.now + ms(20);
                assert!(!self.tick(ms(20)));
            }
        }

        /// Lets the leader be silent for `duration`, and returns after how long it was suspected.
        fn silence(&mut self, duration: u64) -> Option<u64> {
            self.hears_for(ms(20));
            let suspected: Vec<u64> = (20..=duration)
                .step_by(20)
                .filter(|_| self.tick(ms(20)))
                .collect();
            self.hears_for(ms(20));
            suspected.first().copied()
        }
    }

    #[test]
    fn the_threshold_follows_recent_gaps_within_the_profile() {
        for (gap, suspected_after) in [(0, 100), (20, 100), (80, 240), (400, 500)] {
            let mut follower = Follower::new();
            follower.silence(gap);
            assert_eq!(follower.silence(2_000), Some(suspected_after), "after {gap} ms");
        }
    }

    #[test]
    fn a_false_suspicion_raises_the_threshold_until_it_decays() {
        let mut follower = Follower::new();
        assert_eq!(follower.silence(120), Some(100));
        assert_eq!(follower.silence(120), None);
        follower.hears_for(GAP_HALF_LIFE * 2);
        assert_eq!(follower.silence(120), Some(100));
    }

    #[test]
    fn a_configured_floor_replaces_that_of_the_profile_and_still_adapts() {
        for (floor, gap, probe_interval, suspected_after) in [
            (20, 0, 4, 20),
            (20, 21, 4, 64),
            (0, 0, 2, 10),
            (300, 0, 20, 300),
            (9_000, 0, 20, 500),
        ] {
            let (mut follower, mut timing) = (Follower::new(), Profile::Zone.timing());
            timing.silence_min = Some(ms(floor));
            follower.detector = SilenceDetector::new(timing, follower.now);
            follower.detector.record_gap(ms(gap));
            assert_eq!(follower.detector.probe_interval(), ms(probe_interval));
            let ticks = (1..1_000).find(|_| follower.tick(ms(probe_interval)));
            assert_eq!(
                ticks,
                Some(suspected_after / probe_interval),
                "floor {floor}, gap {gap}"
            );
        }
    }

    fn with_low_floor() -> Follower {
        let (mut follower, mut timing) = (Follower::new(), Profile::Zone.timing());
        timing.silence_min = Some(ms(15));
        follower.detector = SilenceDetector::new(timing, follower.now);
        follower
    }

    #[test]
    fn gaps_between_heartbeats_count_only_until_probes_resume() {
        for (do_probes_resume, suspected_after) in [(true, 15), (false, 153)] {
            let mut follower = with_low_floor();
            follower.detector.set_probed(false);
            for _ in 0..10 {
                assert!((0..17).all(|_| !follower.tick(ms(3))));
                follower.heard_at = follower.now;
            }
            follower.detector.set_probed(do_probes_resume);
            let ticks = (1..1_000).find(|_| follower.tick(ms(3)));
            assert_eq!(ticks, Some(suspected_after / 3));
        }
    }

    #[test]
    fn uneven_ticks_do_not_delay_the_detection() {
        let mut follower = with_low_floor();
        let suspected = [4, 2, 4, 2, 3].map(|after| follower.tick(ms(after)));
        assert_eq!(suspected, [false, false, false, false, true]);
    }

    #[test]
    fn a_real_failure_does_not_delay_the_next_detection() {
        let mut follower = Follower::new();
        assert_eq!(follower.silence(2_000), Some(100));
        assert_eq!(follower.silence(2_000), Some(100));
    }

    #[test]
    fn a_pause_of_the_follower_does_not_count_as_silence_of_the_leader() {
        let mut follower = Follower::new();
        follower.hears_for(ms(100));
        assert!(!follower.tick(ms(10_000)));
        follower.hears_for(ms(100));
        assert!(!follower.tick(ms(120)));
        assert_eq!(
            follower.silence(2_000),
            Some(300),
            "a pause of 100 ms raises the threshold"
        );
    }
}

//! Decides how long a degraded leader stays, so that a delay that comes with the role does not rotate it. No I/O.

use std::time::Duration;

use quorate_types::Term;
use tokio::time::Instant;

use super::delays::Tenure;

/// Every leader stays for this long, because its verdict may rest on a fault that has just ended.
const TENURE_MIN: Duration = Duration::from_secs(2);
/// Each replacement in a row that has not helped multiplies that time by this.
const TENURE_FACTOR: u32 = 4;
const TENURE_MAX: Duration = Duration::from_secs(3_600);
/// A replacement has helped if the successor is not degraded for this long.
const PROBATION: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Backoff {
    term: Term,
    term_began: Instant,
    /// The leaders that were replaced in a row before that of `term`.
    replacements: u32,
    /// The leader of `term` was degraded during its probation.
    has_failed_probation: bool,
    /// When a majority last agreed to replace the leader of `term`.
    agreed_at: Option<Instant>,
}

impl Backoff {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            term: Term::default(),
            term_began: now,
            replacements: 0,
            has_failed_probation: false,
            agreed_at: None,
        }
    }

    pub(super) fn observe(&mut self, now: Instant, term: Term, is_degraded: bool, reported: Tenure) {
        if term != self.term {
            let was_replaced = self.agreed_at.is_some_and(|at| now - at < TENURE_MIN);
            *self = Self {
                term,
                replacements: if was_replaced {
                    self.unhelpful_replacements().saturating_add(1)
                } else {
                    0
                },
                ..Self::new(now)
            };
        }
        // A replica can learn of a term late, and a former leader may have missed its own replacement.
        self.replacements = self.replacements.max(reported.replacements);
        self.term_began = self.term_began.min(now.checked_sub(reported.age).unwrap_or(now));
        self.has_failed_probation |= is_degraded && now - self.term_began < PROBATION;
    }

    /// No successor can be worse than a leader that `is_stuck`, so that one stays only for the shortest time.
    pub(super) fn allows_replacement(&self, now: Instant, is_stuck: bool) -> bool {
        let replacements = if is_stuck {
            0
        } else {
            self.unhelpful_replacements()
        };
        let tenure = TENURE_MIN.saturating_mul(TENURE_FACTOR.saturating_pow(replacements));
        now - self.term_began >= tenure.min(TENURE_MAX)
    }

    pub(super) fn record_agreement(&mut self, now: Instant) {
        self.agreed_at = Some(now);
    }

    pub(super) fn tenure(&self, now: Instant) -> Tenure {
        Tenure {
            age: now - self.term_began,
            replacements: self.replacements,
        }
    }

    fn unhelpful_replacements(&self) -> u32 {
        if self.has_failed_probation {
            self.replacements
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds for which each leader stays, if it is degraded after so many seconds.
    fn tenures(degraded_after: &[u64], is_stuck: bool) -> Vec<u64> {
        let mut now = Instant::now();
        let mut backoff = Backoff::new(now);
        let tenure = |(term, after): (u64, &u64)| {
            let began = now;
            let is_last_second = |second: &u64| {
                now = began + Duration::from_secs(*second);
                backoff.observe(now, Term(term), second >= after, Tenure::default());
                second >= after && backoff.allows_replacement(now, is_stuck)
            };
            let tenure = (0..10_000).find(is_last_second).expect("the leader is replaced");
            backoff.record_agreement(now);
            tenure
        };
        (1..).zip(degraded_after).map(tenure).collect()
    }

    #[test]
    fn a_delay_that_follows_the_leadership_moves_it_ever_less_often() {
        assert_eq!(tenures(&[3; 8], false), [3, 8, 32, 128, 512, 2_048, 3_600, 3_600]);
        assert_eq!(tenures(&[15; 4], false), [15, 15, 32, 128]);
    }

    #[test]
    fn a_replacement_that_helped_delays_no_later_one() {
        assert_eq!(tenures(&[3, 3, 3, 30, 3], false), [3, 8, 32, 30, 8]);
    }

    #[test]
    fn a_leader_that_commits_nothing_stays_only_for_the_shortest_time() {
        assert_eq!(tenures(&[0; 4], true), [2; 4]);
    }

    #[test]
    fn the_count_and_the_age_come_from_peers_too_and_end_with_any_other_leader_change() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let (mut backoff, age) = (Backoff::new(start), Duration::from_secs(10));
        backoff.observe(at(10), Term(1), true, Tenure { age, replacements: 2 });
        assert!(!backoff.allows_replacement(at(31), false));
        assert!(backoff.allows_replacement(at(32), false));
        backoff.observe(at(40), Term(2), true, Tenure::default());
        assert_eq!(backoff.tenure(at(40)), Tenure::default());
    }
}

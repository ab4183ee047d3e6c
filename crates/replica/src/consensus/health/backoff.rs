//! Decides when a degraded leader is to be replaced, so that a delay that comes with the role does not rotate it. No I/O.

use std::time::Duration;

use quorate_types::Term;
use tokio::time::Instant;

use super::verdict::STALL;

/// A new leader is not replaced for this long, because its verdict may rest on a fault that has just ended.
const GRACE: Duration = Duration::from_secs(2);
/// A replacement did not help if the successor is degraded within this time.
const PROBATION: Duration = Duration::from_secs(6);
/// Such a successor stays for this long, and each further one for twice as long as the last.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// What a replica knows of the leader now.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderState {
    pub(super) term: Term,
    pub(super) is_degraded: bool,
    /// Another replica wants to replace it.
    pub(super) is_opposed: bool,
    pub(super) committed: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Backoff {
    term: Term,
    term_began: Instant,
    /// The commit index, and since when it has had that value.
    committed: (Option<u64>, Instant),
    /// When a replica last wanted to replace the leader of `term`.
    opposed_at: Option<Instant>,
    /// The leader of `term` took over from a degraded one.
    is_successor: bool,
    paused_until: Option<Instant>,
    next_pause: Duration,
}

impl Backoff {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            term: Term::default(),
            term_began: now,
            committed: (None, now),
            opposed_at: None,
            is_successor: false,
            paused_until: None,
            next_pause: PAUSE_MIN,
        }
    }

    pub(super) fn should_replace(&mut self, now: Instant, leader: LeaderState) -> bool {
        if leader.term != self.term {
            self.begin_term(now, leader.term);
        }
        if leader.committed != self.committed.0 {
            self.committed = (leader.committed, now);
        }
        if leader.is_opposed {
            self.opposed_at = Some(now);
        }
        let age = now - self.term_began;
        if !leader.is_degraded || age < GRACE {
            return false;
        }
        if self.is_successor && age < PROBATION && self.paused_until.is_none() {
            self.paused_until = Some(now + self.next_pause);
            self.next_pause = (self.next_pause * 2).min(PAUSE_MAX);
        }
        // No successor can be worse than a leader that commits nothing.
        !self.is_paused(now) || now - self.committed.1 > STALL
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    fn begin_term(&mut self, now: Instant, term: Term) {
        if self.paused_until.take().is_none() {
            self.next_pause = PAUSE_MIN;
        }
        self.is_successor = self.opposed_at.take().is_some_and(|at| now - at < GRACE);
        (self.term, self.term_began) = (term, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds for which each leader stays, if it is degraded after so many seconds.
    fn tenures(degraded_after: &[u64], keeps_committing: bool) -> Vec<u64> {
        let mut now = Instant::now();
        let mut backoff = Backoff::new(now);
        let tenure = |(term, after): (u64, &u64)| {
            let began = now;
            let is_last_second = |second: &u64| {
                now = began + Duration::from_secs(*second);
                let leader = LeaderState {
                    term: Term(term),
                    is_degraded: second >= after,
                    is_opposed: second >= after,
                    committed: Some(if keeps_committing { *second } else { term }),
                };
                backoff.should_replace(now, leader)
            };
            (0..10_000).find(is_last_second).expect("the leader is replaced")
        };
        (1..).zip(degraded_after).map(tenure).collect()
    }

    #[test]
    fn a_delay_that_follows_the_leadership_moves_it_ever_less_often() {
        let want = [3, 63, 123, 243, 483, 963, 1_923, 3_603, 3_603];
        assert_eq!(tenures(&[3; 9], true), want);
    }

    #[test]
    fn a_replacement_that_helped_delays_no_later_one() {
        assert_eq!(tenures(&[15; 3], true), [15; 3]);
        assert_eq!(tenures(&[3, 3, 15, 3], true), [3, 63, 15, 63]);
    }

    #[test]
    fn a_leader_that_commits_nothing_gets_no_pause() {
        assert_eq!(tenures(&[0; 3], false), [2, 4, 4]);
    }
}

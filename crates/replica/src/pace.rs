//! When the next batch of writes leaves: for the log at a leader, for the leader at a follower. Pure: counts and moments in, a decision out.
//!
//! A batch costs every replica messages, a flush and a dozen changes of thread, which is as much as fifteen of its writes. So writes gather
//! while others are under way, as bytes do by Nagle's algorithm (RFC 896). And writers who were answered together come back one by one: if
//! the first of them left at once, the crowd would fall into many small batches.
//!
//! Promises: a write that is alone leaves at once, and so does a full batch. Others wait for the answers to those before them, and behind a
//! crowd for its return, each for a bounded time: over a slow disk or a long way batches still follow one another without waiting for
//! answers. Left out on purpose: the waiting itself ([`crate::rounds`]), and how many batches may be under way.

use std::time::Duration;

use tokio::time::Instant;

use crate::rounds::{CROWD, GATHER};

/// How long writes wait for the answers to so many before them; tokio's timers add up to a millisecond. A crowd's answers are late for want
/// of a processor, which further batches would make worse.
fn patience(before: usize) -> Duration {
    Duration::from_millis(if before < CROWD { 3 } else { 10 })
}

/// How many writes are waited for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Enough {
    /// At most, while others have no answer yet.
    pub(crate) behind_others: usize,
    /// At most, while nothing is under way, so that waiting leaves disks and peers idle.
    pub(crate) behind_none: usize,
    /// Fewer writers than this, those who wait and those who were answered, are not waited for then.
    pub(crate) writers_min: usize,
}

/// The next batch leaves as soon as `count` writes wait, and from `until` on with fewer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    pub(crate) count: usize,
    pub(crate) until: Instant,
    /// Writes that were under way when the last batch had left; 0 once they are answered.
    before: usize,
}

impl Pace {
    /// Nothing is under way, and nobody is expected.
    pub(crate) fn at_once(now: Instant) -> Self {
        Self {
            count: 1,
            until: now,
            before: 0,
        }
    }

    /// A batch has left, and so many writes are without an answer now.
    pub(crate) fn behind(unanswered: usize, enough: Enough, now: Instant) -> Self {
        if unanswered == 0 {
            return Self::at_once(now);
        }
        Self {
            count: enough.behind_others,
            until: now + patience(unanswered),
            before: unanswered,
        }
    }

    /// All have their answers, and so many others wait.
    pub(crate) fn answered(self, waiting: usize, enough: Enough, now: Instant) -> Self {
        let writers = waiting + self.before;
        if self.before < CROWD || writers < enough.writers_min {
            return Self::at_once(now);
        }
        Self {
            count: enough.behind_none.min(writers),
            until: now + GATHER,
            before: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_many_are_waited_for_and_how_long() {
        let now = Instant::now();
        let enough = Enough {
            behind_others: 100,
            behind_none: 30,
            writers_min: 10,
        };
        let behind = |unanswered| Pace::behind(unanswered, enough, now);
        let answered = |pace: Pace, waiting| pace.answered(waiting, enough, now);
        // Writes, and milliseconds.
        for (name, pace, want) in [
            ("alone", Pace::at_once(now), (1, 0)),
            ("all had given up", behind(0), (1, 0)),
            ("behind a few", behind(7), (100, 3)),
            ("behind a crowd", behind(8), (100, 10)),
            ("a few are not waited for", answered(behind(7), 5), (1, 0)),
            ("nor is a crowd that is too small", answered(behind(8), 1), (1, 0)),
            ("a crowd returns", answered(behind(10), 0), (10, 3)),
            ("and joins those who wait", answered(behind(12), 9), (21, 3)),
            ("a large one", answered(behind(300), 9), (30, 3)),
            (
                "it is waited for once",
                answered(answered(behind(10), 0), 0),
                (1, 0),
            ),
        ] {
            assert_eq!((pace.count, (pace.until - now).as_millis()), want, "{name}");
        }
    }
}

//! How long writes gather before they are forwarded. Pure: counts and moments in, a decision out.
//!
//! Each message becomes a batch at the leader, with all that it costs ([`crate::pace`]). Writers who were answered together come back one
//! by one: if the first of them left at once, the crowd would fall into many small batches.
//!
//! Promises: a write that is alone leaves at once, and so do [`ENOUGH`] of them. Others wait for the answers to those before them, and
//! behind a crowd for its return, each for a bounded time. Left out on purpose: the waiting itself ([`super::writes`]).

use tokio::time::Instant;

use crate::pace::patience;
use crate::rounds::{CROWD, GATHER};

/// With more in a message, a write is hardly any cheaper.
const ENOUGH: usize = 64;

/// The next message leaves as soon as `count` writes wait, and from `until` on with fewer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gather {
    pub(super) count: usize,
    pub(super) until: Instant,
    /// Writes that were under way when the last message had left; 0 once they are answered.
    before: usize,
}

impl Gather {
    /// Nothing is under way.
    pub(super) fn nothing(now: Instant) -> Self {
        Self {
            count: 1,
            until: now,
            before: 0,
        }
    }

    /// A message has left, and so many writes are without an answer now.
    pub(super) fn behind(unanswered: usize, now: Instant) -> Self {
        if unanswered == 0 {
            return Self::nothing(now);
        }
        Self {
            count: ENOUGH,
            until: now + patience(unanswered),
            before: unanswered,
        }
    }

    /// All have their answers, and so many others wait.
    pub(super) fn answered(self, waiting: usize, now: Instant) -> Self {
        if self.before < CROWD {
            return Self::nothing(now);
        }
        Self {
            count: ENOUGH.min(waiting + self.before),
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
        let behind = |unanswered| Gather::behind(unanswered, now);
        // Writes, and milliseconds.
        for (name, gather, want) in [
            ("all had given up", behind(0), (1, 0)),
            ("behind a few", behind(7), (64, 3)),
            ("behind a crowd", behind(8), (64, 10)),
            ("a few are not waited for", behind(7).answered(2, now), (1, 0)),
            ("a crowd returns", behind(8).answered(0, now), (8, 3)),
            ("and joins those who wait", behind(12).answered(9, now), (21, 3)),
            ("a large one", behind(300).answered(9, now), (64, 3)),
        ] {
            assert_eq!((gather.count, (gather.until - now).as_millis()), want, "{name}");
        }
    }
}

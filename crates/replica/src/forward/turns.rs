//! Whose turn it is to ask by itself. Pure: moments in, decisions out.
//!
//! Promises: callers who come one after the other all have a turn. Once two meet, nobody has one for a while: a crowd is better off
//! sharing its questions. A turn that is never given back, because it failed or its caller gave up, ends by itself. Left out on purpose: the
//! asking ([`super::shortcut`]).

use std::time::Duration;

use tokio::time::Instant;

/// After two have met. So a crowd asks ten questions a second more than it has to.
const CROWDED_FOR: Duration = Duration::from_millis(100);
/// A turn that is not given back. So a peer that cannot be reached is dialled once a second.
pub(super) const TURN_MAX: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct Turns {
    free_from: Instant,
    /// Another came during this turn.
    is_crowded: bool,
}

impl Turns {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            free_from: now,
            is_crowded: false,
        }
    }

    /// Whether who comes now has a turn.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        self.is_crowded = now < self.free_from;
        if !self.is_crowded {
            self.free_from = now + TURN_MAX;
        }
        !self.is_crowded
    }

    /// The turn has ended well.
    pub(super) fn give_back(&mut self, now: Instant) {
        self.free_from = if self.is_crowded { now + CROWDED_FOR } else { now };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_a_turn() {
        #[derive(Debug)]
        enum Step {
            Has,
            HasNone,
            GivesBack,
        }
        use Step::{GivesBack, Has, HasNone};
        // After somebody has taken a turn at 0 ms.
        let cases: [(&str, &[(u64, Step)]); 4] = [
            (
                "one after the other",
                &[(1, GivesBack), (1, Has), (2, GivesBack), (2, Has)],
            ),
            (
                "two meet",
                &[(1, HasNone), (2, GivesBack), (101, HasNone), (102, Has)],
            ),
            (
                "the crowd has gone",
                &[
                    (1, HasNone),
                    (2, GivesBack),
                    (102, Has),
                    (103, GivesBack),
                    (103, Has),
                ],
            ),
            ("never given back", &[(999, HasNone), (1_000, Has)]),
        ];
        for (name, steps) in cases {
            let began = Instant::now();
            let mut turns = Turns::new(began);
            assert!(turns.take(began), "{name}");
            for (at_ms, step) in steps {
                let now = began + Duration::from_millis(*at_ms);
                match step {
                    Has => assert!(turns.take(now), "{name}, at {at_ms}"),
                    HasNone => assert!(!turns.take(now), "{name}, at {at_ms}"),
                    GivesBack => turns.give_back(now),
                }
            }
        }
    }
}

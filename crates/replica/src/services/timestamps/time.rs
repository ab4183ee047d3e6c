//! The physical time of timestamps: the wall clock with its jumps smoothed out. No I/O.
//!
//! A leader term starts at the wall clock time, or at the end of the time that earlier leaders reserved (the
//! bound) if that is later. The time then follows the wall clock and never goes back:
//!
//! - If the wall clock is ahead by up to a second, the time catches up at once. If it is further ahead, the
//!   time runs at twice the speed of the monotonic clock.
//! - While the wall clock is behind, the time runs at half the speed of the monotonic clock.
//! - If the two are more than [`SKEW_MS_MAX`] apart, requests fail with an error that says what to do.
//!
//! Timestamps never decrease, so a clock that was hours ahead for one minute would leave them hours ahead if
//! the time followed it at once. At twice the speed, they end up only one minute ahead. Failing requests on
//! any skew would stop all database writes for a harmless error, and would make a new leader, which starts
//! above the time that its predecessor reserved, wait for its clock.
//!
//! Only an absurd clock is rejected, such as one that a dead battery reset to 1970. The limit is more than a
//! year because the year is often mistyped, and a leader with such a clock must not leave a bound that
//! successors with correct clocks reject.

use quorate_types::ClockReadings;

/// How far the wall clock and the time in timestamps may be apart: 400 days.
const SKEW_MS_MAX: u64 = 400 * DAY_MS;
/// If the wall clock is ahead by at most this much, the time catches up at once.
const STEP_MS_MAX: u64 = 1_000;

const DAY_MS: u64 = 24 * 3_600_000;
const NS_PER_MS: u128 = 1_000_000;

/// The leader's clock is too far from the cluster's timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClockSkew {
    /// The clock jumped ahead.
    #[error(
        "this replica's clock has jumped {days} days ahead since it became the leader, so it issues no \
         timestamps; correct the clock, or, if it is correct now, transfer leadership or restart the \
         replica"
    )]
    Ahead {
        /// The size of the skew.
        days: u64,
    },
    /// The clock is behind the timestamps already issued.
    #[error(
        "this replica's clock is {days} days behind the timestamps already issued, so it issues no more; \
         correct the clock, or transfer leadership to a replica with a correct clock"
    )]
    Behind {
        /// The size of the skew.
        days: u64,
    },
}

/// The physical part of the timestamps of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PhysicalTime {
    /// Since the Unix epoch.
    now_ns: u128,
    /// The monotonic time of the last update.
    monotonic_ns: u64,
}

impl PhysicalTime {
    /// Starts a leader term. Timestamps before `bound_ms` may already have been issued.
    pub(crate) fn new(bound_ms: u64, clocks: ClockReadings) -> Self {
        Self {
            now_ns: ns(clocks.wall_ms.max(bound_ms)),
            monotonic_ns: clocks.monotonic_ns,
        }
    }

    /// Advances to the given clock readings, and returns the time in Unix milliseconds.
    pub(crate) fn advance(&mut self, clocks: ClockReadings) -> Result<u64, ClockSkew> {
        let elapsed = u128::from(clocks.monotonic_ns.saturating_sub(self.monotonic_ns));
        let (wall, steady) = (ns(clocks.wall_ms), self.now_ns + elapsed);
        let (ahead, behind) = (wall.saturating_sub(steady), self.now_ns.saturating_sub(wall));
        if ahead > ns(SKEW_MS_MAX) {
            return Err(ClockSkew::Ahead { days: days(ahead) });
        }
        if behind > ns(SKEW_MS_MAX) {
            return Err(ClockSkew::Behind { days: days(behind) });
        }
        self.now_ns = if wall < steady {
            wall.max(self.now_ns + elapsed / 2)
        } else if ahead <= ns(STEP_MS_MAX) {
            wall
        } else {
            wall.min(steady + elapsed)
        };
        self.monotonic_ns = self.monotonic_ns.max(clocks.monotonic_ns);
        Ok(ms(self.now_ns))
    }

    /// Skips ahead to `bound_ms`, because earlier timestamps may have been issued.
    pub(crate) fn skip_to(&mut self, bound_ms: u64) {
        self.now_ns = self.now_ns.max(ns(bound_ms));
    }
}

fn ns(ms: u64) -> u128 {
    u128::from(ms) * NS_PER_MS
}

fn ms(ns: u128) -> u64 {
    u64::try_from(ns / NS_PER_MS).unwrap_or(u64::MAX)
}

fn days(ns: u128) -> u64 {
    ms(ns) / DAY_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_000 * DAY_MS;
    const HOUR_MS: u64 = 3_600_000;

    fn at(wall_ms: u64, monotonic_ms: u64) -> ClockReadings {
        ClockReadings {
            wall_ms,
            monotonic_ns: monotonic_ms * 1_000_000,
        }
    }

    #[test]
    fn time_goes_with_the_wall_clock_and_never_back() {
        // The initial bound; then readings of the wall clock and the monotonic clock, with the expected time.
        // All are relative to the start.
        type Readings = &'static [(i64, u64, i64)];
        let cases: &[(&str, i64, Readings)] = &[
            (
                "both clocks run normally",
                -500,
                &[(0, 0, 0), (7, 7, 7), (90_000, 90_000, 90_000)],
            ),
            ("1 s jump", 0, &[(1_007, 7, 1_007), (1_008, 8, 1_008)]),
            (
                "the wall clock is an hour ahead for ten seconds",
                0,
                &[
                    (3_600_000, 0, 0),
                    (3_605_000, 5_000, 10_000),
                    (3_610_000, 10_000, 20_000),
                    (12_000, 12_000, 21_000),
                    (40_000, 40_000, 40_000),
                ],
            ),
            (
                "the wall clock jumps an hour ahead and stays there",
                0,
                &[(3_601_000, 1_000, 2_000), (7_200_000, 3_600_000, 7_200_000)],
            ),
            (
                "the wall clock jumps an hour back",
                0,
                &[(-3_599_000, 1_000, 500), (-3_598_000, 2_000, 1_000)],
            ),
            (
                "a new leader above its predecessor's bound",
                3_000,
                &[
                    (0, 0, 3_000),
                    (1_000, 1_000, 3_500),
                    (5_000, 5_000, 5_500),
                    (6_000, 6_000, 6_000),
                ],
            ),
            (
                "a monotonic clock that goes back",
                0,
                &[(9, 9, 9), (9, 3, 9), (10, 10, 10)],
            ),
        ];
        let since = |ms: i64| START_MS.checked_add_signed(ms).expect("in range");
        for (name, bound, readings) in cases {
            let mut time = PhysicalTime::new(since(*bound), at(START_MS, 0));
            for (wall, monotonic, want) in *readings {
                let now = time.advance(at(since(*wall), *monotonic));
                assert_eq!(now, Ok(since(*want)), "{name}, at {monotonic}");
            }
        }
    }

    #[test]
    fn the_time_does_not_depend_on_how_often_it_is_read() {
        let mut time = PhysicalTime::new(START_MS, at(START_MS, 0));
        for monotonic in 0..=10_000 {
            time.advance(at(START_MS + HOUR_MS, monotonic)).expect("in range");
        }
        assert_eq!(time.advance(at(START_MS, 10_000)), Ok(START_MS + 20_000));
        for monotonic in 10_000..=20_000 {
            time.advance(at(START_MS, monotonic)).expect("in range");
        }
        assert_eq!(time.advance(at(START_MS, 20_000)), Ok(START_MS + 25_000));
    }

    #[test]
    fn absurd_clocks_are_rejected_until_corrected() {
        let mut time = PhysicalTime::new(START_MS, at(START_MS, 0));
        let cases = [
            (START_MS + 400 * DAY_MS + 1, Err(ClockSkew::Ahead { days: 400 })),
            (
                u64::MAX,
                Err(ClockSkew::Ahead {
                    days: 213_503_981_334,
                }),
            ),
            (0, Err(ClockSkew::Behind { days: 1_000 })),
            (START_MS - 400 * DAY_MS - 1, Err(ClockSkew::Behind { days: 400 })),
            (START_MS - 400 * DAY_MS, Ok(START_MS)),
            (START_MS + 1, Ok(START_MS + 1)),
        ];
        for (wall_ms, want) in cases {
            assert_eq!(time.advance(at(wall_ms, 0)), want, "{wall_ms}");
        }
        let error = ClockSkew::Behind { days: 9 }.to_string();
        assert!(error.contains("correct the clock"), "{error}");
    }
}

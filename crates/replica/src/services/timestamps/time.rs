//! The time in timestamps: the wall clock's, without its jumps. Pure: clocks in, time out.
//!
//! The rule. A leader term begins at the wall clock's time, or at the bound of what was given out before when that is later. From then on
//! time goes with the wall clock, and never back:
//!
//! - A wall clock that is ahead by up to a second is caught up with at once; one that is further ahead, at twice the monotonic
//!   clock's pace.
//! - While the wall clock is behind, time goes on at half the monotonic clock's pace.
//! - When the two are more than [`APART_MS_MAX`] apart there is no time, and the refusal says what to do.
//!
//! Why. Timestamps never become smaller, so a jump ahead that is followed cannot be taken back: a clock that was wrong by hours
//! for a minute would leave them hours ahead. At twice the pace that minute costs a minute. Refusing instead would stop every
//! write of the database for an error that does no harm, and a new leader, which begins above its predecessor's bound, would have to wait
//! for its clock. What remains to be refused is a clock that nobody can mean: one that fell back to the year 1970 with its
//! battery. The limit is more than a year, because a year is what is mistyped: a leader that began with such a clock must not leave
//! a bound that its successors with right clocks refuse.

/// How far the wall clock and the time in timestamps may be apart: 400 days.
const APART_MS_MAX: u64 = 400 * DAY_MS;
/// A wall clock that is ahead by this much is caught up with at once, milliseconds.
const STEP_MS_MAX: u64 = 1_000;

const DAY_MS: u64 = 24 * 3_600_000;
const NS_PER_MS: u128 = 1_000_000;

/// What the clocks say at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clocks {
    /// Unix milliseconds.
    pub(crate) wall_ms: u64,
    /// Of a clock that never goes back.
    pub(crate) monotonic_ns: u64,
}

/// The clock of the leader and the timestamps of the cluster have nothing to do with one another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClockApart {
    /// The clock jumped ahead.
    #[error(
        "this replica's clock has jumped {days} days ahead since it became the leader, so it issues no \
         timestamps; correct the clock, or, if it is correct now, transfer leadership or restart the \
         replica"
    )]
    Ahead {
        /// By how much.
        days: u64,
    },
    /// The clock is behind what was given out.
    #[error(
        "this replica's clock is {days} days behind the timestamps already issued, so it issues no more; \
         correct the clock, or transfer leadership to a replica with a correct clock"
    )]
    Behind {
        /// By how much.
        days: u64,
    },
}

/// The physical part of the timestamps of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Time {
    /// Since the Unix epoch.
    now_ns: u128,
    /// When that was looked at.
    monotonic_ns: u64,
}

impl Time {
    /// Begins a leader term; everything before `bound_ms` may have been given out.
    pub(crate) fn begin(bound_ms: u64, clocks: Clocks) -> Self {
        Self {
            now_ns: ns(clocks.wall_ms.max(bound_ms)),
            monotonic_ns: clocks.monotonic_ns,
        }
    }

    /// Lets time go on to now; gives it in Unix milliseconds.
    pub(crate) fn advance(&mut self, clocks: Clocks) -> Result<u64, ClockApart> {
        let elapsed = u128::from(clocks.monotonic_ns.saturating_sub(self.monotonic_ns));
        let (wall, steady) = (ns(clocks.wall_ms), self.now_ns + elapsed);
        let (ahead, behind) = (wall.saturating_sub(steady), self.now_ns.saturating_sub(wall));
        if ahead > ns(APART_MS_MAX) {
            return Err(ClockApart::Ahead { days: days(ahead) });
        }
        if behind > ns(APART_MS_MAX) {
            return Err(ClockApart::Behind { days: days(behind) });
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

    /// What lies before `bound_ms` turns out to be given out.
    pub(crate) fn pass(&mut self, bound_ms: u64) {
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

    fn at(wall_ms: u64, monotonic_ms: u64) -> Clocks {
        Clocks {
            wall_ms,
            monotonic_ns: monotonic_ms * 1_000_000,
        }
    }

    #[test]
    fn time_goes_with_the_wall_clock_and_never_back() {
        // Where the bound stood at the beginning; then moments of the wall clock and of the monotonic one, and the time that it is,
        // all since the beginning.
        type Moments = &'static [(i64, u64, i64)];
        let cases: &[(&str, i64, Moments)] = &[
            (
                "as it should be",
                -500,
                &[(0, 0, 0), (7, 7, 7), (90_000, 90_000, 90_000)],
            ),
            ("a step", 0, &[(1_007, 7, 1_007), (1_008, 8, 1_008)]),
            (
                "an hour ahead for ten seconds",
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
                "an hour ahead for good: it is right",
                0,
                &[(3_601_000, 1_000, 2_000), (7_200_000, 3_600_000, 7_200_000)],
            ),
            (
                "an hour back",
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
                "a monotonic clock that does not",
                0,
                &[(9, 9, 9), (9, 3, 9), (10, 10, 10)],
            ),
        ];
        let since = |ms: i64| START_MS.checked_add_signed(ms).expect("in range");
        for (name, bound, moments) in cases {
            let mut time = Time::begin(since(*bound), at(START_MS, 0));
            for (wall, monotonic, want) in *moments {
                let now = time.advance(at(since(*wall), *monotonic));
                assert_eq!(now, Ok(since(*want)), "{name}, at {monotonic}");
            }
        }
    }

    #[test]
    fn it_does_not_matter_how_often_one_looks() {
        let mut time = Time::begin(START_MS, at(START_MS, 0));
        for monotonic in 0..=10_000 {
            time.advance(at(START_MS + HOUR_MS, monotonic)).expect("near");
        }
        assert_eq!(time.advance(at(START_MS, 10_000)), Ok(START_MS + 20_000));
        for monotonic in 10_000..=20_000 {
            time.advance(at(START_MS, monotonic)).expect("near");
        }
        assert_eq!(time.advance(at(START_MS, 20_000)), Ok(START_MS + 25_000));
    }

    #[test]
    fn clocks_that_nobody_can_mean_are_refused_until_they_are_right() {
        let mut time = Time::begin(START_MS, at(START_MS, 0));
        let cases = [
            (START_MS + 400 * DAY_MS + 1, Err(ClockApart::Ahead { days: 400 })),
            (
                u64::MAX,
                Err(ClockApart::Ahead {
                    days: 213_503_981_334,
                }),
            ),
            (0, Err(ClockApart::Behind { days: 1_000 })),
            (START_MS - 400 * DAY_MS - 1, Err(ClockApart::Behind { days: 400 })),
            (START_MS - 400 * DAY_MS, Ok(START_MS)),
            (START_MS + 1, Ok(START_MS + 1)),
        ];
        for (wall_ms, want) in cases {
            assert_eq!(time.advance(at(wall_ms, 0)), want, "{wall_ms}");
        }
        let error = ClockApart::Behind { days: 9 }.to_string();
        assert!(error.contains("correct the clock"), "{error}");
    }
}

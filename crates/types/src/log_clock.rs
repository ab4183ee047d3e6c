//! The clock with which a leader stamps log entries. No I/O: the caller reads the host's clocks.
//!
//! Log time measures durations, so it runs by the monotonic clock and ignores steps of the wall clock. It also
//! dates objects, so it starts at the wall clock, and runs slightly fast or slow until the two agree again.

use std::time::Duration;

use crate::id::LogTime;

/// The clock gains or loses at most one part in this many.
const SLEW_DIVISOR: u128 = 100;
/// A larger correction forward is a jump. Smaller ones come from the drift between replicas.
const DRIFT_MS_MAX: u64 = 10_000;
const NS_PER_MS: u128 = 1_000_000;

/// A host's two clocks at one instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReadings {
    /// Unix milliseconds.
    pub wall_ms: u64,
    /// Nanoseconds since any fixed instant.
    pub monotonic_ns: u64,
}

/// The current log time, which also advances while nothing is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogClock {
    now_ns: u128,
    /// The monotonic time of the last update.
    monotonic_ns: u64,
    /// The monotonic time of the start, or of the last jump forward.
    steady_since_ns: u64,
}

impl LogClock {
    /// Starts at the wall clock, the only measure of how long the process was down.
    #[must_use]
    pub fn new(clocks: ClockReadings) -> Self {
        Self {
            now_ns: ns(clocks.wall_ms),
            monotonic_ns: clocks.monotonic_ns,
            steady_since_ns: clocks.monotonic_ns,
        }
    }

    /// Advances to `clocks`. If the log time of the `applied` state is later, the clock runs on from there.
    pub fn now(&mut self, clocks: ClockReadings, applied: LogTime) -> LogTime {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::is_active(crate::sabotage::Bug::LogTimeFollowsWallClock) {
            return applied.max(LogTime(clocks.wall_ms));
        }
        self.advance(clocks);
        self.set(self.now_ns.max(ns(applied.0)));
        LogTime(u64::try_from(self.now_ns / NS_PER_MS).unwrap_or(u64::MAX))
    }

    /// Adopts the time of the `leader`, which read its clock at most `age` ago.
    pub fn follow(&mut self, clocks: ClockReadings, leader: LogTime, age: Duration) {
        self.advance(clocks);
        let earliest = ns(leader.0);
        self.set(self.now_ns.clamp(earliest, earliest + NS_PER_MS + age.as_nanos()));
    }

    /// How long the clock had run without a jump at its last update. A longer span of log time may include a
    /// start with a wrong wall clock, so nothing should be deleted because of it.
    #[must_use]
    pub fn steady_for(&self) -> Duration {
        Duration::from_nanos(self.monotonic_ns - self.steady_since_ns)
    }

    fn advance(&mut self, clocks: ClockReadings) {
        let elapsed = u128::from(clocks.monotonic_ns.saturating_sub(self.monotonic_ns));
        let (steady, slew) = (self.now_ns + elapsed, elapsed / SLEW_DIVISOR);
        self.now_ns = ns(clocks.wall_ms).clamp(steady - slew, steady + slew);
        self.monotonic_ns = self.monotonic_ns.max(clocks.monotonic_ns);
    }

    fn set(&mut self, now_ns: u128) {
        if now_ns > self.now_ns + ns(DRIFT_MS_MAX) {
            self.steady_since_ns = self.monotonic_ns;
        }
        self.now_ns = now_ns;
    }
}

fn ns(ms: u64) -> u128 {
    u128::from(ms) * NS_PER_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000_000;
    const HOUR: u64 = 3_600_000;

    /// The clocks after `elapsed_ms`, on a host whose wall clock puts the start at `wall_start`.
    fn at(wall_start: u64, elapsed_ms: u64) -> ClockReadings {
        ClockReadings {
            wall_ms: wall_start.saturating_add(elapsed_ms),
            monotonic_ns: elapsed_ms * 1_000_000,
        }
    }

    #[test]
    fn a_step_of_the_wall_clock_changes_no_duration() {
        let cases = [
            (START, 2_000),
            (START + HOUR, 2_020),
            (u64::MAX, 2_020),
            (START - HOUR, 1_980),
            (0, 1_980),
        ];
        for (wall, want) in cases {
            for interval in [1, 2_000] {
                let (mut clock, mut applied) = (LogClock::new(at(START, 0)), LogTime(START));
                for elapsed in (0..=2_000).step_by(interval) {
                    applied = clock.now(at(wall, elapsed), applied);
                }
                assert_eq!(applied.0 - START, want, "a wrong duration at {wall}");
            }
        }
    }

    #[cfg(feature = "sabotage")]
    #[test]
    #[should_panic(expected = "a wrong duration")]
    fn following_the_wall_clock_would_be_noticed() {
        use crate::sabotage::{Bug, with_bug};
        with_bug(
            Bug::LogTimeFollowsWallClock,
            a_step_of_the_wall_clock_changes_no_duration,
        );
    }

    #[test]
    fn a_log_from_the_future_runs_on_until_the_wall_clock_catches_up() {
        let (mut clock, applied) = (LogClock::new(at(START, 0)), LogTime(START + HOUR));
        for (elapsed, want) in [(0, HOUR), (1_000, HOUR + 990), (101 * HOUR, 101 * HOUR)] {
            assert_eq!(clock.now(at(START, elapsed), applied), LogTime(START + want));
        }
        for elapsed in [102 * HOUR, 103 * HOUR] {
            assert_eq!(
                clock.now(at(START, elapsed), LogTime(u64::MAX)),
                LogTime(u64::MAX)
            );
        }
    }

    #[test]
    fn a_follower_adopts_the_leaders_time_and_a_late_response_does_not_set_it_back() {
        for (wall, age_ms, want) in [(START + HOUR, 4, 5), (0, 4, 0), (START, 60_000, 60_000)] {
            let (mut clock, clocks) = (LogClock::new(at(wall, 0)), at(wall, age_ms));
            clock.follow(clocks, LogTime(START), Duration::from_millis(age_ms));
            assert_eq!(clock.now(clocks, LogTime(0)), LogTime(START + want));
        }
    }

    #[test]
    fn only_a_jump_of_log_time_ends_a_steady_period() {
        let mut clock = LogClock::new(at(START, 0));
        clock.now(at(START + HOUR, 1_000), LogTime(START + 1_100));
        assert_eq!(clock.steady_for(), Duration::from_secs(1));
        clock.now(at(START, 2_000), LogTime(START + HOUR));
        assert_eq!(clock.steady_for(), Duration::ZERO);
        clock.follow(at(START, 3_000), LogTime(START + 2 * HOUR), Duration::ZERO);
        assert_eq!(clock.steady_for(), Duration::ZERO);
    }
}

//! Computes how long a simulated assignment takes, and whether it fails.

use std::time::Duration;

use quorate_client::v1;

/// Rows that a query node loads in a second at speed 1.
const ROWS_LOADED_PER_S: f64 = 2_000_000.0;
/// Rows that an index node indexes in a second at speed 1.
const ROWS_INDEXED_PER_S: f64 = 200_000.0;
/// The minimum duration of an assignment at speed 1.
const DURATION_MIN: Duration = Duration::from_millis(20);
const DURATION_MAX: Duration = Duration::from_secs(3_600);

/// The speed, reliability and memory of a simulated worker.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SimulationConfig {
    /// Relative speed. 1 resembles a small server. At 0, every assignment takes the maximum of one hour.
    pub speed: f64,
    /// The fraction of assignments that fail, from 0 to 1.
    pub failure_rate: f64,
    /// A query node's memory capacity, in bytes.
    pub memory_bytes: u64,
}

impl Default for SimulationConfig {
    fn default() -> Self {
        Self {
            speed: 1.0,
            failure_rate: 0.0,
            memory_bytes: 16 << 30,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SimulatedOutcome {
    pub(crate) duration: Duration,
    /// Whether the assignment fails once `duration` has passed.
    pub(crate) fails: bool,
}

impl SimulatedOutcome {
    /// The outcome of an assignment with this many rows. `random` is a random number in `[0, 1)`.
    pub(crate) fn compute(kind: v1::WorkKind, rows: u64, simulation: &SimulationConfig, random: f64) -> Self {
        let per_s = if kind == v1::WorkKind::IndexTask {
            ROWS_INDEXED_PER_S
        } else {
            ROWS_LOADED_PER_S
        };
        #[expect(clippy::cast_precision_loss, reason = "it is a simulation")]
        let seconds = DURATION_MIN.as_secs_f64().max(rows as f64 / per_s) / simulation.speed;
        Self {
            duration: Duration::try_from_secs_f64(seconds)
                .unwrap_or(DURATION_MAX)
                .min(DURATION_MAX),
            fails: random < simulation.failure_rate,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_grows_with_rows() {
        use v1::WorkKind::{DataChannel, IndexTask, QuerySegment};
        let cases = [
            ("a channel", DataChannel, 0, 1.0, 20),
            ("a small segment", QuerySegment, 10, 1.0, 20),
            ("a large segment", QuerySegment, 1_000_000, 1.0, 500),
            ("an index of a large segment", IndexTask, 1_000_000, 1.0, 5_000),
            ("an index at ten times the speed", IndexTask, 1_000_000, 10.0, 500),
            ("speed 0 takes the maximum time", QuerySegment, 1, 0.0, 3_600_000),
        ];
        for (name, kind, rows, speed, want_ms) in cases {
            let simulation = SimulationConfig {
                speed,
                ..SimulationConfig::default()
            };
            let outcome = SimulatedOutcome::compute(kind, rows, &simulation, 0.0);
            assert_eq!(
                (outcome.duration.as_millis(), outcome.fails),
                (want_ms, false),
                "{name}"
            );
        }
    }

    #[test]
    fn assignment_fails_if_the_random_number_is_below_the_failure_rate() {
        let simulation = SimulationConfig {
            failure_rate: 0.25,
            ..SimulationConfig::default()
        };
        let fails =
            |random| SimulatedOutcome::compute(v1::WorkKind::Unspecified, 0, &simulation, random).fails;
        assert_eq!(
            [fails(0.0), fails(0.24), fails(0.25), fails(0.9)],
            [true, true, false, false]
        );
    }
}

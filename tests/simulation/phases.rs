//! The phases of a run: faults, then a period without faults, then the end.
//!
//! A run lasts 30 simulated seconds unless [`SECONDS_VAR`] sets more, which extends only the fault phase.

use std::sync::LazyLock;
use std::time::Duration;

/// The variable that sets the length of a run, in simulated seconds.
pub(crate) const SECONDS_VAR: &str = "QUORATE_SIM_SECONDS";
const SECONDS_DEFAULT: u64 = 30;
/// A shorter run has no time for every phase, and a longer one needs too much memory for its trace.
const SECONDS_LIMITS: std::ops::RangeInclusive<u64> = 30..=3_600;

static DURATION_S: LazyLock<u64> = LazyLock::new(|| configured_seconds().unwrap_or(SECONDS_DEFAULT));

/// Returns the configured length, if it is set and valid.
fn configured_seconds() -> Option<u64> {
    let seconds = std::env::var(SECONDS_VAR).ok()?.parse().ok()?;
    SECONDS_LIMITS.contains(&seconds).then_some(seconds)
}

/// Returns whether the length is unset or valid.
pub(crate) fn is_setting_valid() -> bool {
    std::env::var_os(SECONDS_VAR).is_none_or(|text| text.is_empty()) || configured_seconds().is_some()
}

/// Returns the variable assignment that makes a command use the same length.
pub(crate) fn env_prefix() -> String {
    configured_seconds().map_or_else(String::new, |seconds| format!("{SECONDS_VAR}={seconds} "))
}

/// The simulated time since the run began.
pub(crate) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

pub(crate) fn run_length() -> Duration {
    Duration::from_secs(*DURATION_S)
}

/// A run that has not finished by this time is hanging.
pub(crate) fn hang_timeout() -> Duration {
    run_length() + Duration::from_secs(10)
}

/// The time at which faults end. The rest of the run shows that everything heals.
pub(crate) fn faults_end() -> Duration {
    Duration::from_secs(*DURATION_S - 8)
}

/// Clients start no new call after this time.
pub(crate) fn load_end() -> Duration {
    Duration::from_secs(*DURATION_S - 1)
}

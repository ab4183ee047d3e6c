//! Scenarios that expect a stable leader, on a machine that may stall.

use std::time::Duration;

use quorate_testkit::calm::{LeaderCheck, with_stable_leader};

use crate::support::{Running, on_group, plan};

/// Followers of the tests' profile wait for 80 ms at least.
const PAUSE: Duration = Duration::from_millis(60);

/// Runs `test` as [`on_group`] does, and repeats it as [`with_stable_leader`] does.
pub(crate) fn on_calm_group(test: impl AsyncFn(&Running, &LeaderCheck) + Sync) {
    with_stable_leader(PAUSE, |stable| {
        on_group(plan(), async |group| test(group, stable).await)
    });
}

//! Scenarios that expect a stable leader, on a machine that may stall.

use std::time::Duration;

use quorate_testkit::stable_leader::{LeaderCheck, with_stable_leader};

use crate::support::{Running, on_group, plan};

/// A stall this long may cause an election: the election timeout of the tests' profile is at least 80 ms.
const PAUSE: Duration = Duration::from_millis(60);

/// Runs `test` as [`on_group`] does, and repeats it as [`with_stable_leader`] does.
pub(crate) fn on_stable_group(test: impl AsyncFn(&Running, &LeaderCheck) + Sync) {
    with_stable_leader(PAUSE, |stable| {
        on_group(plan(), async |group| test(group, stable).await)
    });
}

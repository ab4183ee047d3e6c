//! The benchmark's clock. It is the machine's monotonic clock, which the replicas also use to time the phases
//! of a failover.

use std::time::Duration;

use quorate_host::{Clock, SystemClock};

/// The current time of `CLOCK_MONOTONIC`, in nanoseconds.
#[must_use]
pub fn now_ns() -> u64 {
    SystemClock.monotonic_ns()
}

pub(crate) fn to_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

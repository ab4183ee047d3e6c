//! Readings of the monotonic clock that all processes on this machine share.
//!
//! They are comparable with the times of the failover phases in a replica's status.

use std::time::Duration;

use quorate_host::{Clock, SystemClock};

/// Nanoseconds of `CLOCK_MONOTONIC`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MonotonicTime(pub(super) u64);

impl MonotonicTime {
    pub(super) fn now() -> Self {
        Self(SystemClock.monotonic_ns())
    }

    /// The time since `earlier`, or zero if `earlier` is later.
    pub(super) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    pub(super) fn plus(self, offset: Duration) -> Self {
        let offset = u64::try_from(offset.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(offset))
    }

    pub(super) fn minus(self, offset: Duration) -> Self {
        let offset = u64::try_from(offset.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(offset))
    }
}

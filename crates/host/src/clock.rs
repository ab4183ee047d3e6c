//! The wall clock, and a machine-wide monotonic clock that paces log time and compares events across
//! processes. Timeouts use tokio's clock instead.

use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// A source of wall-clock and monotonic time.
pub trait Clock: Send + Sync + 'static {
    /// Returns milliseconds since the Unix epoch. The value may jump in either direction; log time does not
    /// follow its jumps.
    fn unix_ms(&self) -> u64;

    /// Returns nanoseconds on a monotonic clock that all processes of this machine share (`CLOCK_MONOTONIC`).
    /// Log time and timestamps advance by it. Timeouts do not use it.
    fn monotonic_ns(&self) -> u64;
}

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic_ns(&self) -> u64 {
        let now = clock_gettime(ClockId::Monotonic);
        let (seconds, nanoseconds) = (now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs());
        seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds)
    }
}

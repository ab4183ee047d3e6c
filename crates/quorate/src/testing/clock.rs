//! The clock of a replica in a test.

use quorate_host::{Clock, SystemClock};
use tokio::time::Instant;

/// Starts at the system's time, and advances with tokio's clock. So a paused test also skips the replica's delays.
pub(super) struct RuntimeClock {
    started: Instant,
    started_unix_ms: u64,
}

impl RuntimeClock {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            started_unix_ms: SystemClock.unix_ms(),
        }
    }
}

impl Clock for RuntimeClock {
    fn unix_ms(&self) -> u64 {
        self.started_unix_ms + self.monotonic_ns() / 1_000_000
    }

    fn monotonic_ns(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

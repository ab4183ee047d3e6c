//! The wall clock of a simulated host.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate::Clock;

/// The wall-clock time at which every simulation starts: 2026-01-01, so that no real clock is read.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_767_225_600);

/// A host's wall clock: the simulated time plus the host's offset in milliseconds.
pub(crate) struct SimClock(pub(crate) Arc<AtomicI64>);

impl Clock for SimClock {
    fn unix_ms(&self) -> u64 {
        let since_epoch = turmoil::since_epoch().unwrap_or(EPOCH);
        let unix_ms = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX);
        unix_ms.saturating_add_signed(self.0.load(Ordering::Relaxed))
    }

    fn monotonic_ns(&self) -> u64 {
        u64::try_from(turmoil::sim_elapsed().unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
    }
}

//! The state of a pool worker, for health probes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// A run's key and token.
pub(super) type RunId = (String, u64);

/// What a health probe needs to know about a pool's worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PoolWorkerState {
    /// The worker has a session and a stream to the leader. A restart does not help a worker that lacks them.
    pub connected: bool,
    /// The number of items that the worker runs or is stopping.
    pub running: usize,
    /// The keys of the items that still run although they were cancelled a stop timeout ago, or else 30 s.
    pub stuck: Vec<String>,
}

/// Shows the state of one worker. See [`PoolWorkerBuilder::monitor`](crate::PoolWorkerBuilder::monitor).
#[derive(Debug, Clone)]
pub struct PoolWorkerMonitor(Arc<Mutex<Observed>>);

#[derive(Debug, Default)]
pub(super) struct Observed {
    connected: bool,
    pub(super) running: usize,
    /// When each cancelled run counts as stuck. A probe needs no timer, so it works while a handler blocks the runtime.
    pub(super) stuck_at: BTreeMap<RunId, Instant>,
}

impl PoolWorkerMonitor {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Returns the worker's current state. Any thread can call it.
    #[must_use]
    pub fn state(&self) -> PoolWorkerState {
        let (observed, now) = (self.lock(), Instant::now());
        let stuck = observed.stuck_at.iter().filter(|(_, at)| **at <= now);
        PoolWorkerState {
            connected: observed.connected,
            running: observed.running,
            stuck: stuck.map(|((key, _), _)| key.clone()).collect(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn mark_connected(&self) -> ConnectedGuard<'_> {
        self.lock().connected = true;
        ConnectedGuard(self)
    }
}

pub(super) struct ConnectedGuard<'a>(&'a PoolWorkerMonitor);

impl Drop for ConnectedGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().connected = false;
    }
}

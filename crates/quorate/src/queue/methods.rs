//! Statistics of the transactions of each gRPC method and leader task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::Histogram;
use tokio::time::Instant;

/// A service that is not generated may accept any path, so its clients choose the names.
pub(super) const METHODS_MAX: usize = 256;
const OTHER_METHODS: &str = "other";
const SAMPLES: usize = 9;
/// An estimate expires, because a method whose calls are all rejected cannot correct it.
pub(super) const ESTIMATE_TTL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Methods(Mutex<BTreeMap<String, Method>>);

/// A handle to the statistics of one method.
#[derive(Clone, Default)]
pub(crate) struct Method(Arc<Mutex<MethodStats>>);

#[derive(Clone, Default)]
pub(crate) struct MethodStats {
    /// The transactions that wait or run now.
    pub(crate) queued: u64,
    pub(crate) waits: Histogram,
    pub(crate) runs: Histogram,
    pub(crate) reruns: u64,
    pub(crate) rejections: u64,
    pub(super) recent_runs: Recent,
    /// From the end of a closure until its caller has the result.
    pub(crate) recent_commits: Recent,
}

/// The latest durations of one step, from which the next is estimated.
#[derive(Clone, Default)]
pub(crate) struct Recent {
    /// The newest first.
    samples: [Duration; SAMPLES],
    last_at: Option<Instant>,
}

impl Methods {
    pub(crate) fn get(&self, name: &str) -> Method {
        let mut methods = self.0.lock();
        if let Some(method) = methods.get(name) {
            return method.clone();
        }
        let name = if methods.len() < METHODS_MAX {
            name
        } else {
            OTHER_METHODS
        };
        methods.entry(name.to_owned()).or_default().clone()
    }

    pub(crate) fn all(&self) -> Vec<(String, MethodStats)> {
        let methods = self.0.lock();
        methods
            .iter()
            .map(|(name, method)| (name.clone(), method.stats().clone()))
            .collect()
    }
}

impl Method {
    pub(crate) fn stats(&self) -> MutexGuard<'_, MethodStats> {
        self.0.lock()
    }
}

impl MethodStats {
    pub(super) fn record_run(&mut self, took: Duration) {
        self.runs.record(took);
        self.recent_runs.record(took);
    }
}

impl Recent {
    pub(crate) fn record(&mut self, took: Duration) {
        self.samples.rotate_right(1);
        self.samples[0] = took;
        self.last_at = Some(Instant::now());
    }

    /// The median, so that a few slow samples cause no rejection.
    pub(super) fn estimate(&mut self, now: Instant) -> Duration {
        if self.last_at.is_some_and(|at| now >= at + ESTIMATE_TTL) {
            self.samples.fill(Duration::ZERO);
        }
        let mut samples = self.samples;
        samples.sort_unstable();
        samples[SAMPLES / 2]
    }
}

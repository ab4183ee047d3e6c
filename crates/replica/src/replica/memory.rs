//! The replica's memory monitor, with its warnings and metrics.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::handle::Replica;
use crate::base::metrics::Gauge;
use crate::base::unavailable::Unavailable;
use crate::state::memory::monitor::{self, ProcessMemory};

const FREED_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Replica {
    /// Starts to keep this replica below the memory limit of `process`. Only the first call counts.
    pub fn monitor_memory(&self, process: Arc<dyn ProcessMemory>) {
        let inner = &self.inner;
        let stop = inner.background_tasks.stop_token();
        monitor::start(
            Arc::clone(&inner.memory),
            process,
            inner.config.kv_quota_bytes,
            stop,
        );
    }

    /// Whether this replica is short of memory, and so rejects writes that add data. The alarm clears by itself.
    #[must_use]
    pub fn has_memory_alarm(&self) -> bool {
        self.inner.memory.has_alarm()
    }

    /// Returns the memory and the disk space of deleted data, while this replica keeps serving.
    pub async fn defragment(&self) -> Result<(), Unavailable> {
        self.inner.memory.defragment().await?;
        self.components()?.consensus.reclaim_disk_space().await
    }

    /// Changes whenever a defragmentation has moved rows. An image that is kept for long must then be read again, or the
    /// old copy of the state stays in memory.
    #[must_use]
    pub fn row_moves(&self) -> watch::Receiver<()> {
        self.inner.memory.moves.subscribe()
    }

    /// Waits until this replica has freed the history that compactions have dropped, or is stopping.
    pub async fn wait_for_physical_compaction(&self) {
        let is_freeing = || {
            let has_history = self
                .components()
                .is_ok_and(|components| !components.applied_state.has_freed_compacted());
            has_history && !*self.inner.stopping.borrow()
        };
        while is_freeing() {
            tokio::time::sleep(FREED_POLL_INTERVAL).await;
        }
    }

    pub(super) fn memory_warnings(&self) -> Vec<String> {
        let Some(usage) = self.inner.memory.usage() else {
            return Vec::new();
        };
        let alarm = self.has_memory_alarm().then(|| usage.alarm_warning());
        alarm.into_iter().chain(usage.quota_warning()).collect()
    }

    pub(super) fn memory_gauges(&self) -> [Gauge; 4] {
        let usage = self.inner.memory.usage().unwrap_or_default();
        [
            (
                "memory_alarm",
                "1 while writes that add data are rejected for lack of memory",
                self.has_memory_alarm().into(),
            ),
            (
                "memory_limit_bytes",
                "Memory that the process may use, in bytes",
                usage.limit,
            ),
            (
                "memory_state_bytes",
                "Approximate memory used by keys, history, leases and the coordinator's state, in bytes",
                usage.state,
            ),
            (
                "memory_state_max_bytes",
                "Size of the state that raises the memory alarm, in bytes",
                usage.state_max(),
            ),
        ]
        .map(|(name, help, value)| Gauge::single(name, help, value as f64))
    }
}

//! A store's handle to its simulated disk: the disk, its flush latency, and the store's write queue.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::entropy;
use tokio::time::sleep;

use super::disk::{DiskState, FAKE_PATH, MemoryDisk};
use crate::error::{StoreError, StoreFault};
use crate::log_queue::LogQueue;
use crate::metadata::StoreMetadata;

/// The flush latency of a simulated disk. Each flush takes a random time between the two bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLatency {
    /// The shortest latency.
    pub min: Duration,
    /// The longest latency.
    pub max: Duration,
}

impl Default for MemoryLatency {
    /// The latency of a good data-centre disk.
    fn default() -> Self {
        Self {
            min: Duration::from_micros(100),
            max: Duration::from_millis(2),
        }
    }
}

#[derive(Clone)]
pub(super) struct DiskHandle {
    pub(super) disk: MemoryDisk,
    pub(super) log_queue: Arc<LogQueue>,
    pub(super) latency: MemoryLatency,
}

impl DiskHandle {
    /// Waits for the duration of one flush, and then lets `write` change the durable state. Fails with
    /// [`StoreError::Closed`] if the store crashed or was closed, or with its first fault if it has failed.
    pub(super) async fn flush<T>(
        &self,
        write: impl FnOnce(&mut DiskState) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.log_queue.check_open()?;
        self.wait_for_latency().await;
        self.log_queue.check_open()?;
        let mut state = self.disk.lock();
        if !state.is_owned_by(&self.log_queue) {
            return Err(StoreError::Closed);
        }
        write(&mut state)
    }

    pub(super) async fn update_metadata(
        &self,
        save: impl FnOnce(&mut StoreMetadata) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.flush(|state| match state.write_error(0) {
            None => save(&mut state.durable.metadata),
            Some(cause) => {
                let fault = StoreFault::disk("writing metadata", Path::new(FAKE_PATH), cause);
                Err(self.log_queue.fail(fault))
            }
        })
        .await
    }

    pub(super) async fn wait_for_latency(&self) {
        let span = self.latency.max.saturating_sub(self.latency.min);
        let slowdown = self.disk.lock().slowdown;
        sleep(slowdown + self.latency.min + span.mul_f64(entropy::random_fraction())).await;
        self.disk.wait_while_stalled(&self.log_queue).await;
    }
}

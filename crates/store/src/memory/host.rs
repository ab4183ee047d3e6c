//! The simulated host: a disk, its latency, and the queue of the store that has it open.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::entropy;
use tokio::time::sleep;

use super::disk::{DiskState, MemoryDisk, PATH};
use crate::error::{Fault, StoreError};
use crate::facts::Facts;
use crate::intake::Intake;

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

/// The simulated host, shared by the store and its snapshot handles.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) disk: MemoryDisk,
    pub(super) intake: Arc<Intake>,
    pub(super) latency: MemoryLatency,
}

impl Host {
    /// Waits for the duration of one flush, and then lets `write` change the durable state.
    ///
    /// # Errors
    /// [`StoreError::Closed`] when the machine crashed meanwhile, or was closed; or the first fault.
    pub(super) async fn flush<T>(
        &self,
        write: impl FnOnce(&mut DiskState) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.intake.check_open()?;
        self.wait_for_latency().await;
        self.intake.check_open()?;
        let mut state = self.disk.lock();
        if !state.is_used_by(&self.intake) {
            return Err(StoreError::Closed);
        }
        write(&mut state)
    }

    pub(super) async fn save_fact(
        &self,
        save: impl FnOnce(&mut Facts) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.flush(|state| match state.write_error(0) {
            None => save(&mut state.durable.facts),
            Some(cause) => {
                let fault = Fault::disk("writing facts", Path::new(PATH), cause);
                Err(self.intake.fail(fault))
            }
        })
        .await
    }

    pub(super) async fn wait_for_latency(&self) {
        let span = self.latency.max.saturating_sub(self.latency.min);
        let slowdown = self.disk.lock().slowdown;
        sleep(slowdown + self.latency.min + span.mul_f64(entropy::random_fraction())).await;
        self.disk.ready(&self.intake).await;
    }
}

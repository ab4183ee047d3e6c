//! A store on a simulated disk, for simulations and tests.
//!
//! Writes become durable in call order, after a delay on tokio's clock that is drawn from
//! [`quorate_host::entropy`]. With a paused clock, a run therefore depends only on its seed. Damaged data is
//! not simulated (the tests of the disk store cover it), and memory use is not bounded.

mod disk;
mod host;
mod snapshots;

use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::Position;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::{Fault, OpenError, StoreError};
use crate::facts::Facts;
use crate::identity::Identity;
use crate::intake::{Intake, Work};
use crate::snapshot::{Snapshot, SnapshotId, SnapshotInbox, SnapshotMeta, SnapshotReader, SnapshotWriter};
use crate::stats::{Flushes, StoreStats};
use crate::store::{Done, Entry, LogState, Store, Vote};

pub use disk::MemoryDisk;
use host::Host;
pub use host::MemoryLatency;
use snapshots::Inboxes;

/// A [`Store`] on a simulated [`MemoryDisk`], for tests and simulations.
///
/// It follows the same rules as the store on files, but uses no threads and no real I/O. A crash loses the
/// writes that were not yet durable.
pub struct MemoryStore {
    host: Host,
    inboxes: Inboxes,
    flusher: JoinHandle<()>,
}

impl MemoryStore {
    /// Opens a store on the disk and increments its boot count. Must be called inside a tokio runtime, which
    /// runs the flushes.
    ///
    /// Dropping the store without calling [`Store::close`] simulates a crash.
    ///
    /// # Errors
    /// [`OpenError::Locked`] while another store has the disk open.
    pub fn open(disk: &MemoryDisk, latency: MemoryLatency) -> Result<Self, OpenError> {
        let mut state = disk.lock();
        if state.user.is_some() {
            let path = disk::PATH.into();
            return Err(OpenError::Locked { path, pid: None });
        }
        state.durable.facts.boots += 1;
        let intake = Arc::new(Intake::new(state.durable.log.clone(), 0, Flushes::default()));
        state.user = Some(Arc::clone(&intake));
        drop(state);

        let host = Host {
            disk: disk.clone(),
            intake,
            latency,
        };
        let flusher = tokio::spawn(flush(host.clone()));
        Ok(Self {
            host,
            inboxes: Inboxes::default(),
            flusher,
        })
    }
}

impl Drop for MemoryStore {
    fn drop(&mut self) {
        self.flusher.abort();
        if self.host.disk.lock().is_used_by(&self.host.intake) {
            self.host.disk.crash();
        }
    }
}

/// Flushes batches until the store is closed, fails or crashes.
async fn flush(host: Host) {
    let Host { disk, intake, .. } = &host;
    loop {
        match intake.work().await {
            Work::Stop => return,
            Work::Close(committed) => {
                let mut state = disk.lock();
                if state.is_used_by(intake) {
                    state.durable.log.save_committed(committed);
                    state.user = None;
                }
                drop(state);
                return intake.closed();
            }
            Work::Batch(batch) => {
                let began = Instant::now();
                disk.lock().in_flight = Some(batch);
                host.wait_for_latency().await;
                let mut state = disk.lock();
                // A crash has taken the batch.
                let Some(batch) = state.in_flight.take() else {
                    return;
                };
                let written = state.write(&batch);
                let log_bytes = state.durable.log.tail_bytes();
                drop(state);
                match written {
                    Ok(()) => {
                        let log_bytes = u64::try_from(log_bytes).unwrap_or(u64::MAX);
                        intake.complete_batch(batch, began.elapsed(), log_bytes);
                    }
                    Err(fault) => intake.fail_batch(batch, fault),
                }
            }
        }
    }
}

impl Store for MemoryStore {
    fn append(&self, entries: Vec<Entry>, done: Done) {
        self.host
            .intake
            .submit(done, |view, sequence| view.append(entries, sequence).map(Some));
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.host.intake.room())
    }

    fn save_vote(&self, vote: Vote, done: Done) {
        self.host
            .intake
            .submit(done, |view, _| view.save_vote(vote).map(Some));
    }

    fn save_committed(&self, committed: Option<Position>) {
        self.host.intake.save_committed(committed);
    }

    fn truncate_after(&self, last: Option<Position>, done: Done) {
        self.host.intake.submit(done, |view, _| view.truncate_after(last));
    }

    fn purge_upto(&self, position: Position, done: Done) {
        self.host.intake.submit(done, |view, _| view.purge_upto(position));
    }

    fn log_state(&self) -> LogState {
        self.host.intake.log_state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            match self.host.intake.read(from, to, bytes_max)? {
                Ok(entries) => Ok(entries),
                Err(_) => unreachable!("the simulated disk's tail holds every entry"),
            }
        })
    }

    fn snapshot(&self) -> Option<Snapshot> {
        let state = self.host.disk.lock();
        state
            .durable
            .snapshot
            .as_ref()
            .map(|(snapshot, _)| snapshot.clone())
    }

    fn create_snapshot(
        &self,
        meta: SnapshotMeta,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotWriter>, StoreError>> {
        Box::pin(async move {
            self.host.intake.check_open()?;
            Ok(snapshots::writer(self.host.clone(), meta))
        })
    }

    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>> {
        Box::pin(async move {
            self.host.intake.check_open()?;
            let newest = self.host.disk.lock().durable.snapshot.clone();
            Ok(newest.map(|(snapshot, bytes)| snapshots::reader(self.host.clone(), snapshot, bytes)))
        })
    }

    fn receive_snapshot(&self, id: SnapshotId) -> BoxFuture<'_, Result<Box<dyn SnapshotInbox>, StoreError>> {
        Box::pin(async move {
            self.host.intake.check_open()?;
            Ok(self.inboxes.open(self.host.clone(), id))
        })
    }

    fn facts(&self) -> Facts {
        self.host.disk.lock().durable.facts.clone()
    }

    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.host
                .save_fact(move |facts| facts.set_identity(identity).map(drop)),
        )
    }

    fn save_membership(
        &self,
        position: Position,
        membership: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.host
                .save_fact(move |facts| facts.add_membership(position, membership)),
        )
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            snapshot_bytes: self.snapshot().map_or(0, |snapshot| snapshot.id.bytes),
            ..self.host.intake.stats()
        }
    }

    fn fault(&self) -> watch::Receiver<Option<Arc<Fault>>> {
        self.host.intake.fault()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.host.intake.begin_closing();
            self.host.intake.closed_or_failed().await;
        })
    }
}

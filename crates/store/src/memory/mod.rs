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

use crate::error::{OpenError, StoreError, StoreFault};
use crate::identity::Identity;
use crate::log_queue::{LogQueue, WriterAction};
use crate::metadata::StoreMetadata;
use crate::snapshot::{Snapshot, SnapshotId, SnapshotInbox, SnapshotMeta, SnapshotReader, SnapshotWriter};
use crate::stats::{Flushes, StoreStats};
use crate::store::{Done, Entry, LogState, Store, Vote};

pub use disk::MemoryDisk;
use host::Host;
pub use host::MemoryLatency;
use snapshots::Inboxes;

/// A [`Store`] on a simulated [`MemoryDisk`], for tests and simulations.
///
/// It follows the same rules as the real disk store, but uses no threads and no real I/O. A crash loses the
/// writes that were not yet durable.
pub struct MemoryStore {
    /// The simulated disk, with the queue of log writes and the latency settings.
    host: Host,
    /// The snapshots that are being received.
    inboxes: Inboxes,
    flusher: JoinHandle<()>,
}

impl MemoryStore {
    /// Opens a store on the disk and increments its count of openings (`boots`). Must be called inside a
    /// tokio runtime, which runs the flushes.
    ///
    /// Dropping the store without calling [`Store::close`] simulates a crash. Fails with
    /// [`OpenError::Locked`] while another store has the disk open.
    pub fn open(disk: &MemoryDisk, latency: MemoryLatency) -> Result<Self, OpenError> {
        let mut state = disk.lock();
        if state.owner.is_some() {
            let path = disk::PATH.into();
            return Err(OpenError::Locked { path, pid: None });
        }
        state.durable.metadata.boots += 1;
        let log_queue = Arc::new(LogQueue::new(state.durable.log.clone(), 0, Flushes::default()));
        state.owner = Some(Arc::clone(&log_queue));
        drop(state);

        let host = Host {
            disk: disk.clone(),
            log_queue,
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
        if self.host.disk.lock().is_owned_by(&self.host.log_queue) {
            self.host.disk.crash();
        }
    }
}

async fn flush(host: Host) {
    let Host { disk, log_queue, .. } = &host;
    loop {
        match log_queue.next_action().await {
            WriterAction::Stop => return,
            WriterAction::Close(committed) => {
                let mut state = disk.lock();
                if state.is_owned_by(log_queue) {
                    state.durable.log.save_committed(committed);
                    state.owner = None;
                }
                drop(state);
                return log_queue.closed();
            }
            WriterAction::Batch(batch) => {
                let began = Instant::now();
                disk.lock().in_flight = Some(batch);
                host.wait_for_latency().await;
                let mut state = disk.lock();
                // If the batch is gone, a simulated crash removed it during the wait.
                let Some(batch) = state.in_flight.take() else {
                    return;
                };
                let written = state.write(&batch);
                let log_bytes = state.durable.log.tail_bytes();
                drop(state);
                match written {
                    Ok(()) => {
                        let log_bytes = u64::try_from(log_bytes).unwrap_or(u64::MAX);
                        log_queue.complete_batch(batch, began.elapsed(), log_bytes);
                    }
                    Err(fault) => log_queue.fail_batch(batch, fault),
                }
            }
        }
    }
}

impl Store for MemoryStore {
    fn append(&self, entries: Vec<Entry>, done: Done) {
        self.host
            .log_queue
            .submit(done, |view, sequence| view.append(entries, sequence).map(Some));
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.host.log_queue.wait_for_capacity())
    }

    fn save_vote(&self, vote: Vote, done: Done) {
        self.host
            .log_queue
            .submit(done, |view, _| view.save_vote(vote).map(Some));
    }

    fn save_committed(&self, committed: Option<Position>) {
        self.host.log_queue.save_committed(committed);
    }

    fn truncate_after(&self, last: Option<Position>, done: Done) {
        self.host
            .log_queue
            .submit(done, |view, _| view.truncate_after(last));
    }

    fn purge_upto(&self, position: Position, done: Done) {
        self.host
            .log_queue
            .submit(done, |view, _| view.purge_upto(position));
    }

    fn log_state(&self) -> LogState {
        self.host.log_queue.log_state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            match self.host.log_queue.read(from, to, bytes_max)? {
                Ok(entries) => Ok(entries),
                Err(_) => unreachable!("the simulated disk keeps its whole log in memory"),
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
            self.host.log_queue.check_open()?;
            Ok(snapshots::writer(self.host.clone(), meta))
        })
    }

    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>> {
        Box::pin(async move {
            self.host.log_queue.check_open()?;
            let newest = self.host.disk.lock().durable.snapshot.clone();
            Ok(newest.map(|(snapshot, bytes)| snapshots::reader(self.host.clone(), snapshot, bytes)))
        })
    }

    fn receive_snapshot(&self, id: SnapshotId) -> BoxFuture<'_, Result<Box<dyn SnapshotInbox>, StoreError>> {
        Box::pin(async move {
            self.host.log_queue.check_open()?;
            Ok(self.inboxes.open(self.host.clone(), id))
        })
    }

    fn facts(&self) -> StoreMetadata {
        self.host.disk.lock().durable.metadata.clone()
    }

    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.host
                .update_metadata(move |metadata| metadata.set_identity(identity).map(drop)),
        )
    }

    fn save_membership(
        &self,
        position: Position,
        membership: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.host
                .update_metadata(move |metadata| metadata.add_membership(position, membership)),
        )
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            snapshot_bytes: self.snapshot().map_or(0, |snapshot| snapshot.id.bytes),
            ..self.host.log_queue.stats()
        }
    }

    fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>> {
        self.host.log_queue.fault()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.host.log_queue.begin_closing();
            self.host.log_queue.closed_or_failed().await;
        })
    }
}

//! [`MemoryStore`] and the task that flushes its writes.

use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::Position;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{self, MemoryDisk};
use super::handle::{DiskHandle, MemoryLatency};
use super::snapshots::{self, TransferSlot};
use crate::error::{OpenError, StoreError, StoreFault};
use crate::identity::Identity;
use crate::log_queue::{LogQueue, WriterAction};
use crate::metadata::StoreMetadata;
use crate::repair::Scrub;
use crate::snapshot::{Snapshot, SnapshotId, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotWriter};
use crate::stats::{FlushTimes, StoreStats};
use crate::store::{Entry, LogState, Store, Vote, WriteCallback};

/// A [`Store`] on a simulated [`MemoryDisk`], for tests and simulations.
///
/// It follows the same rules as the real disk store, but uses no threads and no real I/O. A crash loses the
/// writes that were not yet durable.
pub struct MemoryStore {
    handle: DiskHandle,
    transfer_slot: TransferSlot,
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
            let path = disk::FAKE_PATH.into();
            return Err(OpenError::Locked { path, pid: None });
        }
        state.durable.metadata.boots += 1;
        let log_queue = Arc::new(LogQueue::new(state.durable.log.clone(), 0, FlushTimes::default()));
        state.owner = Some(Arc::clone(&log_queue));
        drop(state);

        let handle = DiskHandle {
            disk: disk.clone(),
            log_queue,
            latency,
        };
        let flusher = tokio::spawn(run_flusher(handle.clone()));
        Ok(Self {
            handle,
            transfer_slot: TransferSlot::default(),
            flusher,
        })
    }
}

impl Drop for MemoryStore {
    fn drop(&mut self) {
        self.flusher.abort();
        if self.handle.disk.lock().is_owned_by(&self.handle.log_queue) {
            self.handle.disk.crash();
        }
    }
}

async fn run_flusher(handle: DiskHandle) {
    let DiskHandle { disk, log_queue, .. } = &handle;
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
                return log_queue.mark_closed();
            }
            WriterAction::Batch(batch) => {
                let began = Instant::now();
                disk.lock().in_flight = Some(batch);
                handle.wait_for_latency().await;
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
    fn append(&self, entries: Vec<Entry>, done: WriteCallback) {
        self.handle
            .log_queue
            .submit(done, |view, sequence| view.append(entries, sequence).map(Some));
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.handle.log_queue.wait_for_capacity())
    }

    fn save_vote(&self, vote: Vote, done: WriteCallback) {
        self.handle
            .log_queue
            .submit(done, |view, _| view.save_vote(vote).map(Some));
    }

    fn mark_vote_committed(&self) {
        self.handle.log_queue.mark_vote_committed();
    }

    fn save_committed(&self, committed: Option<Position>) {
        self.handle.log_queue.save_committed(committed);
    }

    fn truncate_after(&self, last: Option<Position>, done: WriteCallback) {
        self.handle
            .log_queue
            .submit(done, |view, _| view.truncate_after(last));
    }

    fn purge_upto(&self, position: Position, done: WriteCallback) {
        self.handle
            .log_queue
            .submit(done, |view, _| view.purge_upto(position));
    }

    fn log_state(&self) -> LogState {
        self.handle.log_queue.log_state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            match self.handle.log_queue.read(from, to, bytes_max)? {
                Ok(entries) => self.handle.disk.fail_if_damaged(entries),
                Err(_) => unreachable!("the simulated disk keeps its whole log in memory"),
            }
        })
    }

    fn snapshot(&self) -> Option<Snapshot> {
        let state = self.handle.disk.lock();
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
            self.handle.log_queue.check_open()?;
            Ok(snapshots::writer(self.handle.clone(), meta))
        })
    }

    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>> {
        Box::pin(async move {
            self.handle.log_queue.check_open()?;
            let newest = self.handle.disk.lock().durable.snapshot.clone();
            Ok(newest.map(|(snapshot, bytes)| snapshots::reader(self.handle.clone(), snapshot, bytes)))
        })
    }

    fn receive_snapshot(
        &self,
        id: SnapshotId,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotReceiver>, StoreError>> {
        Box::pin(async move {
            self.handle.log_queue.check_open()?;
            Ok(self.transfer_slot.open(self.handle.clone(), id))
        })
    }

    fn facts(&self) -> StoreMetadata {
        self.handle.disk.lock().durable.metadata.clone()
    }

    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.handle
                .update_metadata(move |metadata| metadata.set_identity(identity).map(drop)),
        )
    }

    fn save_membership(
        &self,
        position: Position,
        membership: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.handle
                .update_metadata(move |metadata| metadata.add_membership(position, membership)),
        )
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            snapshot_bytes: self.snapshot().map_or(0, |snapshot| snapshot.id.bytes),
            ..self.handle.log_queue.stats()
        }
    }

    fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>> {
        self.handle.log_queue.fault()
    }

    fn scrub(&self) -> Option<&dyn Scrub> {
        Some(&self.handle)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.handle.log_queue.begin_closing();
            self.handle.log_queue.wait_until_stopped().await;
        })
    }
}

//! The files thread, which handles snapshots and metadata so that a large snapshot never delays the log.
//!
//! A job is a closure that runs on this thread. A snapshot reader or writer moves its open file into its job
//! and gets it back in the result, so a file is never shared. The job queue is bounded: `run` waits for
//! capacity.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::descriptors;
use super::lock::DirectoryLock;
use super::metadata_db::DurableSled;
use super::snapshot_dir::SnapshotFiles;
use super::space::Space;
use crate::error::{StoreError, StoreFault};
use crate::log_queue::LogQueue;
use crate::metadata::StoreMetadata;
use crate::snapshot::Snapshot;

const QUEUE_CAPACITY: usize = 64;

pub(super) struct FilesState {
    pub(super) sled: DurableSled,
    pub(super) snapshots: SnapshotFiles,
    /// The metadata as it is on disk.
    pub(super) metadata: StoreMetadata,
    pub(super) identity_path: PathBuf,
    pub(super) shared: Arc<SharedMetadata>,
}

impl FilesState {
    pub(super) fn set_metadata(&mut self, metadata: StoreMetadata) {
        self.metadata.clone_from(&metadata);
        self.shared.set_metadata(metadata);
    }
}

/// The state that other threads can read while the files thread works.
#[derive(Default)]
pub(super) struct SharedMetadata {
    metadata: Mutex<StoreMetadata>,
    newest: Mutex<Option<Snapshot>>,
}

impl SharedMetadata {
    pub(super) fn metadata(&self) -> StoreMetadata {
        self.metadata.lock().clone()
    }

    pub(super) fn set_metadata(&self, metadata: StoreMetadata) {
        *self.metadata.lock() = metadata;
    }

    pub(super) fn newest_snapshot(&self) -> Option<Snapshot> {
        self.newest.lock().clone()
    }

    pub(super) fn set_newest_snapshot(&self, newest: Option<Snapshot>) {
        *self.newest.lock() = newest;
    }
}

type Job = Box<dyn FnOnce(&mut FilesState) + Send>;

/// A handle to the files thread. Clones share the thread.
#[derive(Clone)]
pub(super) struct FilesThread {
    /// `None` tells the thread to exit after the jobs sent before it.
    sender: mpsc::Sender<Option<Job>>,
    /// The log's write queue, which also records whether the store has failed or been closed.
    log_queue: Arc<LogQueue>,
    pub(super) space: Space,
}

impl FilesThread {
    pub(super) fn new(log_queue: Arc<LogQueue>, space: Space) -> (Self, mpsc::Receiver<Option<Job>>) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (
            Self {
                sender,
                log_queue,
                space,
            },
            receiver,
        )
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut FilesState) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.log_queue.check_open()?;
        let (respond, response) = oneshot::channel();
        let job: Job = Box::new(move |files_state| {
            let _ = respond.send(work(files_state));
        });
        let closed_error = || self.log_queue.check_open().err().unwrap_or(StoreError::Closed);
        self.sender.send(Some(job)).await.map_err(|_| closed_error())?;
        response.await.map_err(|_| closed_error())?
    }

    /// Drops `value`, whose drop does file I/O, on the files thread, or here if the queue is full.
    pub(super) fn drop_in_background<T: Send + 'static>(&self, value: T) {
        drop(self.sender.try_send(Some(Box::new(move |_| drop(value)))));
    }

    pub(super) fn fail_store(&self, operation: &str, path: &Path, error: std::io::Error) -> StoreError {
        self.log_queue.fail(StoreFault::disk(operation, path, error))
    }

    pub(super) fn fail_store_on_damage(&self, message: String, cause: Option<std::io::Error>) -> StoreError {
        self.log_queue.fail(StoreFault::damage(message, cause))
    }

    pub(super) fn check_open(&self) -> Result<(), StoreError> {
        self.log_queue.check_open()
    }

    /// Tells the thread to exit. Waits if its queue is full.
    pub(super) async fn stop(&self) {
        // The thread may have exited already.
        let _ = self.sender.send(None).await;
    }

    pub(super) fn stop_blocking(&self) {
        let mut exit_message = None;
        loop {
            match self.sender.try_send(exit_message) {
                Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => return,
                Err(mpsc::error::TrySendError::Full(unsent)) => {
                    exit_message = unsent;
                    std::thread::yield_now();
                }
            }
        }
    }
}

/// The files thread's main loop. It runs at a low priority, because a large snapshot takes seconds.
pub(super) fn run(
    mut files_state: FilesState,
    mut jobs: mpsc::Receiver<Option<Job>>,
    log_queue: &Arc<LogQueue>,
    lock: &DirectoryLock,
) {
    descriptors::protect_this_thread(log_queue);
    if let Err(error) = quorate_host::lower_thread_priority() {
        tracing::debug!(%error, "could not lower the priority of the files thread");
    }
    while let Some(Some(job)) = jobs.blocking_recv() {
        if lock
            .wait_until_in_place(&|| log_queue.check_open().is_err())
            .is_err()
        {
            return;
        }
        if catch_unwind(AssertUnwindSafe(|| job(&mut files_state))).is_err() {
            log_queue.fail(StoreFault::invariant(
                "the thread for snapshots and metadata panicked",
            ));
            return;
        }
        descriptors::refill();
    }
}

//! [`DiskStore`] and its two threads.
//!
//! One thread owns the log, and another the snapshots and metadata. Opening runs on the log thread, so
//! nothing here blocks its caller.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_host::BoxFuture;
use quorate_types::Position;
use tokio::sync::{oneshot, watch};

use super::etcd_fence::EtcdFence;
use super::files::{self, FilesThread, SharedMetadata};
use super::open::{self, OpenedDirectory, open_directory};
use super::options::DiskOptions;
use super::scrub::DiskScrub;
use super::space::Space;
use super::threads::{FILES_THREAD, LOG_THREAD};
use super::usage::StoredFiles;
use super::{metadata_db, snapshots};
use crate::error::{OpenError, StoreError, StoreFault};
use crate::identity::Identity;
use crate::log_queue::LogQueue;
use crate::metadata::StoreMetadata;
use crate::repair::Scrub;
use crate::snapshot::{Snapshot, SnapshotId, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotWriter};
use crate::stats::{FlushTimes, StoreStats};
use crate::store::{Entry, LogState, Store, Vote, WriteCallback};

/// A [`Store`] in a data directory. Dropping it without [`Store::close`] blocks until it has closed.
pub struct DiskStore {
    log_queue: Arc<LogQueue>,
    files: FilesThread,
    shared: Arc<SharedMetadata>,
    scrub: DiskScrub,
    /// Empty once [`Store::close`] has begun. If its caller gives up on a disk that hangs, the drop does not block.
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// No value is ever sent; the channel closes when both threads have exited.
    threads_exited: watch::Receiver<()>,
}

impl DiskStore {
    /// Opens the data directory at `path`, or creates it. Changes nothing if it fails.
    pub async fn open(path: &Path, options: DiskOptions) -> Result<Self, OpenError> {
        Self::open_as(path, options, false).await
    }

    /// With `replaces_etcd`, the directory is fenced against etcd even if it has none of etcd's files.
    pub(super) async fn open_as(
        path: &Path,
        options: DiskOptions,
        replaces_etcd: bool,
    ) -> Result<Self, OpenError> {
        let (sender, receiver) = oneshot::channel();
        let path = path.to_owned();
        let thread_path = path.clone();
        let log_thread = thread::Builder::new()
            .name(LOG_THREAD.to_owned())
            .spawn(move || match open_directory(&thread_path, options) {
                Err(error) => drop(sender.send(Err(error))),
                Ok(mut directory) => {
                    if let Some(fence) = EtcdFence::for_directory(&thread_path, replaces_etcd) {
                        directory.log.fence_with(fence);
                    }
                    run_log_thread(directory, |opened| sender.send(opened).is_ok());
                }
            })
            .map_err(|error| OpenError::io("starting a thread for", &path, error))?;
        match receiver.await {
            Ok(opened) => {
                let (mut store, files_thread) = opened?;
                let threads = store.threads.get_mut();
                threads.extend([files_thread, log_thread]);
                Ok(store)
            }
            Err(_) => {
                let error = std::io::Error::other("the thread that opened it panicked");
                Err(OpenError::io("opening", &path, error))
            }
        }
    }

    fn take_threads(&self) -> Vec<JoinHandle<()>> {
        std::mem::take(&mut *self.threads.lock())
    }
}

/// Joins the threads, which must have been told to exit.
fn join(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        // Skip the current thread: a write callback that owns the store may drop it on the log thread.
        if thread.thread().id() == thread::current().id() {
            continue;
        }
        // The threads catch their own panics and turn them into faults.
        let _ = thread.join();
    }
}

type Opened = Result<(DiskStore, JoinHandle<()>), OpenError>;

/// Starts the files thread, passes the store to the caller of `open`, and then runs as the log thread.
fn run_log_thread(opened_directory: OpenedDirectory, send_opened: impl FnOnce(Opened) -> bool) {
    let OpenedDirectory {
        lock,
        view,
        log,
        files_state,
        reserve,
        probe_times,
    } = opened_directory;
    let lock = Arc::new(lock);
    let log_queue = Arc::new(LogQueue::new(
        view,
        log.bytes(),
        FlushTimes::from_probes(probe_times),
    ));
    let shared = Arc::clone(&files_state.shared);
    let thread_error = |error| OpenError::io("starting a thread for", Path::new("the store"), error);
    let (chunks, metadata) = (log.shared_chunks(), Arc::clone(&shared));
    let stored_files = move || {
        let chunks = chunks.durable().iter().map(|chunk| chunk.path.clone()).collect();
        let snapshot_bytes = metadata.newest_snapshot().map_or(0, |newest| newest.id.bytes);
        StoredFiles {
            chunks,
            snapshot_bytes,
        }
    };
    let space = reserve.map(|reserve| Space::start(reserve, Arc::clone(&log_queue), stored_files));
    let space = match space.transpose() {
        Ok(space) => space.unwrap_or_default(),
        Err(error) => {
            send_opened(Err(thread_error(error)));
            return;
        }
    };
    let (files, jobs) = FilesThread::new(Arc::clone(&log_queue), space.clone());

    let (running, threads_exited) = watch::channel(());
    let (files_log_queue, files_guards) = (Arc::clone(&log_queue), (Arc::clone(&lock), running.clone()));
    let spawned = thread::Builder::new()
        .name(FILES_THREAD.to_owned())
        .spawn(move || {
            files::run(files_state, jobs, &files_log_queue, &files_guards.0);
            drop(files_guards);
        });
    let caller_has_store = match spawned {
        Ok(thread) => send_opened(Ok((
            DiskStore {
                scrub: DiskScrub {
                    lock: Arc::downgrade(&lock),
                    chunks: log.shared_chunks(),
                    files: files.clone(),
                    log_queue: Arc::clone(&log_queue),
                },
                log_queue: Arc::clone(&log_queue),
                files,
                shared,
                threads: Mutex::new(Vec::new()),
                threads_exited,
            },
            thread,
        ))),
        Err(error) => {
            send_opened(Err(thread_error(error)));
            false
        }
    };
    let run = AssertUnwindSafe(|| log.run(&log_queue, Arc::clone(&lock), space));
    if caller_has_store && catch_unwind(run).is_err() {
        log_queue.fail(StoreFault::invariant("the log's thread panicked"));
    }
    // Release the lock first, so that the directory is free when `close` returns.
    drop((lock, running));
}

impl Drop for DiskStore {
    fn drop(&mut self) {
        self.log_queue.begin_closing();
        let threads = self.take_threads();
        if !threads.is_empty() {
            self.files.stop_blocking();
            join(threads);
        }
    }
}

impl Store for DiskStore {
    fn append(&self, entries: Vec<Entry>, done: WriteCallback) {
        self.log_queue
            .submit(done, |view, sequence| view.append(entries, sequence).map(Some));
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.log_queue.wait_for_capacity())
    }

    fn save_vote(&self, vote: Vote, done: WriteCallback) {
        self.log_queue
            .submit(done, |view, _| view.save_vote(vote).map(Some));
    }

    fn mark_vote_committed(&self) {
        self.log_queue.mark_vote_committed();
    }

    fn save_committed(&self, committed: Option<Position>) {
        self.log_queue.save_committed(committed);
    }

    fn truncate_after(&self, last: Option<Position>, done: WriteCallback) {
        self.log_queue.submit(done, |view, _| view.truncate_after(last));
    }

    fn purge_upto(&self, position: Position, done: WriteCallback) {
        self.log_queue.submit(done, |view, _| view.purge_upto(position));
    }

    fn log_state(&self) -> LogState {
        self.log_queue.log_state()
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move {
            match self.log_queue.read(from, to, bytes_max)? {
                Ok(entries) => Ok(entries),
                // The entries are not in memory, so the log thread reads them and responds.
                Err(response) => response.await.unwrap_or(Err(StoreError::Closed)),
            }
        })
    }

    fn snapshot(&self) -> Option<Snapshot> {
        self.shared.newest_snapshot()
    }

    fn create_snapshot(
        &self,
        meta: SnapshotMeta,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotWriter>, StoreError>> {
        Box::pin(async move {
            let writer = snapshots::Writer::create(self.files.clone(), meta).await?;
            Ok(Box::new(writer) as Box<dyn SnapshotWriter>)
        })
    }

    fn open_snapshot(&self) -> BoxFuture<'_, Result<Option<Box<dyn SnapshotReader>>, StoreError>> {
        Box::pin(async move {
            let reader = snapshots::Reader::open(self.files.clone()).await?;
            Ok(reader.map(|reader| Box::new(reader) as Box<dyn SnapshotReader>))
        })
    }

    fn receive_snapshot(
        &self,
        id: SnapshotId,
    ) -> BoxFuture<'_, Result<Box<dyn SnapshotReceiver>, StoreError>> {
        Box::pin(async move {
            let receiver = snapshots::Receiver::open(self.files.clone(), id).await?;
            Ok(Box::new(receiver) as Box<dyn SnapshotReceiver>)
        })
    }

    fn facts(&self) -> StoreMetadata {
        self.shared.metadata()
    }

    fn save_identity(&self, identity: Identity) -> BoxFuture<'_, Result<(), StoreError>> {
        let files = self.files.clone();
        Box::pin(self.files.run(move |files_state| {
            let mut metadata = files_state.metadata.clone();
            if metadata.set_identity(identity)? {
                files.space.make_room_for_metadata();
                open::write_identity(&files_state.identity_path, &files_state.sled, &metadata)
                    .map_err(|(path, error)| files.fail_store("writing", path, error))?;
                files_state.set_metadata(metadata);
            }
            Ok(())
        }))
    }

    fn save_membership(
        &self,
        position: Position,
        membership: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let files = self.files.clone();
        Box::pin(self.files.run(move |files_state| {
            let mut metadata = files_state.metadata.clone();
            metadata.add_membership(position, membership)?;
            let batch =
                metadata_db::encode_memberships(&files_state.metadata.memberships, &metadata.memberships);
            files.space.make_room_for_metadata();
            let written = files_state.sled.write(batch);
            written.map_err(|error| files.fail_store("writing metadata", &files_state.sled.path, error))?;
            files_state.set_metadata(metadata);
            Ok(())
        }))
    }

    fn stats(&self) -> StoreStats {
        StoreStats {
            snapshot_bytes: self.snapshot().map_or(0, |snapshot| snapshot.id.bytes),
            ..self.files.space.complete(self.log_queue.stats())
        }
    }

    fn space_measurements(&self) -> Option<watch::Receiver<()>> {
        self.files.space.measurements()
    }

    fn fault(&self) -> watch::Receiver<Option<Arc<StoreFault>>> {
        self.log_queue.fault()
    }

    fn scrub(&self) -> Option<&dyn Scrub> {
        Some(&self.scrub)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.log_queue.begin_closing();
            let threads = self.take_threads();
            self.files.stop().await;
            let mut threads_exited = self.threads_exited.clone();
            while threads_exited.changed().await.is_ok() {}
            join(threads);
        })
    }
}

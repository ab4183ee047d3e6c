//! The log on disk. One thread takes a batch from the queue, writes its records and syncs them.
//!
//! Writes reach the disk in queue order, and a batch is acknowledged after one fdatasync. A write to a full disk
//! [waits](super::space). Any other failure ends the thread, and a sync is never repeated. Only reads of entries that have
//! left the in-memory tail come here, and those entries are durable.

use std::io;
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_types::Position;
use tokio::time::Instant;

use super::chunks::{ChunkFiles, SharedChunks, list_chunks};
use super::descriptors;
use super::etcd_fence::EtcdFence;
use super::lock::DirectoryLock;
use super::log_index::LogIndex;
use super::record::Record;
use super::space::Space;
use crate::error::{OpenError, StoreError, StoreFault};
use crate::log_queue::{Batch, Job, LogQueue, WriterAction};
use crate::log_view::{LogWrite, Violation};
use crate::store::Entry;

pub(super) struct DiskLog {
    files: ChunkFiles,
    index: LogIndex,
    chunk_bytes: u64,
    path: PathBuf,
    pending_fence: Option<EtcdFence>,
}

impl DiskLog {
    /// Opens a log that has passed inspection and has no unfinished write. Makes all of it durable, because a
    /// killed process may have written records without syncing them.
    pub(super) fn open(path: &Path, index: LogIndex, chunk_bytes: usize) -> Result<Self, OpenError> {
        let io_error = |error| OpenError::io("opening the log in", path, error);
        let mut log = Self {
            files: ChunkFiles::open(path, list_chunks(path)?).map_err(io_error)?,
            index,
            chunk_bytes: chunk_bytes as u64,
            path: path.to_owned(),
            pending_fence: None,
        };
        if log.bytes() == 0 {
            log.begin_chunk().map_err(io_error)?;
        }
        log.sync().map_err(io_error)?;
        Ok(log)
    }

    /// Places the fence before the first write, or now if the log is past that.
    pub(super) fn fence_with(&mut self, fence: EtcdFence) {
        if self.index.state().is_new() {
            self.pending_fence = Some(fence);
        } else if let Err(error) = fence.place() {
            // Stopping would undo no write, and would cost the cluster a member.
            tracing::warn!(%error, "{}", fence.failure());
        }
    }

    fn place_pending_fence(&mut self) -> Result<(), StoreFault> {
        let Some(fence) = self.pending_fence.take() else {
            return Ok(());
        };
        (self.files.wait_for_directory)().map_err(|error| self.write_fault(error))?;
        let placed = fence.place();
        placed.map_err(|error| StoreFault::unfenced(fence.failure(), error))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.bytes()
    }

    pub(super) fn shared_chunks(&self) -> Arc<SharedChunks> {
        Arc::clone(&self.files.shared)
    }

    /// Executes batches from `log_queue` until the store is closed or fails.
    pub(super) fn run(mut self, log_queue: &Arc<LogQueue>, lock: Arc<DirectoryLock>, space: Space) {
        descriptors::protect_this_thread(log_queue);
        self.files.space = space;
        let queue = Arc::clone(log_queue);
        self.files.wait_for_directory =
            Box::new(move || lock.wait_until_in_place(&|| queue.check_open().is_err()));
        loop {
            match log_queue.next_action_blocking() {
                WriterAction::Stop => return,
                WriterAction::Close(committed) => {
                    if let Err(fault) = self.close(committed) {
                        log_queue.fail(fault);
                    }
                    return log_queue.mark_closed();
                }
                WriterAction::Batch(mut batch) => {
                    let began = Instant::now();
                    match self.execute(&mut batch) {
                        Ok(()) => log_queue.complete_batch(batch, began.elapsed(), self.bytes()),
                        Err(fault) => return log_queue.fail_batch(batch, fault),
                    }
                }
            }
        }
    }

    fn execute(&mut self, batch: &mut Batch) -> Result<(), StoreFault> {
        for job in &mut batch.jobs {
            match job {
                Job::Write(request) => {
                    if let Some(write) = &request.write {
                        self.apply(write)?;
                    }
                }
                Job::Read(request) => {
                    let entries = self.read(request.from, request.to, request.bytes_max);
                    if let Some(respond) = request.respond.take() {
                        let _ = respond.send(entries.map_err(|fault| StoreError::Fault(Arc::new(fault))));
                    }
                }
            }
        }
        match batch.has_writes() {
            true => self.flush(batch.committed),
            false => Ok(()),
        }
    }

    fn apply(&mut self, write: &LogWrite) -> Result<(), StoreFault> {
        // A replica also votes in elections that fail.
        if !matches!(write, LogWrite::Vote(_)) {
            self.place_pending_fence()?;
        }
        match write {
            LogWrite::Append(entries) => entries
                .iter()
                .try_for_each(|entry| self.add(Record::Entry(entry.clone()))),
            LogWrite::Vote(vote) => self.add(Record::Vote(*vote)),
            LogWrite::Truncate { keep, is_verified } => {
                self.check_position(keep.filter(|_| !is_verified))?;
                self.add(Record::TruncateAfter(*keep))
            }
            LogWrite::Purge { upto, is_verified } => {
                self.check_position((!is_verified).then_some(*upto))?;
                self.add(Record::PurgeUpto(*upto))
            }
            LogWrite::Reset { upto, keep } => {
                // In format 1, a purge never lowers the last position. So an uncommitted tail from a later
                // term needs its own truncation.
                if self.index.state().last > Some(*upto) {
                    self.add(Record::TruncateAfter(*keep))?;
                }
                self.add(Record::PurgeUpto(*upto))
            }
        }
    }

    /// Adds a record, and begins the next chunk if that fills the last one.
    fn add(&mut self, record: Record) -> Result<(), StoreFault> {
        self.push(record)
            .map_err(|violation| StoreFault::invariant(&violation))?;
        let added = self.files.add_chunk_if_due(self.chunk_bytes);
        if added.map_err(|error| self.write_fault(error))? {
            self.push_checkpoint().map_err(|error| self.write_fault(error))?;
        }
        Ok(())
    }

    fn push(&mut self, record: Record) -> Result<(), Violation> {
        let offset = self.files.end_offset();
        self.files.push(&record);
        self.index.apply(record, offset)
    }

    fn begin_chunk(&mut self) -> io::Result<()> {
        self.files.add_chunk()?;
        self.push_checkpoint()
    }

    fn push_checkpoint(&mut self) -> io::Result<()> {
        self.push(Record::Checkpoint(self.index.state()))
            .map_err(io::Error::other)
    }

    /// Writes the commit position, and makes all applied writes durable. [`remains`](super::remains) relies on
    /// the commit record being the last of its write.
    fn flush(&mut self, committed: Option<Position>) -> Result<(), StoreFault> {
        if let Some(committed) = committed {
            self.add(Record::Commit(committed))?;
        }
        self.sync().map_err(|error| self.write_fault(error))
    }

    fn close(&mut self, committed: Option<Position>) -> Result<(), StoreFault> {
        self.flush(committed)?;
        let synced = self.files.sync_without_padding();
        synced.map_err(|error| self.write_fault(error))
    }

    /// A chunk is removed only once the purge that covers it, and the next chunk's checkpoint, are durable.
    fn sync(&mut self) -> io::Result<()> {
        if self.files.add_requested_chunk()? {
            self.push_checkpoint()?;
        }
        self.files.sync()?;
        self.files.remove(iter::from_fn(|| self.index.pop_purged_chunk()))
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StoreFault> {
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        let mut reader = self.files.reader();
        for (index, offset) in self.index.entries(from, to) {
            let entry = match reader.read(offset) {
                Ok(Ok(Record::Entry(entry))) if entry.position.index.0 == index => entry,
                other => return Err(self.read_fault(index, other.err())),
            };
            bytes = bytes.saturating_add(entry.payload.len());
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Checks that the entry at this index, if there is one, has exactly this position. Not called for
    /// entries that the tail has verified, which may not be written yet.
    fn check_position(&self, position: Option<Position>) -> Result<(), StoreFault> {
        let Some(position) = position else {
            return Ok(());
        };
        let index = position.index.0;
        // A damaged entry must not block the purge that removes it.
        match self
            .read(index, index.saturating_add(1), 0)
            .unwrap_or_default()
            .first()
        {
            Some(entry) if entry.position != position => {
                let what = format!("the log holds {}, not {position}", entry.position);
                Err(StoreFault::invariant(&what))
            }
            _ => Ok(()),
        }
    }

    fn write_fault(&self, error: io::Error) -> StoreFault {
        StoreFault::disk("writing the log", &self.path, error)
    }

    fn read_fault(&self, index: u64, cause: Option<io::Error>) -> StoreFault {
        let message = format!(
            "the log in {} cannot be read near index {index}: it is damaged",
            self.path.display()
        );
        StoreFault::damage(message, cause)
    }
}

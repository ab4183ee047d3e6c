//! The log on disk: raft-log, driven by one thread that batches queued writes into one flush.
//!
//! Writes reach the disk in queue order, and a batch is acknowledged after one fdatasync. Any error ends the
//! thread; nothing is retried. raft-log writes and flushes on its own thread, and its own batching is
//! disabled by a wait of zero, so the batching here needs no timer.
//!
//! The newest entries are read from an in-memory tail, not from here. That tail is at least as large as a
//! chunk (one log file), so all reads here are of closed chunks, and raft-log's cache is disabled. This
//! avoids a problem: raft-log serves the open chunk only from its cache, which may evict an entry that was
//! appended after a truncation if its position is below that of a truncated entry.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use quorate_types::Position;
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::{Config, RaftLog, chunked_wal};
use tokio::time::Instant;

use super::record::{LogPosition, LogTypes, LogVote, UnknownKind, from_entry, to_entry};
use crate::error::{OpenError, StoreFault};
use crate::log_queue::{Batch, Job, LogQueue, WriterAction};
use crate::log_view::Write;
use crate::store::Entry;

pub(super) struct DiskLog {
    log: RaftLog<LogTypes>,
    path: PathBuf,
}

impl DiskLog {
    /// Opens a log that has already been checked for damage, and makes its first chunk durable.
    pub(super) fn open(path: &Path, chunk_bytes: usize) -> Result<Self, OpenError> {
        let config = Config {
            wal: chunked_wal::Config {
                dir: path.to_string_lossy().into_owned(),
                // The buffer for sequential reads on opening. The default is 64 MiB per chunk.
                read_buffer_size: Some(256 * 1024),
                chunk_max_records: None,
                chunk_max_size: Some(chunk_bytes),
                // Any unfinished write has already been truncated.
                truncate_incomplete_record: Some(false),
                flush_batch_wait: Some(Duration::ZERO),
                flush_batch_max_items: None,
                flush_queue_max_bytes: None,
            },
            log_cache_max_items: Some(0),
            log_cache_capacity: Some(0),
        };
        let io_error = |error| OpenError::io("opening the log in", path, error);
        let mut log = Self {
            log: RaftLog::open(Arc::new(config)).map_err(io_error)?,
            path: path.to_owned(),
        };
        log.sync().map_err(io_error)?;
        Ok(log)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.log.on_disk_size()
    }

    /// Executes batches from `log_queue` until the store is closed or fails.
    pub(super) fn run(mut self, log_queue: &LogQueue) {
        loop {
            match log_queue.next_action_blocking() {
                WriterAction::Stop => return,
                WriterAction::Close(committed) => {
                    if let Err(fault) = self.flush(committed) {
                        log_queue.fail(fault);
                    }
                    // Join raft-log's thread before reporting the store as closed.
                    drop(self);
                    return log_queue.closed();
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
                    let entries = self.read(request.from, request.to, request.bytes_max)?;
                    if let Some(respond) = request.respond.take() {
                        let _ = respond.send(Ok(entries));
                    }
                }
            }
        }
        match batch.has_writes() {
            true => self.flush(batch.committed),
            false => Ok(()),
        }
    }

    fn apply(&mut self, write: &Write) -> Result<(), StoreFault> {
        let written = match write {
            Write::Append(entries) => self.log.append(entries.iter().map(from_entry)),
            Write::Vote(vote) => self.log.save_vote(LogVote(*vote)),
            Write::Truncate { keep, is_verified } => {
                self.check_position(keep.filter(|_| !is_verified))?;
                self.log.truncate(next_index(*keep))
            }
            Write::Purge { upto, is_verified } => {
                self.check_position(Some(*upto).filter(|_| !is_verified))?;
                self.log.purge(LogPosition(*upto))
            }
            Write::Restart { at, keep } => {
                // The log restarts after a snapshot at `at`. Truncate first: a purge would keep an
                // uncommitted entry of a later term as raft-log's last position, and the next append would
                // not follow its index.
                let last = self.log.log_state().last().map(|last| last.0);
                let truncated = match last > Some(*at) {
                    true => self.log.truncate(next_index(*keep)).map(drop),
                    false => Ok(()),
                };
                truncated.and_then(|()| self.log.purge(LogPosition(*at)))
            }
        };
        written.map(drop).map_err(|error| self.failed(error))
    }

    /// Writes the commit position, and makes all applied writes durable.
    fn flush(&mut self, committed: Option<Position>) -> Result<(), StoreFault> {
        if let Some(committed) = committed.map(LogPosition) {
            let written = self.log.commit(committed);
            written.map_err(|error| self.failed(error))?;
        }
        self.sync().map_err(|error| self.failed(error))
    }

    fn sync(&mut self) -> io::Result<()> {
        let (sender, receiver) = sync_channel(1);
        let flushed = self
            .log
            .flush(true, Some(sender))
            .and_then(|()| match receiver.recv() {
                Ok(result) => result,
                Err(_) => Err(io::Error::other("raft-log's thread ended")),
            });
        flushed.map_err(|error| self.first_error(error))
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StoreFault> {
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        // raft-log's map does not accept a reversed range.
        for read in self.log.read(from, to.max(from)) {
            let (position, payload) = read.map_err(|error| self.unreadable(from, Some(error)))?;
            let entry = to_entry(position, payload).map_err(|UnknownKind(_)| self.unreadable(from, None))?;
            bytes = bytes.saturating_add(entry.payload.len());
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Checks that the entry at this index, if there is one, has exactly this position. Not called for
    /// entries that the tail has verified, which may be in the open chunk.
    fn check_position(&self, position: Option<Position>) -> Result<(), StoreFault> {
        let Some(position) = position else {
            return Ok(());
        };
        let index = position.index.0;
        match self.read(index, index.saturating_add(1), 0)?.first() {
            Some(entry) if entry.position != position => {
                let what = format!("the log holds {}, not {position}", entry.position);
                Err(StoreFault::invariant(&what))
            }
            _ => Ok(()),
        }
    }

    fn failed(&self, error: io::Error) -> StoreFault {
        StoreFault::disk("writing the log", &self.path, self.first_error(error))
    }

    /// The error that ended raft-log's thread, if it has ended; otherwise `error`.
    fn first_error(&self, error: io::Error) -> io::Error {
        self.log.wait_worker_idle().err().unwrap_or(error)
    }

    fn unreadable(&self, index: u64, cause: Option<io::Error>) -> StoreFault {
        let message = format!(
            "the log in {} cannot be read near index {index}: the disk is damaged; wipe the data directory \
             and let the replica join again, or restore it from a copy",
            self.path.display()
        );
        StoreFault::damage(message, cause)
    }
}

fn next_index(position: Option<Position>) -> u64 {
    position.map_or(0, |position| position.index.0.saturating_add(1))
}

//! Writes a snapshot: encodes records into blocks, and writes those to a temporary file.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use quorate_host::BoxFuture;

use super::install::install;
use crate::disk::files::FilesThread;
use crate::disk::permissions;
use crate::disk::snapshot_dir::SYNC_EVERY_BYTES;
use crate::disk::space::Space;
use crate::disk::usage::SnapshotUse;
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{Encoder, Snapshot, SnapshotMeta, SnapshotRecords, SnapshotWriter};

/// A file that is removed on drop, unless it has been renamed.
struct TempFile {
    path: PathBuf,
    file: Arc<File>,
    written: u64,
    unflushed: u64,
    space: Space,
}

impl TempFile {
    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let written = self
            .space
            .write_snapshot(&self.file, bytes, self.written)
            .and_then(|()| {
                self.written += bytes.len() as u64;
                self.unflushed += bytes.len() as u64;
                if self.unflushed >= SYNC_EVERY_BYTES {
                    self.unflushed = 0;
                    self.file.sync_data()?;
                }
                Ok(())
            });
        written.map_err(|error| SnapshotError::io(&self.path, error))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // This fails harmlessly after a rename. After any other failure, the next start removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

struct WriteState {
    temporary: TempFile,
    encoder: Encoder,
    /// Encoded bytes that have not been written yet. Empty between jobs.
    bytes: Vec<u8>,
}

impl WriteState {
    fn write(&mut self) -> Result<(), SnapshotError> {
        self.temporary.write(&self.bytes)?;
        self.bytes.clear();
        Ok(())
    }
}

pub(in crate::disk) struct Writer {
    thread: FilesThread,
    writing: Option<WriteState>,
}

impl Writer {
    pub(in crate::disk) async fn create(thread: FilesThread, meta: SnapshotMeta) -> Result<Self, StoreError> {
        let space = thread.space.clone();
        let writing = thread
            .run(move |files_state| {
                let number = files_state.snapshots.next_id();
                let path = files_state.snapshots.directory.join(format!("{number}.tmp"));
                let file = space.create_file(|| permissions::create_file(&path));
                let file = file.map_err(|error| SnapshotError::io(&path, error))?;
                let temporary = TempFile {
                    path,
                    file: space.track_snapshot(SnapshotUse::Unfinished, file),
                    written: 0,
                    unflushed: 0,
                    space,
                };
                let mut bytes = Vec::new();
                let encoder = Encoder::new(meta, &mut bytes);
                let mut writing = WriteState {
                    temporary,
                    encoder,
                    bytes,
                };
                writing.write()?;
                Ok(writing)
            })
            .await?;
        Ok(Self {
            thread,
            writing: Some(writing),
        })
    }
}

impl SnapshotWriter for Writer {
    /// Writes in many small jobs, so that the files thread can run other jobs in between.
    fn write_all(&mut self, records: SnapshotRecords) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let mut remaining = Some(records);
            while let Some(mut records) = remaining {
                self.thread.check_open()?;
                let mut writing = self.writing.take().ok_or(SnapshotError::Cancelled)?;
                let written = self.thread.run(move |_| {
                    let more = writing.encoder.push_batch(&mut records, &mut writing.bytes)?;
                    writing.write()?;
                    Ok((writing, more.then_some(records)))
                });
                let (writing, rest) = written.await?;
                (self.writing, remaining) = (Some(writing), rest);
            }
            Ok(())
        })
    }

    fn finish(mut self: Box<Self>, digest: Option<u64>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let writing = self.writing.take().ok_or(SnapshotError::Cancelled)?;
            let thread = self.thread.clone();
            let finished = self.thread.run(move |files_state| {
                let WriteState {
                    mut temporary,
                    encoder,
                    mut bytes,
                } = writing;
                let snapshot = encoder.finish(digest, &mut bytes);
                temporary.write(&bytes)?;
                let synced = temporary.file.sync_all();
                synced.map_err(|error| SnapshotError::io(&temporary.path, error))?;
                install(files_state, &thread, &temporary.path, snapshot)
            });
            finished.await
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(writing) = self.writing.take() {
            self.thread.drop_in_background(writing);
        }
    }
}

//! Receives a snapshot: writes its chunks to a partial file, from which a transfer can resume, and verifies
//! the whole file at the end.
//!
//! A disk error here stops the store, as it does for the log. A replica that needs a snapshot is sent nothing
//! else until it has one, so it would otherwise run forever without noticing that it cannot store anything. A full
//! disk is the exception: the file is dropped, and the replica reports the space that it lacks.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;

use super::install::install;
use crate::disk::descriptors::{self, RefillOnDrop};
use crate::disk::files::FilesThread;
use crate::disk::permissions;
use crate::disk::snapshot_dir::{NO_TRANSFER, READ_BUFFER_BYTES, SYNC_EVERY_BYTES};
use crate::disk::space::Space;
use crate::disk::usage::SnapshotUse;
use crate::error::{SnapshotError, StoreError, is_full};
use crate::snapshot::{
    Frame, FrameReader, ReadError, Snapshot, SnapshotId, SnapshotReceiver, check_chunk, check_received,
};

struct PartialFile {
    file: Arc<File>,
    received: u64,
    unflushed: u64,
    _refill: RefillOnDrop,
}

pub(in crate::disk) struct Receiver {
    thread: FilesThread,
    id: SnapshotId,
    path: PathBuf,
    transfer_id: u64, // The transfer is superseded once `snapshots.current_transfer` holds another id.
    received: u64,
    partial: Option<PartialFile>,
}

impl Receiver {
    pub(in crate::disk) async fn open(thread: FilesThread, id: SnapshotId) -> Result<Self, StoreError> {
        let job_thread = thread.clone();
        let (path, transfer_id, partial) = thread
            .run(move |files_state| {
                let directory = files_state.snapshots.directory.clone();
                let path = directory.join(format!("{id}.part"));
                let transfer_id = files_state.snapshots.next_id();
                files_state.snapshots.current_transfer = transfer_id;
                let partial = resume(&directory, &path, id, &job_thread.space);
                let partial = partial.map_err(|error| fault(&job_thread, id, &path, error))?;
                Ok((path, transfer_id, partial))
            })
            .await?;
        Ok(Self {
            thread,
            id,
            path,
            transfer_id,
            received: partial.received,
            partial: Some(partial),
        })
    }
}

/// Removes other partial files, and truncates this one after its last complete frame: a crash may have
/// damaged the rest. Fails if the missing part does not fit.
fn resume(directory: &Path, path: &Path, id: SnapshotId, space: &Space) -> io::Result<PartialFile> {
    for file in descriptors::open(|| fs::read_dir(directory))? {
        let other = file?.path();
        if other != path && other.extension().is_some_and(|extension| extension == "part") {
            fs::remove_file(other)?;
        }
    }
    let file = space.create_file(|| permissions::open_or_create(path))?;
    let mut received = 0;
    if let Ok(mut frames) = FrameReader::new(BufReader::with_capacity(READ_BUFFER_BYTES, &file)) {
        received = frames.offset();
        while let Ok(Frame::Records(_)) = frames.next() {
            received = frames.offset();
        }
    }
    file.set_len(received)?;
    space.check_snapshot_fits(&file, id.bytes)?;
    space.set_rejected_snapshot(None);
    Ok(PartialFile {
        file: space.track_snapshot(SnapshotUse::Unfinished, file),
        received,
        unflushed: 0,
        _refill: RefillOnDrop,
    })
}

fn fault(thread: &FilesThread, id: SnapshotId, path: &Path, error: io::Error) -> StoreError {
    if !is_full(&error) {
        return thread.fail_store("receiving a snapshot", path, error);
    }
    // If this removal fails, the next transfer checks the file.
    let _ = fs::remove_file(path);
    thread.space.set_rejected_snapshot(Some(id.bytes));
    SnapshotError::io(path, error).into()
}

impl PartialFile {
    fn write(&mut self, chunk: &[u8], space: &Space) -> io::Result<()> {
        space.write_snapshot(&self.file, chunk, self.received)?;
        self.received += chunk.len() as u64;
        self.unflushed += chunk.len() as u64;
        if self.unflushed >= SYNC_EVERY_BYTES {
            self.unflushed = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl SnapshotReceiver for Receiver {
    fn offset(&self) -> u64 {
        self.received
    }

    fn write(&mut self, offset: u64, chunk: Bytes) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            check_chunk(self.id, self.received, offset, chunk.len() as u64)?;
            let mut partial = self.partial.take().ok_or(SnapshotError::Cancelled)?;
            let (thread, path) = (self.thread.clone(), self.path.clone());
            let (id, transfer_id) = (self.id, self.transfer_id);
            let job = self.thread.run(move |files_state| {
                if files_state.snapshots.current_transfer != transfer_id {
                    return Err(SnapshotError::Superseded.into());
                }
                let written = partial.write(&chunk, &thread.space);
                written.map_err(|error| fault(&thread, id, &path, error))?;
                Ok(partial)
            });
            let partial = job.await?;
            self.received = partial.received;
            self.partial = Some(partial);
            Ok(self.received)
        })
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let partial = self.partial.take().ok_or(SnapshotError::Cancelled)?;
            let (arrived, announced) = (partial.received, self.id.bytes);
            if arrived < announced {
                return Err(SnapshotError::Incomplete { arrived, announced }.into());
            }
            let (thread, id, path, transfer_id) = (self.thread.clone(), self.id, self.path, self.transfer_id);
            self.thread
                .run(move |files_state| {
                    if files_state.snapshots.current_transfer != transfer_id {
                        return Err(SnapshotError::Superseded.into());
                    }
                    let checked = partial
                        .file
                        .sync_all()
                        .and_then(|()| descriptors::open(|| File::open(&path)));
                    let file = checked.map_err(|error| fault(&thread, id, &path, error))?;
                    match check_received(id, BufReader::with_capacity(READ_BUFFER_BYTES, file)) {
                        Ok(snapshot) => {
                            files_state.snapshots.current_transfer = NO_TRANSFER;
                            let installed = install(files_state, &thread, &path, snapshot);
                            if installed.is_err() {
                                // If this removal fails, the next transfer removes the file.
                                let _ = fs::remove_file(&path);
                            }
                            installed
                        }
                        Err(ReadError::Invalid(error)) => {
                            fs::remove_file(&path).map_err(|error| fault(&thread, id, &path, error))?;
                            Err(error.into())
                        }
                        Err(ReadError::Io(error)) => Err(fault(&thread, id, &path, error)),
                    }
                })
                .await
        })
    }
}

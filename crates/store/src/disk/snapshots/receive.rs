//! Receives a snapshot: writes its chunks to a partial file, from which a transfer can resume, and verifies
//! the whole file at the end.
//!
//! A disk error here stops the store, as it does for the log. A replica that needs a snapshot is sent nothing
//! else until it has one, so it would otherwise run forever without noticing that it cannot store anything.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_host::BoxFuture;

use super::install::install;
use crate::disk::files::Files;
use crate::disk::permissions;
use crate::disk::snapshot_dir::{FLUSH_BYTES, READ_BUFFER_BYTES};
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{
    Frame, FrameReader, ReadError, Snapshot, SnapshotId, SnapshotInbox, check_chunk, check_received,
};

struct Receiving {
    file: File,
    arrived: u64,
    unflushed: u64,
}

/// The handle of a snapshot that is being received.
pub(in crate::disk) struct Inbox {
    files: Files, // Runs jobs on the thread that does the snapshot file I/O.
    id: SnapshotId,
    path: PathBuf,
    handle: u64, // Identifies this transfer. It is superseded once `snapshots.inbox` holds another id.
    arrived: u64,
    receiving: Option<Receiving>,
}

impl Inbox {
    pub(in crate::disk) async fn open(files: Files, id: SnapshotId) -> Result<Self, StoreError> {
        let job_files = files.clone();
        let (path, handle, receiving) = files
            .run(move |files_state| {
                let directory = files_state.snapshots.directory.clone();
                let path = directory.join(format!("{id}.part"));
                let handle = files_state.snapshots.next_handle();
                files_state.snapshots.inbox = handle;
                let receiving = resume(&directory, &path).map_err(|error| fault(&job_files, &path, error))?;
                Ok((path, handle, receiving))
            })
            .await?;
        Ok(Self {
            files,
            id,
            path,
            handle,
            arrived: receiving.arrived,
            receiving: Some(receiving),
        })
    }
}

/// Removes other partial files, and truncates this one after its last complete frame: a crash may have
/// damaged the rest.
fn resume(directory: &Path, path: &Path) -> io::Result<Receiving> {
    for file in fs::read_dir(directory)? {
        let other = file?.path();
        if other != path && other.extension().is_some_and(|extension| extension == "part") {
            fs::remove_file(other)?;
        }
    }
    let file = permissions::open_or_create(path)?;
    let mut arrived = 0;
    if let Ok(mut frames) = FrameReader::new(BufReader::with_capacity(READ_BUFFER_BYTES, &file)) {
        arrived = frames.offset();
        while let Ok(Frame::Records(_)) = frames.next() {
            arrived = frames.offset();
        }
    }
    file.set_len(arrived)?;
    Ok(Receiving {
        file,
        arrived,
        unflushed: 0,
    })
}

fn fault(files: &Files, path: &Path, error: io::Error) -> StoreError {
    files.fail("receiving a snapshot", path, error)
}

impl Receiving {
    fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write_all_at(chunk, self.arrived)?;
        self.arrived += chunk.len() as u64;
        self.unflushed += chunk.len() as u64;
        if self.unflushed >= FLUSH_BYTES {
            self.unflushed = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }
}

impl SnapshotInbox for Inbox {
    fn offset(&self) -> u64 {
        self.arrived
    }

    fn write(&mut self, offset: u64, chunk: Bytes) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            check_chunk(self.id, self.arrived, offset, chunk.len() as u64)?;
            let mut receiving = self.receiving.take().ok_or(SnapshotError::Cancelled)?;
            let (files, path, handle) = (self.files.clone(), self.path.clone(), self.handle);
            let received = self.files.run(move |files_state| {
                if files_state.snapshots.inbox != handle {
                    return Err(SnapshotError::Superseded.into());
                }
                let written = receiving.write(&chunk);
                written.map_err(|error| fault(&files, &path, error))?;
                Ok(receiving)
            });
            let receiving = received.await?;
            self.arrived = receiving.arrived;
            self.receiving = Some(receiving);
            Ok(self.arrived)
        })
    }

    fn finish(mut self: Box<Self>) -> BoxFuture<'static, Result<Snapshot, StoreError>> {
        Box::pin(async move {
            let receiving = self.receiving.take().ok_or(SnapshotError::Cancelled)?;
            let (arrived, announced) = (receiving.arrived, self.id.bytes);
            if arrived < announced {
                return Err(SnapshotError::Incomplete { arrived, announced }.into());
            }
            let (files, id, path, handle) = (self.files.clone(), self.id, self.path, self.handle);
            self.files
                .run(move |files_state| {
                    if files_state.snapshots.inbox != handle {
                        return Err(SnapshotError::Superseded.into());
                    }
                    let checked = receiving.file.sync_all().and_then(|()| File::open(&path));
                    let file = checked.map_err(|error| fault(&files, &path, error))?;
                    match check_received(id, BufReader::with_capacity(READ_BUFFER_BYTES, file)) {
                        Ok(snapshot) => {
                            files_state.snapshots.inbox = 0;
                            let installed = install(files_state, &files, &path, snapshot);
                            if installed.is_err() {
                                // If this removal fails, the next transfer removes the file.
                                let _ = fs::remove_file(&path);
                            }
                            installed
                        }
                        Err(ReadError::Bad(error)) => {
                            fs::remove_file(&path).map_err(|error| fault(&files, &path, error))?;
                            Err(error.into())
                        }
                        Err(ReadError::Io(error)) => Err(fault(&files, &path, error)),
                    }
                })
                .await
        })
    }
}

//! Reads a snapshot: as checked records, or as raw bytes for another replica.

use std::fs::File;
use std::io::BufReader;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_host::BoxFuture;

use crate::disk::descriptors::{self, RefillOnDrop};
use crate::disk::files::FilesThread;
use crate::disk::snapshot_dir::READ_BUFFER_BYTES;
use crate::disk::usage::SnapshotUse;
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{Frame, FrameReader, ReadError, Snapshot, SnapshotReader, damaged};

const READ_RANGE_BYTES_MAX: usize = 16 * 1024 * 1024;

pub(in crate::disk) struct Reader {
    thread: FilesThread,
    snapshot: Snapshot,
    path: PathBuf,
    /// An error is reported on the first read, because a failure to open would stop Raft.
    file: Result<Arc<File>, SnapshotError>,
    cursor: Cursor,
    _refill: RefillOnDrop,
}

enum Cursor {
    Start,
    Frames(FrameReader<BufReader<Arc<File>>>),
    End,
    /// A call failed or was cancelled. Later calls fail too, so this is never mistaken for the end.
    Failed,
}

impl Reader {
    /// Opens the newest snapshot. Returns `None` if there is none.
    pub(in crate::disk) async fn open(thread: FilesThread) -> Result<Option<Self>, StoreError> {
        let space = thread.space.clone();
        let opened = thread
            .run(move |files_state| {
                let (Some(snapshot), Some(path)) = (
                    files_state.shared.newest_snapshot(),
                    files_state.snapshots.newest.clone(),
                ) else {
                    return Ok(None);
                };
                let file =
                    descriptors::open(|| File::open(&path)).map_err(|error| SnapshotError::io(&path, error));
                let file = file.map(|file| space.track_snapshot(SnapshotUse::Read, file));
                Ok(Some((snapshot, path, file)))
            })
            .await?;
        Ok(opened.map(|(snapshot, path, file)| Self {
            thread,
            snapshot,
            path,
            file,
            cursor: Cursor::Start,
            _refill: RefillOnDrop,
        }))
    }

    fn damaged(thread: &FilesThread, path: &Path, error: &SnapshotError) -> StoreError {
        let message = format!("{}: {error}", path.display());
        thread.fail_store_on_damage(message, None)
    }
}

impl SnapshotReader for Reader {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Bytes>>, StoreError>> {
        Box::pin(async move {
            let frames = match std::mem::replace(&mut self.cursor, Cursor::Failed) {
                Cursor::Start => None,
                Cursor::Frames(frames) => Some(frames),
                Cursor::End => {
                    self.cursor = Cursor::End;
                    return Ok(None);
                }
                Cursor::Failed => return Err(SnapshotError::Cancelled.into()),
            };
            let (file, path, thread) = (self.file.clone()?, self.path.clone(), self.thread.clone());
            let (frames, frame) = self
                .thread
                .run(move |_| {
                    let read = match frames {
                        Some(frames) => Ok(frames),
                        None => FrameReader::new(BufReader::with_capacity(READ_BUFFER_BYTES, file)),
                    };
                    let read = read.and_then(|mut frames| {
                        let frame = frames.next()?;
                        Ok((frames, frame))
                    });
                    read.map_err(|error| match error {
                        ReadError::Invalid(error) => Self::damaged(&thread, &path, &error),
                        ReadError::Io(error) => thread.fail_store("reading a snapshot", &path, error),
                    })
                })
                .await?;
            match frame {
                Frame::Records(records) => {
                    self.cursor = Cursor::Frames(frames);
                    Ok(Some(records))
                }
                Frame::End(end) if end == self.snapshot => {
                    self.cursor = Cursor::End;
                    Ok(None)
                }
                Frame::End(_) => {
                    let error = damaged(0, "it is not the one that was opened");
                    Err(Self::damaged(&self.thread, &self.path, &error))
                }
            }
        })
    }

    fn read_range(&mut self, offset: u64, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let (file, path) = (self.file.clone()?, self.path.clone());
            let left = self.snapshot.id.bytes.saturating_sub(offset);
            let bytes_max = bytes_max
                .min(READ_RANGE_BYTES_MAX)
                .min(usize::try_from(left).unwrap_or(usize::MAX));
            self.thread
                .run(move |_| {
                    let mut bytes = vec![0; bytes_max];
                    file.read_exact_at(&mut bytes, offset)
                        .map_err(|error| SnapshotError::io(&path, error))?;
                    Ok(bytes.into())
                })
                .await
        })
    }
}

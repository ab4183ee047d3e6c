//! Finds snapshot files on opening, and installs new ones by renaming. The submodules write, read and receive
//! them.
//!
//! A file gets its final name only when it is complete and durable. A reader keeps its file open, so it is
//! unaffected when a newer snapshot is installed and the old file removed. Files are flushed every few
//! megabytes while they are written, so that a log flush never waits behind many dirty pages.

mod read;
mod receive;
mod write;

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_types::{Index, NodeId, Position, Term};

use super::directory::sync_directory;
use super::facts::encode_snapshot;
use super::files::{Files, FilesState};
use crate::error::{SnapshotError, StoreError};
use crate::snapshot::{ReadError, Snapshot, verify};

pub(super) use read::Reader;
pub(super) use receive::Inbox;
pub(super) use write::Writer;

/// A file is flushed after this many written bytes.
const FLUSH_BYTES: u64 = 4 * 1024 * 1024;
/// For sequential reads of whole files.
const READ_BUFFER_BYTES: usize = 256 * 1024;

/// The snapshot directory, owned by the files thread.
pub(super) struct SnapshotFiles {
    directory: PathBuf,
    newest: Option<PathBuf>,
    /// The last handle number issued. It identifies temporary files and inboxes.
    handles: u64,
    /// The handle of the active inbox.
    inbox: u64,
}

/// The snapshot files found on opening.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) newest: Option<(Snapshot, PathBuf)>,
    pub(super) damaged: Vec<(PathBuf, SnapshotError)>,
    /// Temporary files and older snapshots that a crash left behind.
    stale: Vec<PathBuf>,
}

/// Reads and verifies every snapshot in the directory.
pub(super) fn survey(directory: &Path) -> io::Result<Survey> {
    let mut survey = Survey::default();
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("tmp") => survey.stale.push(path),
            Some("snap") => match verify(BufReader::with_capacity(READ_BUFFER_BYTES, File::open(&path)?)) {
                Ok(snapshot) => survey.found(snapshot, path),
                Err(ReadError::Bad(error)) => survey.damaged.push((path, error)),
                Err(ReadError::Io(error)) => return Err(error),
            },
            // A partial transfer is checked when it resumes.
            _ => {}
        }
    }
    Ok(survey)
}

impl Survey {
    /// Whether there was no snapshot at all, not even a damaged one.
    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_none() && self.damaged.is_empty()
    }

    fn found(&mut self, snapshot: Snapshot, path: PathBuf) {
        match &self.newest {
            Some((newest, _)) if newest.id.last > snapshot.id.last => self.stale.push(path),
            _ => {
                let older = self.newest.replace((snapshot, path));
                self.stale.extend(older.map(|(_, path)| path));
            }
        }
    }
}

impl SnapshotFiles {
    /// Removes the stale files that the survey found, and renames the damaged ones.
    pub(super) fn from_survey(directory: PathBuf, survey: &Survey) -> io::Result<Self> {
        for path in &survey.stale {
            fs::remove_file(path)?;
        }
        for (path, _) in &survey.damaged {
            fs::rename(path, path.with_extension("damaged"))?;
        }
        if !survey.stale.is_empty() || !survey.damaged.is_empty() {
            sync_directory(&directory)?;
        }
        Ok(Self {
            directory,
            newest: survey.newest.as_ref().map(|(_, path)| path.clone()),
            handles: 0,
            inbox: 0,
        })
    }

    fn next_handle(&mut self) -> u64 {
        self.handles += 1;
        self.handles
    }
}

/// Makes a complete and durable file the newest snapshot.
fn install(
    files_state: &mut FilesState,
    files: &Files,
    from: &Path,
    snapshot: Snapshot,
) -> Result<Snapshot, StoreError> {
    let newest = files_state.shared.newest().map(|newest| newest.id.last);
    if newest.is_some_and(|newest| newest > snapshot.id.last) {
        return Err(SnapshotError::Superseded.into());
    }
    let directory = files_state.snapshots.directory.clone();
    let to = directory.join(file_name(snapshot.id.last));
    // After a failure from here on, it is unknown which snapshot would survive a crash, so it is a fault.
    let installed = fs::rename(from, &to)
        .and_then(|()| sync_directory(&directory))
        .and_then(|()| files_state.sled.write(encode_snapshot(snapshot.id)));
    installed.map_err(|error| files.fail("installing a snapshot", &directory, error))?;
    let older = files_state.snapshots.newest.replace(to.clone());
    files_state.shared.set_newest(Some(snapshot.clone()));
    if let Some(older) = older.filter(|older| *older != to)
        && let Err(error) = fs::remove_file(&older)
    {
        // The file only wastes space until the next opening.
        tracing::warn!(path = %older.display(), %error, "could not remove an old snapshot");
    }
    Ok(snapshot)
}

fn file_name(last: Option<Position>) -> String {
    last.map_or_else(|| "empty.snap".to_owned(), |last| format!("{last}.snap"))
}

/// Parses the position from a snapshot's file name.
pub(super) fn position_of(path: &Path) -> Option<Position> {
    let mut numbers = path.file_stem()?.to_str()?.split('-').map(str::parse);
    let mut number = || numbers.next()?.ok();
    let position = Position {
        term: Term(number()?),
        leader: NodeId(number()?),
        index: Index(number()?),
    };
    (file_name(Some(position)) == path.file_name()?.to_str()?).then_some(position)
}

fn failed(path: &Path, error: io::Error) -> SnapshotError {
    SnapshotError::Io {
        path: path.to_owned(),
        cause: Arc::new(error),
    }
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

//! The `snapshots/` directory: the names of its files, and their verification and cleanup on opening.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use quorate_types::{Index, NodeId, Position, Term};

use super::directory::sync_directory;
use crate::error::SnapshotError;
use crate::snapshot::{ReadError, Snapshot, verify};

pub(super) const SYNC_EVERY_BYTES: u64 = 4 * 1024 * 1024;
pub(super) const READ_BUFFER_BYTES: usize = 256 * 1024;
pub(super) const NO_TRANSFER: u64 = 0;

/// The snapshot directory, owned by the thread that reads and writes snapshot files.
pub(super) struct SnapshotFiles {
    pub(super) directory: PathBuf,
    pub(super) newest: Option<PathBuf>,
    /// The last id that was issued to a temporary file or an incoming transfer. Ids start at 1.
    last_id: u64,
    /// The id of the snapshot transfer that is being received, or [`NO_TRANSFER`].
    pub(super) current_transfer: u64,
}

#[derive(Default)]
pub(super) struct SnapshotScan {
    pub(super) newest: Option<(Snapshot, PathBuf)>,
    pub(super) damaged: Vec<(PathBuf, SnapshotError)>,
    /// Temporary files and older snapshots that a crash left behind.
    stale: Vec<PathBuf>,
}

/// Reads and verifies every snapshot in the directory.
pub(super) fn scan(directory: &Path) -> io::Result<SnapshotScan> {
    scan_with(directory, |path| File::open(path))
}

pub(super) fn scan_with<R: Read>(
    directory: &Path,
    open: impl Fn(&Path) -> io::Result<R>,
) -> io::Result<SnapshotScan> {
    let mut scan = SnapshotScan::default();
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("tmp") => scan.stale.push(path),
            Some("snap") => match verify(BufReader::with_capacity(READ_BUFFER_BYTES, open(&path)?)) {
                Ok(snapshot) => scan.add(snapshot, path),
                Err(ReadError::Invalid(error)) => scan.damaged.push((path, error)),
                Err(ReadError::Io(error)) => return Err(error),
            },
            // A partial transfer is checked when it resumes.
            _ => {}
        }
    }
    Ok(scan)
}

impl SnapshotScan {
    /// Whether there was no snapshot at all, not even a damaged one.
    pub(super) fn is_empty(&self) -> bool {
        self.newest.is_none() && self.damaged.is_empty()
    }

    fn add(&mut self, snapshot: Snapshot, path: PathBuf) {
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
    /// Removes the stale files that the scan found, and renames the damaged ones.
    pub(super) fn from_scan(directory: PathBuf, scan: &SnapshotScan) -> io::Result<Self> {
        // A killed process may have renamed the newest snapshot without a sync. The name must be durable before the
        // older snapshot or the log is removed.
        sync_directory(&directory)?;
        for path in &scan.stale {
            fs::remove_file(path)?;
        }
        for (path, _) in &scan.damaged {
            fs::rename(path, path.with_extension("damaged"))?;
        }
        if !scan.stale.is_empty() || !scan.damaged.is_empty() {
            sync_directory(&directory)?;
        }
        Ok(Self {
            directory,
            newest: scan.newest.as_ref().map(|(_, path)| path.clone()),
            last_id: 0,
            current_transfer: NO_TRANSFER,
        })
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

pub(super) fn file_name(last: Option<Position>) -> String {
    last.map_or_else(|| "empty.snap".to_owned(), |last| format!("{last}.snap"))
}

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

//! The store's errors: faults that stop the replica, errors that do not, and errors from opening a directory.
//!
//! The messages are for operators: they name the path and the remedy. A cause is attached as the error's
//! source, not repeated in its message.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_types::{Incarnation, Position};
use rustix::fs::{StatVfs, statvfs};

use crate::identity::Identity;

/// A failure that stops the replica: a disk error, damaged data or a broken invariant.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct StoreFault {
    message: String,
    #[source]
    cause: Option<io::Error>,
}

impl StoreFault {
    /// A disk operation on `path` failed. `doing` names the operation, phrased to follow "while".
    pub(crate) fn disk(doing: &str, path: &Path, cause: io::Error) -> Self {
        let message = if is_full(&cause) {
            format!(
                "the disk is full while {doing}: {} has {} bytes free; free space there and start the replica again",
                path.display(),
                free_bytes(path)
            )
        } else {
            format!(
                "the disk failed while {doing} in {}: its contents can no longer be trusted, so the replica \
                 stops; check the disk and start the replica again",
                path.display()
            )
        };
        Self {
            message,
            cause: Some(name_missing_inodes(path, cause)),
        }
    }

    /// Data that was written earlier reads back damaged.
    pub(crate) fn damage(message: String, cause: Option<io::Error>) -> Self {
        Self { message, cause }
    }

    /// The replica must not write, because etcd could still start in its directory.
    pub(crate) fn unfenced(message: String, cause: io::Error) -> Self {
        let cause = Some(cause);
        Self { message, cause }
    }

    /// A caller, or this crate, broke an invariant that safety depends on.
    pub(crate) fn invariant(what: &str) -> Self {
        Self {
            message: format!("a broken invariant stops the replica (a bug, please report it): {what}"),
            cause: None,
        }
    }
}

/// Why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The store has stopped; this is the first fault.
    #[error(transparent)]
    Fault(Arc<StoreFault>),
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
    /// A snapshot could not be written, received or read. The store keeps running.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The directory belongs to another replica.
    #[error("the data directory belongs to {existing} and cannot be reassigned to {wanted}")]
    IdentityTaken {
        /// The current owner.
        existing: Box<Identity>,
        /// The requested owner.
        wanted: Box<Identity>,
    },
    /// The identity is for a different directory.
    #[error("the identity is for data directory {named}, but this directory is {is}")]
    OtherDirectory {
        /// The incarnation (unique directory id) that the identity names.
        named: Incarnation,
        /// This directory's incarnation.
        is: Incarnation,
    },
    /// A membership is larger than [`MEMBERSHIP_BYTES_MAX`](crate::limits::MEMBERSHIP_BYTES_MAX).
    #[error("a membership of {bytes} bytes is too large; the limit is {max}", max = crate::limits::MEMBERSHIP_BYTES_MAX)]
    MembershipTooLarge {
        /// Its size.
        bytes: usize,
    },
}

impl StoreError {
    /// Whether a snapshot was dropped because the disk has no room for it.
    #[must_use]
    pub fn is_snapshot_without_room(&self) -> bool {
        match self {
            Self::Snapshot(SnapshotError::Io { cause, .. }) => is_full(cause),
            other => matches!(other, Self::Snapshot(SnapshotError::NoRoom { .. })),
        }
    }
}

/// Why a snapshot was not written, received or read. The store keeps running.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot was not begun, because it would not fit.
    #[error("the disk has no room for a snapshot of about {bytes} bytes")]
    NoRoom {
        /// Its estimated size.
        bytes: u64,
    },
    /// A chunk does not start where the previous one ended.
    #[error("a snapshot chunk starts at byte {got}, but byte {expected} comes next")]
    WrongOffset {
        /// Where the transfer continues.
        expected: u64,
        /// Where the chunk starts.
        got: u64,
    },
    /// A chunk goes beyond the announced end.
    #[error("a snapshot chunk ends at byte {end}, beyond the announced {announced}")]
    TooLong {
        /// Where the chunk ends.
        end: u64,
        /// The announced size.
        announced: u64,
    },
    /// The transfer was finished before all bytes had arrived.
    #[error("a snapshot of {announced} bytes ended after {arrived} bytes")]
    Incomplete {
        /// The number of bytes received.
        arrived: u64,
        /// The announced size.
        announced: u64,
    },
    /// The bytes are not a valid snapshot, or not the announced one. Received data is discarded.
    #[error("the snapshot is damaged at byte {offset}: {what}")]
    Damaged {
        /// The offset of the damage.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A newer version wrote the snapshot.
    #[error(
        "the snapshot has format {found}, but this version reads up to {supported}; upgrade this replica \
         first"
    )]
    NewerFormat {
        /// Its format.
        found: u16,
        /// The newest format known here.
        supported: u16,
    },
    /// A newer snapshot or transfer replaced this one.
    #[error("the snapshot was superseded by a newer one")]
    Superseded,
    /// A record is larger than [`RECORD_BYTES_MAX`](crate::limits::RECORD_BYTES_MAX).
    #[error("a snapshot record of {bytes} bytes is too large, at most {max} are allowed", max = crate::limits::RECORD_BYTES_MAX)]
    RecordTooLarge {
        /// Its size.
        bytes: usize,
    },
    /// An earlier call on this handle failed or was cancelled, so its state is unknown.
    #[error("an earlier call on this snapshot handle failed or was cancelled; open a new one")]
    Cancelled,
    /// An I/O error on the snapshot's file.
    #[error("writing or reading the snapshot file {path} failed", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        cause: Arc<io::Error>,
    },
}

impl SnapshotError {
    pub(crate) fn io(path: &Path, cause: io::Error) -> Self {
        let (path, cause) = (path.to_owned(), Arc::new(cause));
        Self::Io { path, cause }
    }
}

/// Why a data directory cannot be opened. Its contents were not changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The path, or one inside it, is not a directory.
    #[error("{path} is not a directory; give the replica a directory of its own", path = path.display())]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// The directory cannot be written.
    #[error("{path} cannot be written; give the replica's user write access to it, on a disk that is mounted read-write", path = path.display())]
    NotWritable {
        /// The path.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        cause: io::Error,
    },
    /// The disk is full.
    #[error("no space is left at {path} ({free_bytes} bytes free); free some and start again", path = path.display())]
    NoSpace {
        /// The path.
        path: PathBuf,
        /// The free space, in bytes.
        free_bytes: u64,
        /// The operating system's error.
        #[source]
        cause: io::Error,
    },
    /// Another process has it open.
    #[error("{path} is in use by {}; stop it first, or give this replica a directory of its own", holder(*pid), path = path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The id of that process, if it is known.
        pid: Option<u32>,
    },
    /// It was written by a newer version.
    #[error("{path} has format {found}, but this version reads up to {supported}; start the newer version again", path = path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest format known here.
        supported: u64,
    },
    /// The `IDENTITY` file is damaged.
    #[error("{path} is damaged ({what})", path = path.display())]
    IdentityDamaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// Two copies of the identity differ.
    #[error("{path} mixes two data directories: IDENTITY has {file}, facts.sled has {facts}; put the right files back, or start the replica on another, empty directory if the other replicas are a majority", path = path.display())]
    IdentitiesDisagree {
        /// The directory.
        path: PathBuf,
        /// The identity in the `IDENTITY` file.
        file: Box<Identity>,
        /// The identity in `facts.sled`.
        facts: Box<Identity>,
    },
    /// The directory has a log but no identity.
    #[error("{path} holds a log, but neither IDENTITY nor facts.sled identifies its replica; put them back, or start the replica on another, empty directory if the other replicas are a majority", path = path.display())]
    IdentityMissing {
        /// The directory.
        path: PathBuf,
    },
    /// The log is damaged, or a part of it is missing.
    #[error("the log is damaged in {path} at byte {offset}: {what}", path = path.display())]
    LogDamaged {
        /// The file.
        path: PathBuf,
        /// The first byte that is wrong.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// A snapshot is damaged or missing, and the log no longer has the entries that it covered.
    #[error("{path}: {what}, and the log does not hold all entries up to {needs}, which it covered", path = path.display())]
    SnapshotLost {
        /// The snapshot's file, or the directory when none is known.
        path: PathBuf,
        /// What is wrong.
        what: String,
        /// The position up to which entries are needed.
        needs: Position,
    },
    /// A directory that has to be empty is not.
    #[error("{path} is not empty: it holds {found}; give an empty directory, or one that does not exist yet", path = path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of the first entry found in it.
        found: String,
    },
    /// The directory holds no replica data.
    #[error("{path} holds no replica data; give the data directory of a replica", path = path.display())]
    NoData {
        /// The directory.
        path: PathBuf,
    },
    /// A restore into the directory has failed or was interrupted.
    #[error("a restore into {path} has failed or was interrupted; run `quorate snapshot restore` again. To start empty instead, delete UNFINISHED_RESTORE and any next.tmp in that directory", path = path.display())]
    HalfRestored {
        /// The directory.
        path: PathBuf,
    },
    /// The replacement for a directory is complete, but was only partly moved into place.
    #[error("the replacement for {path} is complete but could not be moved into place; fix the cause and start the replica, which finishes the move", path = path.display())]
    HalfReplaced {
        /// The directory.
        path: PathBuf,
        /// Why the move failed.
        #[source]
        cause: Box<OpenError>,
    },
    /// Any other I/O error.
    #[error("{doing} {path} failed", path = path.display())]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The path that it failed on.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        cause: io::Error,
    },
}

impl OpenError {
    /// Whether the directory's files are damaged or unreadable, rather than misconfigured or in use.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::IdentityDamaged { .. }
            | Self::IdentityMissing { .. }
            | Self::LogDamaged { .. }
            | Self::SnapshotLost { .. } => true,
            Self::Io { cause, .. } => is_device_error(cause),
            _ => false,
        }
    }

    /// What the operator of a replica without peers can do about damage.
    #[doc(hidden)]
    #[must_use]
    pub fn damage_advice(&self) -> &'static str {
        let may_salvage = match self {
            Self::LogDamaged { .. } | Self::SnapshotLost { .. } => true,
            Self::Io { path, .. } => {
                path.ends_with("snapshots") || path.extension().is_some_and(|extension| extension == "wal")
            }
            _ => false,
        };
        match may_salvage {
            true => {
                "nothing was changed. To see what can be kept, run `quorate recover --force-new-cluster --salvage` \
                 with this replica's --name and --data-dir"
            }
            false => {
                "nothing was changed. If no other replica has the data, restore a backup into another directory"
            }
        }
    }

    /// Classifies an I/O error by what the operator can do about it.
    pub(crate) fn io(doing: &'static str, path: &Path, cause: io::Error) -> Self {
        let path = path.to_owned();
        if is_full(&cause) {
            let (free_bytes, cause) = (free_bytes(&path), name_missing_inodes(&path, cause));
            return Self::NoSpace {
                path,
                free_bytes,
                cause,
            };
        }
        match cause.kind() {
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => Self::NotADirectory { path },
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                Self::NotWritable { path, cause }
            }
            _ => Self::Io { doing, path, cause },
        }
    }
}

fn holder(pid: Option<u32>) -> String {
    pid.map_or_else(|| "another process".to_owned(), |pid| format!("process {pid}"))
}

pub(crate) fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// The operating system reports a lack of inodes as a lack of space, which misleads on a volume with free bytes.
fn name_missing_inodes(path: &Path, cause: io::Error) -> io::Error {
    match is_full(&cause) && file_system_of(path).is_some_and(|fs| fs.f_files > 0 && fs.f_favail == 0) {
        true => io::Error::new(
            cause.kind(),
            "the volume has no free inodes; remove other files there",
        ),
        false => cause,
    }
}

/// Free bytes on the file system of `path`. Returns 0 if unknown.
pub(crate) fn free_bytes(path: &Path) -> u64 {
    file_system_of(path).map_or(0, |fs| fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// The file system of `path`, or of its nearest existing ancestor.
fn file_system_of(path: &Path) -> Option<StatVfs> {
    path.ancestors().find_map(|path| statvfs(path).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_error_names_the_path_and_the_free_space() {
        let full = io::Error::from(io::ErrorKind::StorageFull);
        let fault = StoreFault::disk("writing the log", Path::new("/tmp"), full);
        let message = fault.to_string();
        assert!(
            message.starts_with("the disk is full while writing the log: /tmp has "),
            "{message}"
        );
        assert!(std::error::Error::source(&fault).is_some());
    }

    #[test]
    fn open_errors_are_one_line_that_says_what_to_do() {
        let cases = [
            (io::ErrorKind::NotADirectory, "is not a directory; give"),
            (
                io::ErrorKind::PermissionDenied,
                "cannot be written; give the replica's user",
            ),
            (io::ErrorKind::ReadOnlyFilesystem, "cannot be written"),
            (io::ErrorKind::StorageFull, "no space is left at /tmp/x"),
            (io::ErrorKind::Other, "creating /tmp/x failed"),
        ];
        for (kind, want) in cases {
            let line = OpenError::io("creating", Path::new("/tmp/x"), kind.into()).to_string();
            assert!(line.contains(want), "{kind:?}: {line}");
            assert!(!line.contains('\n'), "{line}");
        }
    }
}

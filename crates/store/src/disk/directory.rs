//! The data directory: its layout, and durable file operations.
//!
//! ```text
//! LOCK         held while a process uses the directory; holds its pid, for error messages
//! IDENTITY     the owning replica, the directory format, the boot count
//! RESERVE      disk space for the time when the volume is full; more of it is in RESERVE.d/
//! log/         the log's chunks
//! snapshots/   <term>-<leader>-<index>.snap, *.tmp while being written, *.part while being received
//! facts.sled/  the metadata database: a copy of the identity, the snapshot manifest, memberships
//! next/        a complete replacement for all of the above; next.tmp/ while it is being built
//! UNFINISHED_RESTORE  an empty file, from the start of a restore until its success
//! before-*/    the contents that a replacement displaced
//! member       etcd's files until the first write, and then a file that keeps etcd out
//! ```

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{descriptors, permissions};
use crate::error::OpenError;
use crate::identity::{DIRECTORY_FORMAT, IdentityFile, IdentityFileError};

#[derive(Debug, Clone)]
pub(super) struct DirectoryPaths {
    pub(super) root: PathBuf,
    pub(super) log: PathBuf,
    pub(super) snapshots: PathBuf,
    pub(super) metadata: PathBuf,
    pub(super) identity: PathBuf,
}

/// The device and inode of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileId(u64, u64);

impl DirectoryPaths {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            log: root.join("log"),
            snapshots: root.join("snapshots"),
            metadata: root.join("facts.sled"),
            identity: root.join("IDENTITY"),
        }
    }

    /// Reads `IDENTITY`. Returns `None` if the file does not exist.
    pub(super) fn read_identity(&self) -> Result<Option<IdentityFile>, OpenError> {
        let path = &self.identity;
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(OpenError::io("reading", path, error)),
        };
        let path = path.clone();
        match IdentityFile::decode(&bytes) {
            Ok(file) => Ok(Some(file)),
            Err(IdentityFileError::Newer { found }) => Err(OpenError::NewerFormat {
                path,
                found,
                supported: DIRECTORY_FORMAT,
            }),
            Err(IdentityFileError::Damaged(what)) => {
                let what = what.to_owned();
                Err(OpenError::IdentityDamaged { path, what })
            }
        }
    }
}

impl FileId {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        file.metadata().map(|found| Self(found.dev(), found.ino()))
    }

    /// `None` if `path` leads to no file.
    pub(super) fn at(path: &Path) -> io::Result<Option<Self>> {
        use io::ErrorKind::{NotADirectory, NotFound};
        match fs::metadata(path) {
            Ok(found) => Ok(Some(Self(found.dev(), found.ino()))),
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn make_directory(path: &Path) -> Result<(), OpenError> {
    let made = permissions::create_directory(path);
    made.map_err(|error| OpenError::io("creating", path, error))?;
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    let parent = if parent.as_os_str().is_empty() {
        Path::new(".")
    } else {
        parent
    };
    match sync_directory(parent) {
        // An unreadable parent cannot be synced. It was not created here, so ignore the error.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced.map_err(|error| OpenError::io("flushing", parent, error)),
    }
}

/// Makes the creation, renaming and removal of files in a directory durable.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    descriptors::open(|| File::open(path))?.sync_all()?;
    descriptors::refill();
    Ok(())
}

/// Replaces a small file atomically. The new content is durable on return.
pub(super) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = permissions::create_file(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(path.parent().unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_replaced_file_has_the_new_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("IDENTITY");
        for content in ["one", "three"] {
            replace_file(&path, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}

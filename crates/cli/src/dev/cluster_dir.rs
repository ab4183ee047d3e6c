//! The data directory of a `quorate dev` cluster: a temporary one, or one that the user named.
//!
//! A temporary directory is removed on drop, even after a panic. A user's directory must be empty or hold a
//! cluster of the same size, and only one process can use it at a time.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// Locked while the directory is in use. It also marks the directory as one that `quorate dev` created.
const LOCK: &str = "quorate-dev.lock";
const REPLICA_DIRS: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterDirError {
    #[error("{} is not empty and was not created by quorate dev; choose an empty or new directory", .0.display())]
    HasOtherFiles(PathBuf),
    #[error("{} holds a cluster of {existing} replicas; use --replicas {existing}, or another directory", .path.display())]
    ReplicaCountMismatch { path: PathBuf, existing: usize },
    #[error("{} is in use by another quorate dev; stop that one or choose another directory", .0.display())]
    InUse(PathBuf),
    #[error("the directory {} cannot be used: {cause}", .path.display())]
    Io { path: PathBuf, cause: io::Error },
}

#[derive(Debug)]
pub(super) struct ClusterDir {
    path: PathBuf,
    temporary: Option<TempDir>,
    _lock: Option<File>,
}

impl ClusterDir {
    pub(super) fn temporary() -> Result<Self, ClusterDirError> {
        let created = tempfile::Builder::new().prefix("quorate-dev-").tempdir();
        let io_error = |cause| ClusterDirError::Io {
            path: std::env::temp_dir(),
            cause,
        };
        let temporary = created.map_err(io_error)?;
        Ok(Self {
            path: temporary.path().to_owned(),
            temporary: Some(temporary),
            _lock: None,
        })
    }

    /// Opens or creates `path` for a cluster of `replicas` replicas, and locks it.
    pub(super) fn open(path: &Path, replicas: usize) -> Result<Self, ClusterDirError> {
        let io_error = |cause| ClusterDirError::Io {
            path: path.to_owned(),
            cause,
        };
        std::fs::create_dir_all(path).map_err(io_error)?;
        let path = path.canonicalize().map_err(io_error)?;
        let empty = std::fs::read_dir(&path).map_err(io_error)?.next().is_none();
        let lock = path.join(LOCK);
        if !empty && !lock.exists() {
            return Err(ClusterDirError::HasOtherFiles(path));
        }
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(lock)
            .map_err(io_error)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(ClusterDirError::InUse(path)),
            Err(TryLockError::Error(cause)) => return Err(io_error(cause)),
        }
        let existing = REPLICA_DIRS
            .iter()
            .filter(|name| path.join(name).is_dir())
            .count();
        if existing != 0 && existing != replicas {
            return Err(ClusterDirError::ReplicaCountMismatch { path, existing });
        }
        Ok(Self {
            path,
            temporary: None,
            _lock: Some(lock),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Keeps a temporary directory after exit.
    pub(super) fn keep(&mut self) {
        if let Some(temporary) = self.temporary.take() {
            self.path = temporary.keep();
        }
    }

    /// Removes the directory if it is temporary.
    pub(super) fn close(self) -> Result<(), ClusterDirError> {
        let Some(temporary) = self.temporary else {
            return Ok(());
        };
        temporary.close().map_err(|cause| ClusterDirError::Io {
            path: self.path,
            cause,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_is_removed_unless_kept() {
        let dir = ClusterDir::temporary().expect("the directory is created");
        let path = dir.path().to_owned();
        std::fs::write(path.join("file"), "x").expect("the file is written");
        drop(dir);
        assert!(!path.exists());

        let mut kept = ClusterDir::temporary().expect("the directory is created");
        kept.keep();
        let path = kept.path().to_owned();
        assert!(!kept.is_temporary());
        kept.close().expect("a kept directory is closed");
        assert!(path.exists());
        std::fs::remove_dir_all(path).expect("the directory is removed");
    }

    #[test]
    fn named_directory_is_locked_and_checked() {
        let root = tempfile::tempdir().expect("a directory");
        let path = root.path().join("new/cluster");
        let dir = ClusterDir::open(&path, 3).expect("the directory is created");
        assert!(matches!(
            ClusterDir::open(&path, 3),
            Err(ClusterDirError::InUse(_))
        ));
        for name in ["a", "b", "c"] {
            std::fs::create_dir(dir.path().join(name)).expect("the directory is created");
        }
        drop(dir);
        assert!(matches!(
            ClusterDir::open(&path, 5),
            Err(ClusterDirError::ReplicaCountMismatch { existing: 3, .. })
        ));
        ClusterDir::open(&path, 3)
            .expect("the directory can be reopened")
            .close()
            .expect("the directory is closed");
        assert!(path.exists());

        let foreign = root.path().join("foreign");
        std::fs::create_dir(&foreign).expect("the directory is created");
        std::fs::write(foreign.join("thesis.tex"), "").expect("the file is written");
        let error = ClusterDir::open(&foreign, 3).expect_err("it holds other files");
        assert!(error.to_string().contains("is not empty"), "{error}");

        let file = root.path().join("file");
        std::fs::write(&file, "").expect("the file is written");
        let error = ClusterDir::open(&file, 3).expect_err("it is a file");
        assert!(matches!(error, ClusterDirError::Io { .. }), "{error}");
    }
}

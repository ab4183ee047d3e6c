//! The errors of reading and restoring a backup.

use std::path::PathBuf;

use quorate_machine::RestoreError;
use quorate_store::{OpenError, SnapshotError, StoreError};

use crate::base::config::ConfigError;

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is unreadable, truncated or damaged, or was written by a newer version.
    #[error("{path} cannot be used as a backup", path = path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        cause: SnapshotError,
    },
    /// The file's records do not form a valid state.
    #[error("{path} cannot be used as a backup", path = path.display())]
    Records {
        /// The file.
        path: PathBuf,
        /// What is wrong with them.
        #[source]
        cause: RestoreError<SnapshotError>,
    },
    /// The file is not a backup.
    #[error("{path} is not a backup: {what}", path = path.display())]
    NoBackup {
        /// The file.
        path: PathBuf,
        /// Why it is not a backup.
        what: &'static str,
    },
    /// The file changed during the restore. No longer returned, because a restore reads the file only once.
    #[error("{path} changed during the restore; nothing was restored", path = path.display())]
    Changed {
        /// The file.
        path: PathBuf,
    },
    /// The list of replicas is invalid.
    #[error(transparent)]
    List(#[from] ConfigError),
    /// The data directory cannot be created.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// The restored data could not be written.
    #[error("the restored data cannot be written")]
    Store(#[from] StoreError),
}

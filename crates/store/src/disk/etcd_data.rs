//! Remembers which etcd database lay in a data directory when a restore filled that directory.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, Read};
use std::path::Path;

use super::directory::replace_file;
use crate::error::OpenError;

pub(super) const DATABASE: &str = "member/snap/db";
const MARKER: &str = "member/SUPERSEDED";
/// Every commit by etcd changes one of the first two pages, so a start need not read the whole database.
const COMPARED_BYTES: u64 = 1 << 20;

/// How etcd's files in a data directory relate to the replica's own.
#[derive(Debug, PartialEq, Eq)]
pub enum EtcdData {
    /// No restore has seen a database here, or there is none that can be read.
    Unknown,
    /// The database is as the restore found it.
    Superseded,
    /// etcd has run since the restore, or another database was copied in.
    Changed,
}

impl EtcdData {
    /// Compares etcd's database in `root` with the one that the restore found.
    pub fn inspect(root: &Path) -> Self {
        let current = File::open(root.join(DATABASE)).and_then(|file| marker_for(&file));
        match (fs::read_to_string(root.join(MARKER)), current) {
            (Ok(marked), Ok(current)) if marked == current => Self::Superseded,
            (Ok(_), Ok(_)) => Self::Changed,
            _ => Self::Unknown,
        }
    }

    /// Fails while etcd runs in `root`, because its later writes would be lost.
    pub(super) fn mark_superseded(root: &Path) -> Result<(), OpenError> {
        let (database, marker) = (root.join(DATABASE), root.join(MARKER));
        let read_error = |error| OpenError::io("reading", &database, error);
        let file = match File::open(&database) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(()),
            opened => opened.map_err(read_error)?,
        };
        fail_if_in_use(&file).map_err(read_error)?;
        replace_file(&marker, marker_for(&file).map_err(read_error)?.as_bytes())
            .map_err(|error| OpenError::io("writing", &marker, error))
    }
}

pub(super) fn fail_if_in_use(database: &File) -> io::Result<()> {
    match database.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other("etcd is using it; stop etcd first")),
        _ => Ok(()),
    }
}

fn marker_for(database: &File) -> io::Result<String> {
    let mut start = Vec::new();
    database.take(COMPARED_BYTES).read_to_end(&mut start)?;
    let (bytes, crc) = (database.metadata()?.len(), crc32fast::hash(&start));
    Ok(format!(
        "Quorate keeps its data in the parent directory.\nsnap/db {bytes} {crc:08x}\n"
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn etcd_directory() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("member/snap")).unwrap();
        fs::write(root.path().join(DATABASE), "commit 1").unwrap();
        root
    }

    #[test]
    fn the_marker_covers_only_the_database_that_the_restore_found() {
        let directory = etcd_directory();
        let root = directory.path();
        assert_eq!(EtcdData::inspect(root), EtcdData::Unknown);
        for next in ["commit 2", "commit 3"] {
            EtcdData::mark_superseded(root).unwrap();
            assert_eq!(EtcdData::inspect(root), EtcdData::Superseded);
            fs::write(root.join(DATABASE), next).unwrap();
            assert_eq!(EtcdData::inspect(root), EtcdData::Changed);
        }
        fs::remove_file(root.join(DATABASE)).unwrap();
        assert_eq!(EtcdData::inspect(root), EtcdData::Unknown);
    }

    #[test]
    fn a_running_etcd_is_not_superseded() {
        let root = etcd_directory();
        let etcd = File::open(root.path().join(DATABASE)).unwrap();
        etcd.lock().unwrap();
        assert!(EtcdData::mark_superseded(root.path()).is_err());
        assert_eq!(EtcdData::inspect(root.path()), EtcdData::Unknown);
    }
}

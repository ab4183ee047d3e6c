//! Converts an etcd 3.4 to 3.7 snapshot to Quorate's state: keys, history, leases, users, roles.
//!
//! The state depends only on the file, so replicas that import the same file agree. Members and alarms are
//! not imported. [`export()`] writes such a snapshot from a state, and a [`CombinedSnapshot`] adds a backup.

mod bolt;
mod bolt_writer;
mod buckets;
mod checksum;
mod combined;
mod error;
mod export;
mod members;
mod messages;
mod records;

use std::fs::{File, TryLockError};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use quorate_machine::StateImage;

use bolt::BoltReader;
pub use buckets::ImportSummary;
use checksum::CHECKSUM_BYTES;
pub use combined::{CombinedSnapshot, find_backup};
pub use error::ImportError;
pub use export::{ExportSummary, export};
pub use members::voters;

/// A database is a multiple of this size, so the remainder shows whether a checksum follows it.
const SECTOR_BYTES: u64 = 512;

/// Whether the file must end with a valid checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChecksumPolicy {
    /// For a file from `etcdctl snapshot save`.
    Verify,
    /// For the `member/snap/db` of a stopped etcd. Damage inside a key or a value goes unnoticed.
    Skip,
}

/// The progress of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Computing the checksum.
    Hashing {
        /// The bytes hashed so far.
        done: u64,
        /// The total bytes to hash.
        total: u64,
    },
    /// Reading the keys.
    Reading {
        /// The key revisions read so far.
        versions: u64,
    },
}

/// A snapshot of etcd, in memory.
#[derive(Debug)]
pub struct EtcdSnapshot {
    /// The state that a new cluster starts with.
    pub image: StateImage,
    /// What else the file contains.
    pub summary: ImportSummary,
    /// The size of the file.
    pub bytes: u64,
    /// The SHA-256 of the database, without the checksum at the file's end.
    pub sha256: [u8; 32],
}

impl EtcdSnapshot {
    /// A hash that, with the state, determines the id of a restored cluster.
    #[must_use]
    pub fn origin(&self) -> [u8; 32] {
        self.summary.restored_members.unwrap_or(self.sha256)
    }
}

/// Whether the file is an etcd database without a backup of Quorate. False if it cannot be read.
#[must_use]
pub fn is_etcd_file(path: &Path) -> bool {
    let has_backup = |file: File| matches!(combined::locate_backup(file), Ok(Some(_)));
    is_bbolt_file(path) && !File::open(path).is_ok_and(has_backup)
}

/// Whether the database began as a [`CombinedSnapshot`]. False if it cannot be read.
#[must_use]
pub fn came_from_quorate(path: &Path) -> bool {
    let buckets = BoltReader::open_path(path).and_then(|mut bolt| bolt.buckets());
    buckets.is_ok_and(|buckets| buckets.contains_key(combined::BUCKET.as_bytes()))
}

/// Whether the file has bbolt's magic number, as etcd's files do. False if it cannot be read.
#[must_use]
pub fn is_bbolt_file(path: &Path) -> bool {
    let mut start = [0; bolt::MAGIC_END];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && bolt::has_magic(&start)
}

/// Reads and checks a whole file. Blocks the calling thread, and needs as much memory as the state.
pub fn read_file(
    path: &Path,
    checksum: ChecksumPolicy,
    progress: &mut dyn FnMut(Progress),
) -> Result<EtcdSnapshot, ImportError> {
    let file = File::open(path)?;
    // Other errors mean that the file system has no locks, and then etcd cannot run on it either.
    if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
        return Err(ImportError::InUse);
    }
    read(file, checksum, progress)
}

/// Like [`read_file`], from any source.
pub fn read(
    mut file: impl Read + Seek,
    checksum: ChecksumPolicy,
    progress: &mut dyn FnMut(Progress),
) -> Result<EtcdSnapshot, ImportError> {
    let bytes = file.seek(SeekFrom::End(0))?;
    // Check the header first, so that a truncated file is not reported as lacking a checksum.
    BoltReader::open(&mut file, bytes)?;
    let has_checksum = bytes % SECTOR_BYTES == CHECKSUM_BYTES;
    if checksum == ChecksumPolicy::Verify && !has_checksum {
        return Err(ImportError::NoChecksum);
    }
    let database_bytes = bytes - if has_checksum { CHECKSUM_BYTES } else { 0 };
    let total = database_bytes;
    let sha256 = checksum::hash(&mut file, total, &mut |done| {
        progress(Progress::Hashing { done, total })
    })?;
    if checksum == ChecksumPolicy::Verify {
        let mut stored = [0; 32];
        file.read_exact(&mut stored)?;
        if stored != sha256 {
            return Err(ImportError::WrongChecksum);
        }
    }
    let bolt = BoltReader::open(file, database_bytes)?;
    let (image, mut summary) = buckets::read(bolt, |versions| progress(Progress::Reading { versions }))?;
    // etcdutl removes the checksum, so a file with one did not come straight from it.
    summary.restored_members.take_if(|_| has_checksum);
    Ok(EtcdSnapshot {
        image,
        summary,
        bytes,
        sha256,
    })
}

//! Reads and verifies a backup. Verifying builds the whole state, so a verified backup can be restored.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use quorate_format::envelope;
use quorate_format::raft::{Membership, RaftMetadata};
use quorate_format::v1::snapshot_record::Record;
use quorate_format::v1::{BackupHeader, SnapshotRecord};
use quorate_import::ImportError;
use quorate_machine::{Counts, Machine, StateImage};
use quorate_store::{SnapshotError, SnapshotFile};
use quorate_types::{ClusterId, LogTime, Member, Position, Revision};

use super::error::BackupError;

/// The version string in a backup is truncated to this many characters.
const VERSION_CHARS_MAX: usize = 64;
/// The highest index and term that are accepted. No real cluster gets this far, and the limit leaves a
/// restored cluster room to increment both without overflow.
const INDEX_AND_TERM_MAX: u64 = u64::MAX / 2;

/// A summary of a backup's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupContents {
    /// The version of the file's format.
    pub format: u16,
    /// The cluster that the backup was taken from.
    pub cluster: ClusterId,
    /// The Quorate version of the replica that wrote it.
    pub release: String,
    /// The members of that cluster, if the backup records them.
    pub members: Vec<Member>,
    /// The position of the last log entry that the backup includes.
    pub last: Position,
    /// The revision of the coordinator metadata.
    pub revision: Revision,
    /// The log time: when the last included command was proposed.
    pub log_time: LogTime,
    /// The feature level of the cluster.
    pub feature_level: u32,
    /// The digest of the state.
    pub digest: u128,
    /// The digest without the log index and log time. A restored cluster starts with the same value.
    pub content_digest: u128,
    /// The number of objects of each kind.
    pub counts: Counts,
    /// The size of the backup, without the database and checksum that the file has for etcd's tools.
    pub bytes: u64,
    /// The CRC-32 of those bytes.
    pub crc: u32,
}

/// Reads and verifies a whole backup. Blocks the calling thread, and needs as much memory as the state. Fails
/// with [`BackupError`] if the file cannot be restored.
pub fn inspect(path: &Path) -> Result<BackupContents, BackupError> {
    read(path).map(|(contents, ..)| contents)
}

/// The cluster that a backup was taken from. It reads only the start of the file.
pub fn cluster_of(path: &Path) -> Option<ClusterId> {
    ClusterId::from_bytes(&open(path).ok()?.0.cluster_id)
}

pub(super) fn read(path: &Path) -> Result<(BackupContents, StateImage, BackupHeader), BackupError> {
    let (header, mut file) = open(path)?;
    let invalid_records = |cause| BackupError::Records {
        path: path.to_owned(),
        cause,
    };
    let image = Machine::restore(file.by_ref()).map_err(invalid_records)?.image();
    let not_a_backup = |what| BackupError::NoBackup {
        path: path.to_owned(),
        what,
    };
    let (Some(end), Some(last)) = (file.summary(), file.meta().last) else {
        return Err(not_a_backup(
            "it does not record the log position at which it was taken",
        ));
    };
    if image.applied_index() != Some(last.index) {
        return Err(not_a_backup(
            "the log position of its state differs from the one in its header",
        ));
    }
    if last.index.0 > INDEX_AND_TERM_MAX || last.term.0 > INDEX_AND_TERM_MAX {
        return Err(not_a_backup("its log index or term is implausibly large"));
    }
    let membership = &file.meta().membership;
    let members = if membership.is_empty() {
        Vec::new()
    } else {
        let read = Membership::decode(membership);
        read.map_err(|_| not_a_backup("its member list cannot be read"))?
            .members
    };
    let contents = BackupContents {
        format: file.format(),
        cluster: ClusterId::from_bytes(&header.cluster_id)
            .ok_or_else(|| not_a_backup("it has no cluster id"))?,
        release: header.release.chars().take(VERSION_CHARS_MAX).collect(),
        members,
        last,
        revision: image.revision(),
        log_time: image.log_time(),
        feature_level: image.feature_level(),
        digest: image.digest(),
        content_digest: image.content_digest(),
        counts: image.counts(),
        bytes: end.id.bytes,
        crc: end.id.crc,
    };
    Ok((contents, image, header))
}

fn backup_in_combined_snapshot(path: &Path) -> Result<Option<Range<u64>>, SnapshotError> {
    // A pipe can be read only once.
    if !path.is_file() || !quorate_import::is_bbolt_file(path) {
        return Ok(None);
    }
    let file = fs::File::open(path).map_err(ImportError::Io);
    file.and_then(quorate_import::find_backup)
        .map_err(|error| SnapshotError::Io {
            path: path.to_owned(),
            cause: Arc::new(io::Error::new(io::ErrorKind::InvalidData, error)),
        })
}

fn open(path: &Path) -> Result<(BackupHeader, SnapshotFile), BackupError> {
    let not_a_backup = |what| BackupError::NoBackup {
        path: path.to_owned(),
        what,
    };
    match fs::metadata(path) {
        Ok(found) if !found.is_file() => return Err(not_a_backup("it is not a regular file")),
        Ok(found) if found.len() == 0 => return Err(not_a_backup("it is empty")),
        _ => {}
    }
    let failed = |cause| BackupError::File {
        path: path.to_owned(),
        cause,
    };
    let part = backup_in_combined_snapshot(path).map_err(failed)?;
    let mut file = SnapshotFile::open_part(path, part).map_err(failed)?;
    let first = file.next().transpose().map_err(failed)?;
    let read = |first: Bytes| envelope::decode::<SnapshotRecord>(&first).ok()?.record;
    match first.and_then(read) {
        Some(Record::Backup(header)) => Ok((header, file)),
        Some(Record::Header(_)) => Err(not_a_backup(
            "it is a snapshot from a replica's data directory; use `quorate snapshot save` to make a backup",
        )),
        _ => Err(not_a_backup("it does not start with a backup header")),
    }
}

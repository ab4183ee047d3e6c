//! Reads and verifies a backup. Verifying builds the whole state, so a verified backup can be restored.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use quorate_format::envelope;
use quorate_format::raft::{Membership, Small}; // `Small` provides the decoder `Membership::open`.
use quorate_format::v1::snapshot_record::Record;
use quorate_format::v1::{BackupHeader, SnapshotRecord};
use quorate_machine::{Counts, Image, Machine};
use quorate_store::SnapshotFile;
use quorate_types::{ClusterId, LogTime, Member, Position, Revision};

use super::error::BackupError;

/// The release name in a backup is truncated to this many characters.
const RELEASE_MAX: usize = 64;
/// The highest index and term that are accepted. No real cluster gets this far, and the limit leaves a
/// restored cluster room to increment both without overflow.
const COUNTER_MAX: u64 = u64::MAX / 2;

/// A summary of a backup's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupContents {
    /// The version of the file's format.
    pub format: u16,
    /// The cluster that the backup was taken from.
    pub cluster: ClusterId,
    /// The release of the replica that wrote it.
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
    /// The size of the file, without the checksum that etcd's tools append.
    pub bytes: u64,
    /// The CRC-32 of the file, without that checksum.
    pub crc: u32,
}

/// Reads and verifies a whole backup. Blocks the calling thread, and needs as much memory as the state. Fails
/// with [`BackupError`] if the file cannot be restored.
pub fn inspect(path: &Path) -> Result<BackupContents, BackupError> {
    read(path).map(|(contents, _)| contents)
}

pub(super) fn read(path: &Path) -> Result<(BackupContents, Image), BackupError> {
    let (header, mut file) = open(path)?;
    let invalid_records = |cause| BackupError::Records {
        path: path.to_owned(),
        cause,
    };
    let image = Machine::restore(file.by_ref()).map_err(invalid_records)?.image();
    let no_backup = |what| BackupError::NoBackup {
        path: path.to_owned(),
        what,
    };
    let (Some(end), Some(last)) = (file.end(), file.meta().last) else {
        return Err(no_backup(
            "it does not record the log position at which it was taken",
        ));
    };
    if image.position() != Some(last.index) {
        return Err(no_backup(
            "the log position of its state differs from the one in its header",
        ));
    }
    if last.index.0 > COUNTER_MAX || last.term.0 > COUNTER_MAX {
        return Err(no_backup("its log index or term is implausibly large"));
    }
    let membership = &file.meta().membership;
    let members = if membership.is_empty() {
        Vec::new()
    } else {
        let read = Membership::open(membership);
        read.map_err(|_| no_backup("its member list cannot be read"))?
            .members
    };
    let contents = BackupContents {
        format: file.format(),
        cluster: ClusterId::from_bytes(&header.cluster_id)
            .ok_or_else(|| no_backup("it has no cluster id"))?,
        release: header.release.chars().take(RELEASE_MAX).collect(),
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
    Ok((contents, image))
}

fn open(path: &Path) -> Result<(BackupHeader, SnapshotFile), BackupError> {
    let no_backup = |what| BackupError::NoBackup {
        path: path.to_owned(),
        what,
    };
    if fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() == 0) {
        return Err(no_backup("it is empty"));
    }
    let failed = |cause| BackupError::File {
        path: path.to_owned(),
        cause,
    };
    let mut file = SnapshotFile::open(path).map_err(failed)?;
    let first = file.next().transpose().map_err(failed)?;
    let read = |first: Bytes| envelope::open::<SnapshotRecord>(&first).ok()?.record;
    match first.and_then(read) {
        Some(Record::Backup(header)) => Ok((header, file)),
        Some(Record::Header(_)) => Err(no_backup(
            "it is a snapshot from a replica's data directory; use `quorate snapshot save` to make a backup",
        )),
        _ => Err(no_backup("it does not start with a backup header")),
    }
}

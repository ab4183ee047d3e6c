//! Recognises a torn write: the last write of the log, of which a power cut lost one sector and kept a later
//! one. A lost sector reads as zeros.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_types::Position;

use super::chunks::list_chunks;
use super::directory::{DirectoryPaths, replace_file, sync_directory};
use super::inspect::{LogScan, inspect_chunks};
use super::padding::SECTOR_BYTES;
use super::record::{LEADING_ZEROS, Record};
use super::remains::{Remains, decode_at};
use crate::error::OpenError;
use crate::repair::TornWrite;
use crate::store::Vote;

const VOTE_RECORD_BYTES: usize = 29;

pub(super) struct TornChunk {
    path: PathBuf,
    bytes: Vec<u8>,
    /// Where the first damaged record begins in the chunk.
    offset: usize,
    committed: Option<Position>,
    /// The log before that record.
    pub(super) readable: LogScan,
}

impl TornChunk {
    /// Returns the chunk if a torn write explains `error`, with which the log in `directory` failed to open.
    pub(super) fn find(directory: &Path, error: &OpenError) -> Option<Self> {
        let OpenError::LogDamaged { path, offset, .. } = error else {
            return None;
        };
        let mut chunks = list_chunks(directory).ok()?;
        let last = chunks.iter_mut().rfind(|chunk| chunk.bytes > 0);
        last.filter(|last| last.path == *path)?.bytes = *offset;
        let bytes = fs::read(path).ok()?;
        let remains = Remains::after(&bytes, *offset);
        let offset = usize::try_from(*offset).ok()?;
        if remains.has_later_write || !lacks_a_sector(&bytes, offset) {
            return None;
        }
        Some(Self {
            path: path.clone(),
            bytes,
            offset,
            committed: remains.committed,
            readable: inspect_chunks(chunks, true, 0).ok()?,
        })
    }

    /// `snapshot` is the last entry of the newest snapshot.
    pub(super) fn describe(&self, snapshot: Option<Position>) -> TornWrite {
        let log = self.readable.view.state();
        let last = log.last.max(snapshot);
        TornWrite {
            term: log.vote.unwrap_or_default().term,
            last,
            votes_max: (self.bytes.len() - self.offset).div_ceil(VOTE_RECORD_BYTES) as u64,
            is_committed: self.committed > last,
        }
    }

    /// Replaces the torn write with `vote`. One rename does both, so that a crash cannot leave a log that looks
    /// intact and has an older vote.
    pub(super) fn replace_with(mut self, vote: Vote, directory: &DirectoryPaths) -> io::Result<()> {
        let dropped = self.bytes.split_off(self.offset);
        let kept = directory.root.join(format!("torn-write-{}", vote.term));
        replace_file(&kept, &dropped)?;
        if self.offset == 0 {
            Record::Checkpoint(self.readable.view.state()).encode(&mut self.bytes);
        }
        Record::Vote(vote).encode(&mut self.bytes);
        let repaired = directory.log.join("repaired");
        replace_file(&repaired, &self.bytes)?;
        fs::rename(&repaired, &self.path)?;
        sync_directory(&directory.log)?;
        tracing::warn!(
            path = %self.path.display(),
            offset = self.offset,
            bytes = dropped.len(),
            kept = %kept.display(),
            "dropped the log's last write, which a power cut has torn"
        );
        Ok(())
    }
}

/// Whether the record at `offset` is damaged and touches a sector that has only zeros from `offset` on.
fn lacks_a_sector(chunk: &[u8], offset: usize) -> bool {
    let (None, end) = decode_at(chunk, offset) else {
        return false;
    };
    (offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES)).any(|number| {
        let part = chunk.get((number * SECTOR_BYTES).max(offset)..(number + 1) * SECTOR_BYTES);
        part.is_some_and(|part| part.len() > LEADING_ZEROS && part.iter().all(|byte| *byte == 0))
    })
}

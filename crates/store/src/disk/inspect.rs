//! Reads and checks the whole log before it is opened, and tells an unfinished write from damage.
//!
//! The log's thread syncs each write before it begins the next. So a crash can spoil only the last write, which was
//! never acknowledged, and which the opening truncates. Damage can spoil any record, and truncating that would lose
//! acknowledged writes silently. A record that does not decode is therefore unfinished only if all of these hold:
//!
//! - Up to the first [`padding`], the rest of the file is one of these:
//!   - Zeros, or anything followed by zeros from a sector boundary on. A power cut can leave a file with its new
//!     length but without its last blocks.
//!   - The beginning of a record, unless a single flipped bit makes a whole record look like one.
//! - No later write follows it in the chunk; see [`remains`](super::remains).
//! - All later chunks are empty, because a chunk is written only after its predecessor was synced.
//! - It is not the log's first record, unless the directory was never opened. The first opening syncs that record.
//!
//! Any other record that does not decode, does not continue the log or is missing counts as damage: the error
//! names the file and the offset, and nothing is modified. Two kinds of damage have a harmless explanation:
//! a [`torn`](super::torn) write, and a [`live_copy`](super::live_copy).

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{io, mem};

use quorate_types::Position;

use super::chunks::{Chunk, CountingReader, list_chunks};
use super::log_index::LogIndex;
use super::padding::{self, SECTOR_BYTES};
use super::record::{Record, UnknownKind};
use super::remains::Remains;
use crate::error::OpenError;
use crate::identity::DIRECTORY_FORMAT;
use crate::limits::ENTRY_BYTES_MAX;
use crate::log_view::{LogView, Violation};
use crate::store::{Entry, EntryKind, LogState};

/// An upper bound on the size of a record without its payload. A checkpoint has 107 bytes.
const HEAD_BYTES_MAX: usize = 128;
/// A record ends with an eight-byte checksum: four zeros, then its CRC-32, which is almost never zero.
const CHECKSUM_BYTES: usize = 8;
const CRC_BYTES: usize = 4;
const BEGINNING_LOST: &str = "its beginning is missing, although this replica has run before";
const RECORD_BYTES_MAX: usize = ENTRY_BYTES_MAX + HEAD_BYTES_MAX;

pub(super) struct LogScan {
    pub(super) view: LogView,
    pub(super) index: LogIndex,
    /// The last membership entry.
    pub(super) membership: Option<Entry>,
    /// An unfinished write or padding, to be truncated before the log is opened.
    pub(super) unfinished: Option<UnfinishedWrite>,
    /// The offset in the whole log at which the last record ends.
    pub(super) end: u64,
    /// The first entry of each leader that has entries in the chunks.
    leader_starts: Vec<Position>,
}

impl LogScan {
    /// Whether the log has an entry at exactly this position, which must not be purged.
    pub(super) fn holds(&self, position: Position) -> bool {
        let mut starts = self.leader_starts.iter();
        let start = starts.rfind(|start| start.index <= position.index);
        start.is_some_and(|start| has_same_leader(*start, position))
            && self
                .view
                .state()
                .last
                .is_some_and(|last| position.index <= last.index)
    }
}

pub(super) fn has_same_leader(one: Position, other: Position) -> bool {
    (one.term, one.leader) == (other.term, other.leader)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnfinishedWrite {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    /// The size of the write up to the first padding, for the log message. It is 0 if there is only padding.
    pub(super) bytes: u64,
}

impl Chunk {
    fn damaged(&self, offset: u64, what: impl Into<String>) -> OpenError {
        OpenError::LogDamaged {
            path: self.path.clone(),
            offset,
            what: what.into(),
        }
    }
}

/// Reads the log in `directory`. `was_opened` is true if the directory has been opened successfully before.
pub(super) fn inspect(directory: &Path, was_opened: bool, tail_bytes: usize) -> Result<LogScan, OpenError> {
    let chunks = list_chunks(directory)?;
    if chunks.is_empty() && was_opened {
        return Err(OpenError::LogDamaged {
            path: directory.to_owned(),
            offset: 0,
            what: "all its files are missing".to_owned(),
        });
    }
    inspect_chunks(chunks, was_opened, tail_bytes)
}

/// Reads the log that consists of `chunks`, each up to its given size.
pub(super) fn inspect_chunks(
    mut chunks: Vec<Chunk>,
    was_opened: bool,
    tail_bytes: usize,
) -> Result<LogScan, OpenError> {
    // Format 1 allows creating a chunk before its predecessor is flushed, so trailing empty chunks prove
    // nothing about earlier ones.
    while let Some(empty) = chunks.pop_if(|chunk| chunk.bytes == 0) {
        if chunks.is_empty() && (was_opened || empty.start != 0) {
            return Err(empty.damaged(0, BEGINNING_LOST));
        }
    }
    let mut replay = Replay {
        log: None,
        memberships: Vec::new(),
        leader_starts: Vec::new(),
        tail_bytes,
    };
    let mut unfinished = None;
    let mut end = chunks.first().map_or(0, |first| first.start);
    for (number, chunk) in chunks.iter().enumerate() {
        if chunk.start != end {
            let what = format!("a part of the log before it is missing, from byte {end}");
            return Err(chunk.damaged(0, what));
        }
        let (read, decode_error) = read_chunk(chunk, &mut replay)?;
        end = chunk.start + read;
        if let Some(error) = decode_error {
            if let Some(later) = chunks.get(number + 1) {
                let what = format!("{error}, and {} continues after it", later.path.display());
                return Err(chunk.damaged(read, what));
            }
            if read == 0 && number == 0 && (was_opened || chunk.start != 0) {
                return Err(chunk.damaged(read, BEGINNING_LOST));
            }
            unfinished = Some(check_torn_tail(chunk, read, &error)?);
            break;
        }
    }

    let (membership, leader_starts) = (replay.memberships.pop(), mem::take(&mut replay.leader_starts));
    let (view, index) = replay.finish(chunks.first())?;
    Ok(LogScan {
        view,
        index,
        membership,
        unfinished,
        end,
        leader_starts,
    })
}

/// Replays a chunk. Returns the offset where it stopped and, if that is before the end, the decoding error.
fn read_chunk(chunk: &Chunk, replay: &mut Replay) -> Result<(u64, Option<io::Error>), OpenError> {
    let io_error = |error| OpenError::io("reading", &chunk.path, error);
    let file = File::open(&chunk.path).map_err(io_error)?;
    let mut input = CountingReader::new(&file, 0);
    loop {
        let offset = input.position;
        if offset >= chunk.bytes {
            return Ok((offset, None));
        }
        match Record::decode(&mut input) {
            Ok(Ok(record)) => replay
                .apply(record, chunk.start, offset)
                .map_err(|what| chunk.damaged(offset, what))?,
            Ok(Err(UnknownKind(kind))) => {
                return Err(OpenError::NewerFormat {
                    path: chunk.path.clone(),
                    // A new entry kind comes with a new format, but this version cannot know which.
                    found: DIRECTORY_FORMAT.max(u64::from(kind)),
                    supported: DIRECTORY_FORMAT,
                });
            }
            Err(error) => match error.kind() {
                io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                    return Ok((offset, Some(error)));
                }
                _ => return Err(io_error(error)),
            },
        }
    }
}

/// Fails unless the bytes after `offset` are an unfinished write, by the rules in the module's documentation.
fn check_torn_tail(chunk: &Chunk, offset: u64, error: &io::Error) -> Result<UnfinishedWrite, OpenError> {
    let mut file = fs::read(&chunk.path).map_err(|error| OpenError::io("reading", &chunk.path, error))?;
    file.truncate(chunk.bytes as usize);
    let start = file.len().min(offset as usize);
    let end = padding::find(&file, start);
    let unfinished = UnfinishedWrite {
        path: chunk.path.clone(),
        offset,
        bytes: if end > padding::start_after(start) {
            (end - start) as u64
        } else {
            0
        },
    };
    quorate_types::planted_bug!(TornTailAccepted => return Ok(unfinished););
    let rest = &file[start..end];
    let written = end - rest.iter().rev().take_while(|byte| **byte == 0).count();
    // A record ends with its CRC, so `CRC_BYTES` zeros after a sector boundary mean an unwritten sector.
    let zeroed = end.saturating_sub(written.next_multiple_of(SECTOR_BYTES));
    let ends_with_zeros = written == start || zeroed >= CRC_BYTES;
    let undecodable = || chunk.damaged(offset, format!("a record cannot be decoded ({error})"));
    if (ends_with_zeros || end < file.len()) && Remains::after(&file, offset).has_later_write {
        return Err(undecodable());
    }
    if ends_with_zeros {
        return Ok(unfinished);
    }
    if rest.len() > RECORD_BYTES_MAX {
        return Err(undecodable());
    }
    if !Record::decode(rest).is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
        return match lacks_only_its_last_bytes(rest, zeroed) {
            true => Ok(unfinished),
            false => Err(undecodable()),
        };
    }
    if decodes_after_one_bit_flip(&mut rest.to_vec()) {
        let what = "a flipped bit makes its last record look unfinished";
        return Err(chunk.damaged(offset, what));
    }
    Ok(unfinished)
}

impl UnfinishedWrite {
    /// After a power cut at any step, the rest of the file is still an unfinished write.
    pub(super) fn truncate(&self) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).open(&self.path)?;
        let padding = padding::before_truncation(self.offset as usize, file.metadata()?.len() as usize);
        file.write_all_at(&padding, self.offset)?;
        file.sync_data()?;
        file.set_len(self.offset)?;
        file.sync_all()
    }
}

/// Whether flipping one bit in the first record's header yields a complete record. Payload bits need no
/// check, because they do not affect where the record ends.
fn decodes_after_one_bit_flip(bytes: &mut [u8]) -> bool {
    (0..bytes.len().min(HEAD_BYTES_MAX) * 8).any(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let decodes = Record::decode(&*bytes).is_ok();
        bytes[bit / 8] ^= 1 << (bit % 8);
        decodes
    })
}

/// Whether `record` is intact except for its last `lost` bytes, and a single flipped bit cannot explain that.
fn lacks_only_its_last_bytes(record: &[u8], lost: usize) -> bool {
    let Some((body, found)) = record.split_last_chunk::<CHECKSUM_BYTES>() else {
        return false;
    };
    let checksum = u64::from(crc32fast::hash(body)).to_be_bytes();
    let (kept, lost) = checksum.split_at(CHECKSUM_BYTES.saturating_sub(lost));
    found.starts_with(kept) && lost.iter().map(|byte| byte.count_ones()).sum::<u32>() > 1
}

struct Replay {
    /// The index, and the last entry in removed chunks; `None` before the first record.
    log: Option<(LogIndex, Option<Position>)>,
    memberships: Vec<Entry>,
    leader_starts: Vec<Position>,
    tail_bytes: usize,
}

impl Replay {
    /// Applies the record at `offset` in the chunk that begins at `start`.
    fn apply(&mut self, record: Record, start: u64, offset: u64) -> Result<(), Violation> {
        let (index, _) = match (&record, offset, &mut self.log) {
            (Record::Checkpoint(state), 0, log) => {
                log.get_or_insert_with(|| (LogIndex::new(*state, self.tail_bytes), state.last))
            }
            (Record::Checkpoint(_), ..) => {
                return Err("a checkpoint appears in the middle of a chunk".to_owned());
            }
            (_, 1.., Some(log)) => log,
            _ => return Err("it does not begin with a checkpoint".to_owned()),
        };
        match &record {
            Record::Entry(entry) => {
                if entry.kind == EntryKind::Membership {
                    self.memberships.push(entry.clone());
                }
                let start = self.leader_starts.last();
                if start.is_none_or(|start| !has_same_leader(*start, entry.position)) {
                    self.leader_starts.push(entry.position);
                }
            }
            Record::TruncateAfter(keep) => {
                self.memberships.retain(|entry| Some(entry.position) <= *keep);
                self.leader_starts.retain(|start| Some(*start) <= *keep);
            }
            _ => {}
        }
        index.apply(record, start + offset)
    }

    /// Returns the final view and index. Fails if a removed chunk had entries that were not purged.
    fn finish(self, first: Option<&Chunk>) -> Result<(LogView, LogIndex), OpenError> {
        let (Some((mut index, removed)), Some(first)) = (self.log, first) else {
            let mut index = LogIndex::new(LogState::default(), self.tail_bytes);
            return Ok((index.take_view(), index));
        };
        let view = index.take_view();
        if removed > view.state().purged {
            let what = "the chunks before it are missing, but their entries were not purged";
            return Err(first.damaged(0, what));
        }
        let next = view.state().purged.map(|purged| purged.index.0.saturating_add(1));
        if next.is_some_and(|next| next != view.first_index()) {
            let what = format!("entries are missing between {next:?} and {}", view.first_index());
            return Err(first.damaged(0, what));
        }
        Ok((view, index))
    }
}

#[cfg(test)]
mod tests;

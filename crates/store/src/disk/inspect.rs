//! Checks the whole log before the `raft-log` crate opens it, and rejects damage that raft-log would truncate
//! or miss.
//!
//! If the last chunk ends within a record, raft-log assumes an unfinished write and truncates it. If that
//! chunk lacks a complete first record, raft-log deletes it. After a crash this is correct, because the
//! record was never acknowledged. But a flipped bit in a type, length or flag can look the same, and an
//! acknowledged record would then be lost silently. So the end of a chunk counts as an unfinished write only
//! if all of these hold:
//!
//! - The rest of the file is zeros, or zeros from a sector boundary on, or a record that extends past the end
//!   of the file and that no single flipped bit would complete. (After a crash, ext4 can leave a file with
//!   its new length but without its last blocks. A payload's length has its own checksum; see
//!   [`record`](super::record).)
//! - All later chunks are empty, because a chunk is written only after its predecessor was flushed.
//! - If the very first chunk lacks its first record, the directory was never opened before, because opening
//!   flushes that record.
//!
//! Any other record that does not decode, does not continue the log or is missing counts as damage: the error
//! names the file, the offset and the remedy, and nothing is modified. An unfinished write is truncated here,
//! because raft-log does not recognize all of its forms.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_types::Position;
use raft_log::codeq::Decode;
use raft_log::{RaftLogAction, WALRecord, chunked_wal};

use super::record::{Record, UnknownKind, to_entry};
use crate::error::OpenError;
use crate::identity::DIRECTORY_FORMAT;
use crate::limits::ENTRY_BYTES_MAX;
use crate::log_view::{LogView, Violation};
use crate::store::LogState;

/// An upper bound on the size of a record without its payload. A checkpoint has 107 bytes.
const HEAD_BYTES_MAX: usize = 128;
/// A record ends with an eight-byte checksum: four zeros, then its CRC-32, which is almost never zero.
const CHECKSUM_BYTES: usize = 8;
const CRC_BYTES: u64 = 4;
/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
const BEGINNING_LOST: &str = "its beginning is missing, although this replica has run before";
const RECORD_BYTES_MAX: u64 = (ENTRY_BYTES_MAX + HEAD_BYTES_MAX) as u64;

pub(super) struct Inspected {
    /// The initial view for the running store. Its in-memory tail has every entry of the last chunk.
    pub(super) view: LogView,
    pub(super) bytes: u64,
    /// An unfinished write, to be truncated before raft-log opens the log.
    pub(super) unfinished: Option<Unfinished>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unfinished {
    pub(super) path: PathBuf,
    pub(super) offset: u64,
    pub(super) bytes: u64,
}

struct Chunk {
    path: PathBuf,
    /// Offset of its first byte in the whole log.
    start: u64,
    bytes: u64,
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
pub(super) fn inspect(directory: &Path, was_opened: bool, tail_bytes: usize) -> Result<Inspected, OpenError> {
    let mut chunks = list_chunks(directory)?;
    let bytes = chunks.iter().map(|chunk| chunk.bytes).sum();
    if chunks.is_empty() && was_opened {
        return Err(OpenError::LogDamaged {
            path: directory.to_owned(),
            offset: 0,
            what: "all its files are missing".to_owned(),
        });
    }
    // Ignore trailing empty chunks: a chunk is created before its predecessor is flushed.
    while let Some(empty) = chunks.pop_if(|chunk| chunk.bytes == 0) {
        if chunks.is_empty() && (was_opened || empty.start != 0) {
            return Err(empty.damaged(0, BEGINNING_LOST));
        }
    }
    let Some(first) = chunks.first() else {
        let view = LogView::new(LogState::default(), 0, Vec::new(), tail_bytes);
        return Ok(Inspected {
            view,
            bytes,
            unfinished: None,
        });
    };

    // The in-memory tail must fit the open chunk, even if that was written with a larger chunk size.
    let last_chunk = chunks.last().map_or(0, |chunk| chunk.bytes);
    let tail_bytes = tail_bytes.max(usize::try_from(last_chunk).unwrap_or(usize::MAX));
    let mut replay = Replay {
        view: None,
        tail_bytes,
    };
    let mut unfinished = None;
    let mut end = first.start;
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
            check_torn_tail(chunk, read, &error)?;
            unfinished = Some(Unfinished {
                path: chunk.path.clone(),
                offset: read,
                bytes: chunk.bytes - read,
            });
            break;
        }
    }

    let view = replay.finish(first)?;
    Ok(Inspected {
        view,
        bytes,
        unfinished,
    })
}

fn list_chunks(directory: &Path) -> Result<Vec<Chunk>, OpenError> {
    let io_error = |error| OpenError::io("reading", directory, error);
    let mut chunks = Vec::new();
    for file in fs::read_dir(directory).map_err(io_error)? {
        let file = file.map_err(io_error)?;
        let name = file.file_name();
        let Some(name) = name.to_str().filter(|name| name.starts_with("r-")) else {
            continue;
        };
        let bytes = file.metadata().map_err(io_error)?.len();
        let path = file.path();
        match chunked_wal::Config::parse_chunk_file_name(name) {
            Ok(start) => chunks.push(Chunk { path, start, bytes }),
            // raft-log would skip this file, and possibly the newest entries with it.
            Err(error) => {
                return Err(OpenError::LogDamaged {
                    path,
                    offset: 0,
                    what: format!("its name is not a valid chunk name: {error}"),
                });
            }
        }
    }
    chunks.sort_by_key(|chunk| chunk.start);
    Ok(chunks)
}

/// Replays a chunk. Returns the offset where it stopped and, if that is before the end, the decoding error.
fn read_chunk(chunk: &Chunk, replay: &mut Replay) -> Result<(u64, Option<io::Error>), OpenError> {
    let io_error = |error| OpenError::io("reading", &chunk.path, error);
    let file = File::open(&chunk.path).map_err(io_error)?;
    let mut input = CountingReader {
        input: BufReader::with_capacity(256 * 1024, file),
        count: 0,
    };
    loop {
        let offset = input.count;
        if offset >= chunk.bytes {
            return Ok((offset, None));
        }
        match Record::decode(&mut input) {
            Ok(record) => replay
                .apply(record, offset == 0)
                .map_err(|problem| problem.at(chunk, offset))?,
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
fn check_torn_tail(chunk: &Chunk, offset: u64, error: &io::Error) -> Result<(), OpenError> {
    quorate_types::sabotage!(TornTailAccepted => return Ok(()););
    let io_error = |error| OpenError::io("reading", &chunk.path, error);
    let file = File::open(&chunk.path).map_err(io_error)?;
    let written = chunk.bytes - trailing_zeros(&file, offset, chunk.bytes).map_err(io_error)?;
    // A record ends with its CRC, so `CRC_BYTES` zeros after a sector boundary mean an unwritten sector.
    let zeroed = chunk.bytes.saturating_sub(written.next_multiple_of(SECTOR_BYTES));
    if written == offset || zeroed >= CRC_BYTES {
        return Ok(());
    }
    let undecodable = || chunk.damaged(offset, format!("a record cannot be decoded ({error})"));
    let left = chunk.bytes - offset;
    if left > RECORD_BYTES_MAX {
        return Err(undecodable());
    }
    let mut rest = vec![0; usize::try_from(left).unwrap_or(usize::MAX)];
    file.read_exact_at(&mut rest, offset).map_err(io_error)?;
    if error.kind() != io::ErrorKind::UnexpectedEof {
        let lost = usize::try_from(zeroed).unwrap_or(0);
        return match lacks_only_its_last_bytes(&rest, lost) {
            true => Ok(()),
            false => Err(undecodable()),
        };
    }
    if decodes_after_one_bit_flip(&mut rest) {
        let what = "a flipped bit makes its last record look unfinished";
        return Err(chunk.damaged(offset, what));
    }
    Ok(())
}

impl Unfinished {
    pub(super) fn truncate(&self) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).open(&self.path)?;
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

/// The number of zeros at the end of `[from, to)`.
fn trailing_zeros(file: &File, from: u64, to: u64) -> io::Result<u64> {
    let mut buffer = vec![0; 64 * 1024];
    let mut end = to;
    while end > from {
        let part = usize::try_from(end - from).map_or(buffer.len(), |left| left.min(buffer.len()));
        let bytes = &mut buffer[..part];
        let start = end - u64::try_from(part).unwrap_or(0);
        file.read_exact_at(bytes, start)?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            return Ok(to - start - u64::try_from(last + 1).unwrap_or(0));
        }
        end = start;
    }
    Ok(to - from)
}

struct CountingReader<R> {
    input: R,
    count: u64,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.count += u64::try_from(read).unwrap_or(0);
        Ok(read)
    }
}

/// Why a record that decodes is still invalid.
enum Problem {
    Damage(String),
    Newer(u8),
}

impl Problem {
    fn at(self, chunk: &Chunk, offset: u64) -> OpenError {
        match self {
            Self::Damage(what) => chunk.damaged(offset, what),
            Self::Newer(kind) => OpenError::NewerFormat {
                path: chunk.path.clone(),
                // The newer format number is unknown, so report the entry kind in its place.
                found: DIRECTORY_FORMAT.max(u64::from(kind)),
                supported: DIRECTORY_FORMAT,
            },
        }
    }
}

impl From<Violation> for Problem {
    fn from(violation: Violation) -> Self {
        Self::Damage(violation)
    }
}

/// Replays records, and checks them against the log's invariants.
struct Replay {
    /// The view, and the last entry in removed chunks; `None` before the first record. The same view type
    /// checks the writes of a running store.
    view: Option<(LogView, Option<Position>)>,
    tail_bytes: usize,
}

impl Replay {
    fn apply(&mut self, record: Record, is_first: bool) -> Result<(), Problem> {
        let action = match record {
            WALRecord::Checkpoint(checkpoint) => {
                let state = LogState {
                    vote: checkpoint.vote().map(|vote| vote.0),
                    committed: checkpoint.committed().map(|position| position.0),
                    purged: checkpoint.purged().map(|position| position.0),
                    last: checkpoint.last().map(|position| position.0),
                };
                return self.checkpoint(state, is_first);
            }
            WALRecord::Action(action) => action,
        };
        let Some((view, _)) = self.view.as_mut().filter(|_| !is_first) else {
            return Err(Problem::Damage("it does not begin with a checkpoint".to_owned()));
        };
        match action {
            RaftLogAction::SaveVote(vote) => drop(view.save_vote(vote.0)?),
            RaftLogAction::Append(position, payload) => {
                let entry = to_entry(position, payload).map_err(|UnknownKind(kind)| Problem::Newer(kind))?;
                view.append(vec![entry], 0)?;
            }
            RaftLogAction::Commit(position) => {
                let committed = Some(position.0);
                if !view.save_committed(committed) && view.state().committed != committed {
                    let what = format!("it commits {}, which the log does not hold", position.0);
                    return Err(Problem::Damage(what));
                }
            }
            RaftLogAction::TruncateAfter(keep) => {
                drop(view.truncate_after(keep.map(|position| position.0))?);
            }
            RaftLogAction::PurgeUpto(upto) => drop(view.purge_upto(upto.0)?),
        }
        Ok(())
    }

    fn checkpoint(&mut self, state: LogState, is_first: bool) -> Result<(), Problem> {
        if !is_first {
            return Err(Problem::Damage(
                "a checkpoint appears in the middle of a chunk".to_owned(),
            ));
        }
        match &self.view {
            // The entries up to `state.last` were in chunks that have been removed.
            None => {
                let first = state.last.map_or(0, |last| last.index.0.saturating_add(1));
                let view = LogView::new(state, first, Vec::new(), self.tail_bytes);
                self.view = Some((view, state.last));
                Ok(())
            }
            Some((view, _)) if view.state() == state => Ok(()),
            Some((view, _)) => Err(Problem::Damage(format!(
                "its checkpoint {state:?} contradicts the chunks before it, {:?}",
                view.state()
            ))),
        }
    }

    /// Returns the final view. Fails if a removed chunk had entries that were not purged.
    fn finish(self, first: &Chunk) -> Result<LogView, OpenError> {
        let Some((view, removed)) = self.view else {
            let view = LogView::new(LogState::default(), 0, Vec::new(), self.tail_bytes);
            return Ok(view);
        };
        if removed > view.state().purged {
            let what = "the chunks before it are missing, but their entries were not purged";
            return Err(first.damaged(0, what));
        }
        let next = view.state().purged.map(|purged| purged.index.0.saturating_add(1));
        if next.is_some_and(|next| next != view.first()) {
            let what = format!("entries are missing between {next:?} and {}", view.first());
            return Err(first.damaged(0, what));
        }
        Ok(view)
    }
}

#[cfg(test)]
mod tests;

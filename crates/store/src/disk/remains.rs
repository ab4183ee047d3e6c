//! Finds the intact records after a damaged one. They show whether the damaged record was ever synced.

use std::iter;
use std::ops::Range;

use quorate_types::Position;

use super::padding::{self, SECTOR_BYTES};
use super::record::{LEADING_ZEROS, Record};

/// The intact records from byte `at` on, each with its bytes. Searches for the next one after damage.
pub(super) fn intact_records(chunk: &[u8], mut at: usize) -> impl Iterator<Item = (Record, Range<usize>)> {
    iter::from_fn(move || {
        // Try the damaged record's own end first, because its payload may hold bytes that look like records.
        let own_end = iter::once_with(|| decode_at(chunk, at).1);
        let searched = (at + 1..chunk.len()).filter(|start| may_start_record(&chunk[*start..]));
        let (record, bytes) = iter::once(at).chain(own_end).chain(searched).find_map(|start| {
            let (record, end) = decode_at(chunk, start);
            Some((record?, start..end))
        })?;
        at = bytes.end;
        Some((record, bytes))
    })
}

/// The record at `start` if it is intact, and where decoding ended.
pub(super) fn decode_at(chunk: &[u8], start: usize) -> (Option<Record>, usize) {
    let mut rest = chunk.get(start..).unwrap_or_default();
    let record = Record::decode(&mut rest).ok().and_then(Result::ok);
    (record, chunk.len() - rest.len())
}

/// A type is a small number, and no record begins with as many zeros as an unwritten sector.
fn may_start_record(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0; LEADING_ZEROS]) && !bytes.starts_with(&[0; 32])
}

/// What the records after a damaged one show.
#[derive(Default)]
pub(super) struct Remains {
    /// A commit record ends its write, and the next write begins after the sync. So a write after a commit record
    /// proves that the damaged record was synced.
    pub(super) has_later_write: bool,
    /// The position in the first commit record.
    pub(super) committed: Option<Position>,
}

impl Remains {
    pub(super) fn after(chunk: &[u8], offset: u64) -> Self {
        let mut records = intact_records(chunk, usize::try_from(offset).unwrap_or(chunk.len()));
        let commit = records.find_map(|(record, bytes)| match record {
            Record::Commit(position) => Some((position, bytes.end)),
            _ => None,
        });
        commit.map_or_else(Self::default, |(position, end)| Self {
            has_later_write: is_written_after(chunk, end) || records.next().is_some(),
            committed: Some(position),
        })
    }
}

/// Whether anything but padding follows the record that ends at `end`, even if that is not an intact record.
fn is_written_after(chunk: &[u8], end: usize) -> bool {
    // A record whose checksum ends with zeros is intact even if its last sector was lost, and with it the padding.
    let last_sector = chunk[(end - 1) / SECTOR_BYTES * SECTOR_BYTES..].get(..SECTOR_BYTES);
    let is_lost = last_sector.is_some_and(|sector| sector.iter().all(|byte| *byte == 0));
    let next = chunk.get(padding::start_after(end));
    !is_lost && next.is_some_and(|next| *next != padding::FIRST_BYTE)
}

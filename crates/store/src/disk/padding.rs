//! The padding at the end of the log's last chunk.
//!
//! A write that makes a file longer needs a second flush, for the file system's journal. So such a write pads the chunk,
//! and the next writes overwrite the padding. A power cut can keep any of their sectors, and the others then still hold
//! padding. Unlike zeros, that is no result of damage, so it proves that the write was never acknowledged.
//!
//! ```text
//! chunk         records | 0xff up to the end of the sector | blank sectors
//! blank sector  for each 8 bytes, the complement of their offset in the chunk, as a big-endian u64
//! ```
//!
//! A record begins with three zeros, and padding with 0xff. Up to three bytes at the end of a sector get zeros instead,
//! so only damage to four bytes in a row can look like padding. A chunk loses its padding before the next one begins,
//! and when the store opens or closes.

use super::record::LEADING_ZEROS;

/// The smallest unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;
pub(super) const FIRST_BYTE: u8 = 0xff;
const PAGE_BYTES: usize = 4096;
/// With this much, one put in 150 needs the second flush.
const SMALL_WRITE_STEP_BYTES: usize = 16 * PAGE_BYTES;

/// Pads `write`, which begins at `offset` in a chunk whose file has `file_bytes`.
pub(super) fn pad(write: &mut Vec<u8>, offset: usize, file_bytes: usize) {
    // Padding beyond the page is written twice, which large writes would pay too often.
    let step = match write.len() {
        ..=PAGE_BYTES => SMALL_WRITE_STEP_BYTES,
        _ => PAGE_BYTES,
    };
    pad_in_steps(write, offset, file_bytes, step);
}

/// Blank sectors extend the file to a multiple of `step`.
fn pad_in_steps(write: &mut Vec<u8>, offset: usize, file_bytes: usize, step: usize) {
    let end = offset + write.len();
    let sector_end = end.next_multiple_of(SECTOR_BYTES);
    write.resize(start_after(end) - offset, 0);
    write.resize(sector_end - offset, FIRST_BYTE);
    // A new sector can be lost and read as zeros. Directly after a record, those would look like a later write.
    if end > file_bytes && start_after(end) < sector_end {
        let sectors = (sector_end..end.next_multiple_of(step)).step_by(SECTOR_BYTES);
        sectors.for_each(|start| write.extend_from_slice(&blank_sector(start)));
    }
}

/// Where the padding after a record begins, if that record is the last.
pub(super) fn start_after(record_end: usize) -> usize {
    let sector_end = record_end.next_multiple_of(SECTOR_BYTES);
    match sector_end - record_end {
        ..=LEADING_ZEROS => sector_end,
        _ => record_end,
    }
}

/// Where the first padding from `offset` on begins, or the chunk's length. A record must end at `offset`.
pub(super) fn find(chunk: &[u8], offset: usize) -> usize {
    let sector_end = offset.next_multiple_of(SECTOR_BYTES).min(chunk.len());
    if start_after(offset) < sector_end && chunk[offset..sector_end].iter().all(|byte| *byte == FIRST_BYTE) {
        return offset;
    }
    let is_blank = |start: &usize| chunk[*start..].starts_with(&blank_sector(*start));
    let mut sectors = (sector_end..chunk.len()).step_by(SECTOR_BYTES);
    sectors.find(is_blank).unwrap_or(chunk.len())
}

fn blank_sector(start: usize) -> [u8; SECTOR_BYTES] {
    let mut sector = [0; SECTOR_BYTES];
    for (word, offset) in sector
        .as_chunks_mut()
        .0
        .iter_mut()
        .zip((start as u64..).step_by(8))
    {
        *word = (!offset).to_be_bytes();
    }
    sector
}

#[cfg(test)]
mod tests;

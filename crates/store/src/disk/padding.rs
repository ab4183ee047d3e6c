//! The padding at the end of the log's last chunk.
//!
//! A write that makes a file longer needs a second flush, for the file system's journal. So such a write adds padding
//! after its records, and the next writes overwrite that padding without changing the file's length.
//!
//! ```text
//! chunk         records | 0xff up to the end of the sector | blank sectors
//! blank sector  for each 8 bytes, the complement of their offset in the chunk, as a big-endian u64
//! ```
//!
//! A power cut can keep any subset of a write's sectors, and the lost ones still hold padding. A damaged disk may
//! return zeros or 0xff, but not this pattern. So padding within a write shows that the write was never synced.
//!
//! A record begins with three zeros, and padding with 0xff. If at most three bytes of a sector are left, they get
//! zeros instead of 0xff, so only damage to four bytes in a row can look like padding.
//!
//! The store removes a chunk's padding before it begins the next chunk, and when it opens or closes.

use super::record::LEADING_ZEROS;

/// The smallest unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;
pub(super) const FIRST_BYTE: u8 = 0xff;
const PAGE_BYTES: usize = 4096;
/// A small write pads the file to a multiple of this size, so that about one put in 150 needs the second flush.
const SMALL_WRITE_STEP_BYTES: usize = 16 * PAGE_BYTES;
/// The largest block of a file system that overwrites its blocks in place.
const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// Pads `write`, which begins at `offset` in a chunk whose file has `file_bytes`.
pub(super) fn pad(write: &mut Vec<u8>, offset: usize, file_bytes: usize) {
    // Each byte of padding is written again as a record. Large writes would soon use it up, and so double the I/O.
    let step = match write.len() {
        ..=PAGE_BYTES => SMALL_WRITE_STEP_BYTES,
        _ => PAGE_BYTES,
    };
    pad_in_steps(write, offset, file_bytes, step);
}

/// If `write` extends the file, blank sectors extend it further, to a multiple of `step`.
fn pad_in_steps(write: &mut Vec<u8>, offset: usize, file_bytes: usize, step: usize) {
    let end = offset + write.len();
    // A power cut can turn new sectors into zeros. Directly after a record, zeros would look like a later write, so
    // new blank sectors follow only a sector that ends with 0xff.
    let has_marker = start_after(end) < end.next_multiple_of(SECTOR_BYTES);
    let padded_end = match end > file_bytes && has_marker {
        true => end.next_multiple_of(step),
        false => end,
    };
    append(write, end, padded_end);
}

/// The padding that must overwrite a file of `file_bytes` from `offset` on, before it is truncated there.
///
/// A truncation first zeroes the rest of the last block, and then records the new length. After a power cut in between,
/// the zeros would look like a hole in the records that follow them. So this padding reaches beyond that block.
pub(super) fn before_truncation(offset: usize, file_bytes: usize) -> Vec<u8> {
    let beyond_the_block = offset.next_multiple_of(BLOCK_BYTES_MAX) + SECTOR_BYTES;
    let mut padding = Vec::new();
    append(&mut padding, offset, beyond_the_block.min(file_bytes));
    padding
}

/// Appends the padding for the offsets `from..to`, and for the rest of its last sector.
fn append(write: &mut Vec<u8>, from: usize, to: usize) {
    let (sector_end, length) = (from.next_multiple_of(SECTOR_BYTES), write.len());
    write.resize(length + start_after(from) - from, 0);
    write.resize(length + sector_end - from, FIRST_BYTE);
    for start in (sector_end..to).step_by(SECTOR_BYTES) {
        write.extend_from_slice(&blank_sector(start));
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
    // The record can end in a blank sector, if the last bytes of its checksum equal the first ones of that sector.
    let mut sectors = (offset - offset % SECTOR_BYTES..chunk.len()).step_by(SECTOR_BYTES);
    sectors
        .find(is_blank)
        .map_or(chunk.len(), |start| start.max(offset))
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

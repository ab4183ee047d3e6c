//! A page: consecutive rows encoded in one allocation.
//!
//! Pages are ordered by their first key. A prefix of that key is stored in the tree, so a search rarely reads
//! a page's bytes. [`super`] decides when pages are split and merged.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use equivalent::{Comparable, Equivalent};
use quorate_types::Revision;

use crate::keyspace::row::{Row, RowRef};
use crate::keyspace::storage::ScannedKey;

/// An immutable page with at least one row.
#[derive(Debug, Clone)]
pub(crate) struct Page {
    head: Head,
    /// The layout is: the length of the keys' common prefix, that prefix, the rows in key order, the offset
    /// of each row from the first, and the row count. Offsets and the count take two bytes each. A row is the
    /// length of its key's suffix, that suffix, its revisions and version, and its value.
    body: Arc<[u8]>,
}

/// The first bytes of a page's first key, padded with zeros. These bytes decide most comparisons, so a search
/// need not load the bodies of the pages that it skips. Without this, fetching and comparing keys took about
/// 28% of a replica's time while loading a million segments.
type Head = [u64; 3];

/// A key to search for among the pages.
pub(crate) struct SearchKey<'a> {
    head: Head,
    key: &'a [u8],
}

/// A key in two parts: the page's common prefix, and the suffix.
type SplitKey<'a> = [&'a [u8]; 2];

/// A row that is ready to be written into a page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EncodedRow<'a> {
    key: SplitKey<'a>,
    /// The revisions, the version and the value; see [`encode`].
    rest: &'a [u8],
}

const OFFSET_BYTES: usize = 2;

impl<'a> EncodedRow<'a> {
    pub(crate) fn new(key: &'a [u8], rest: &'a [u8]) -> Self {
        Self {
            key: [key, &[]],
            rest,
        }
    }

    fn key_length(self) -> usize {
        self.key[0].len() + self.key[1].len()
    }

    fn begins_with(self, start: &[u8]) -> bool {
        let (first, second) = start.split_at(start.len().min(self.key[0].len()));
        self.key[0].starts_with(first) && self.key[1].starts_with(second)
    }

    /// The size of the row and its offset, in a page whose keys have a common prefix of `shared` bytes.
    pub(crate) fn size(self, shared: usize) -> usize {
        let key = self.key_length() - shared;
        varint_len(key as u64) + key + self.rest.len() + OFFSET_BYTES
    }

    fn write(self, shared: usize, out: &mut Vec<u8>) {
        write_varint(out, (self.key_length() - shared) as u64);
        let [first, second] = self.key;
        let in_first = shared.min(first.len());
        out.extend_from_slice(&first[in_first..]);
        out.extend_from_slice(&second[shared - in_first..]);
        out.extend_from_slice(self.rest);
    }
}

/// The length of the common prefix of the keys. `rows` must be sorted.
pub(crate) fn shared_prefix_len(rows: &[EncodedRow<'_>]) -> usize {
    match rows {
        [] => 0,
        [only] => only.key_length(),
        [first, .., last] => common_prefix_len(first.key, last.key),
    }
}

fn common_prefix_len(one: SplitKey<'_>, other: SplitKey<'_>) -> usize {
    let pairs = one.into_iter().flatten().zip(other.into_iter().flatten());
    pairs.take_while(|(one, other)| one == other).count()
}

/// The size of a page that holds these rows, in bytes.
pub(crate) fn size(rows: &[EncodedRow<'_>]) -> usize {
    let shared = shared_prefix_len(rows);
    let each = rows.iter().map(|row| row.size(shared));
    varint_len(shared as u64) + shared + each.sum::<usize>() + OFFSET_BYTES
}

impl Page {
    pub(crate) fn reallocated(&self) -> Self {
        Self {
            head: self.head,
            body: self.body[..].into(),
        }
    }

    /// There must be at least one row. If there are more, they must fit the page size limit.
    pub(crate) fn new(rows: &[EncodedRow<'_>]) -> Self {
        let shared = shared_prefix_len(rows);
        let mut bytes = Vec::with_capacity(size(rows));
        write_varint(&mut bytes, shared as u64);
        if let Some(first) = rows.first() {
            bytes.extend(first.key.into_iter().flatten().take(shared));
        }
        let begin = bytes.len();
        let mut offsets = Vec::with_capacity(OFFSET_BYTES * rows.len());
        for row in rows {
            write_offset(&mut offsets, bytes.len() - begin);
            row.write(shared, &mut bytes);
        }
        bytes.extend_from_slice(&offsets);
        write_offset(&mut bytes, rows.len());
        Self::from_body(bytes)
    }

    fn from_body(bytes: Vec<u8>) -> Self {
        let mut page = Self {
            head: Head::default(),
            body: Arc::from(bytes),
        };
        page.head = head(page.key(0));
        page
    }

    /// Returns a copy with `new` inserted at index `at`. If `replaced`, the old row at `at` is removed.
    pub(crate) fn edited(&self, at: usize, replaced: bool, new: Option<EncodedRow<'_>>) -> Self {
        let (shared, area) = self.areas();
        let next = at + usize::from(replaced);
        if new.is_some_and(|new| !new.begins_with(shared)) {
            let mut rows = self.encoded_rows();
            rows.splice(at..next, new);
            return Self::new(&rows);
        }
        let (rows, end) = (self.len(), rows_end(area));
        let (from, to) = (row_start(area, at), row_start(area, next));
        let length = self.body.len() + new.map_or(0, |new| new.size(shared.len()));
        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(&self.body[..self.body.len() - area.len() + from]);
        let begin = bytes.len();
        if let Some(new) = new {
            new.write(shared.len(), &mut bytes);
        }
        let added = bytes.len() - begin;
        bytes.extend_from_slice(&area[to..end]);
        bytes.extend_from_slice(&area[end..end + OFFSET_BYTES * at]);
        if new.is_some() {
            write_offset(&mut bytes, from);
        }
        for row in next..rows {
            write_offset(&mut bytes, row_start(area, row) - to + from + added);
        }
        write_offset(&mut bytes, at + usize::from(new.is_some()) + rows - next);
        Self::from_body(bytes)
    }

    pub(crate) fn size(&self) -> usize {
        self.body.len()
    }

    /// An upper bound on the size of the page after inserting `new`.
    pub(crate) fn size_with(&self, new: EncodedRow<'_>) -> usize {
        let shared = self.areas().0;
        if new.begins_with(shared) {
            return self.size() + new.size(shared.len());
        }
        let new_prefix_len = common_prefix_len(new.key, [shared, &[]]);
        // Each key's suffix gets longer, and its length may need one more byte.
        let longer = (shared.len() - new_prefix_len + 1) * self.len();
        self.size() + longer + new.size(new_prefix_len)
    }

    /// The common prefix, and the rest of the page: rows, offsets and count.
    fn areas(&self) -> (&[u8], &[u8]) {
        split_key(&self.body)
    }

    pub(crate) fn len(&self) -> usize {
        row_count(&self.body)
    }

    /// The row at `at`, and its key.
    pub(crate) fn entry(&self, at: usize) -> (SplitKey<'_>, RowRef<'_>) {
        let EncodedRow { key, rest } = self.encoded_row(at);
        (key, decode(rest))
    }

    fn encoded_row(&self, at: usize) -> EncodedRow<'_> {
        let (shared, area) = self.areas();
        let (key, rest) = split_key(&area[row_start(area, at)..row_start(area, at + 1)]);
        EncodedRow {
            key: [shared, key],
            rest,
        }
    }

    fn key(&self, at: usize) -> SplitKey<'_> {
        self.encoded_row(at).key
    }

    /// Copies the row at `at`, so that it does not keep the page alive.
    pub(crate) fn copy(&self, at: usize) -> Arc<Row> {
        let (_, row) = self.entry(at);
        Arc::new(row.to_row(Bytes::copy_from_slice(row.value)))
    }

    /// The page's memory, for values that share it.
    pub(crate) fn shared_body(&self) -> Bytes {
        Bytes::from_owner(Arc::clone(&self.body))
    }

    /// A weak reference, to test whether the page is still in memory.
    #[cfg(test)]
    pub(crate) fn downgrade(&self) -> std::sync::Weak<[u8]> {
        Arc::downgrade(&self.body)
    }

    /// The index of a key, or the index at which it would be inserted.
    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let (shared, area) = self.areas();
        let (mut from, mut to, end) = (0, self.len(), rows_end(area));
        let Some(rest) = key.strip_prefix(shared) else {
            return Err(if key < shared { 0 } else { to });
        };
        while from < to {
            let middle = usize::midpoint(from, to);
            let start = read_offset(area, end + OFFSET_BYTES * middle);
            match split_key(&area[start..]).0.cmp(rest) {
                Ordering::Less => from = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => to = middle,
            }
        }
        Err(from)
    }

    pub(crate) fn encoded_rows(&self) -> Vec<EncodedRow<'_>> {
        (0..self.len()).map(|at| self.encoded_row(at)).collect()
    }
}

fn read_offset(area: &[u8], at: usize) -> usize {
    usize::from(u16::from_be_bytes([area[at], area[at + 1]]))
}

fn row_count(area: &[u8]) -> usize {
    read_offset(area, area.len() - OFFSET_BYTES)
}

fn rows_end(area: &[u8]) -> usize {
    area.len() - OFFSET_BYTES * (row_count(area) + 1)
}

/// The offset of the row at index `at`, or the end of the rows if there is none.
fn row_start(area: &[u8], at: usize) -> usize {
    match rows_end(area) {
        end if at < row_count(area) => read_offset(area, end + OFFSET_BYTES * at),
        end => end,
    }
}

fn write_offset(out: &mut Vec<u8>, offset: usize) {
    out.extend_from_slice(&(offset as u16).to_be_bytes());
}

/// Encodes a row without its key.
pub(crate) fn encode(row: &Row) -> Vec<u8> {
    let created = row.create_revision.0;
    let numbers = [created, row.mod_revision.0.wrapping_sub(created), row.version];
    let length = numbers.into_iter().map(varint_len).sum::<usize>();
    let mut bytes = Vec::with_capacity(length + row.value.len());
    for number in numbers {
        write_varint(&mut bytes, number);
    }
    bytes.extend_from_slice(&row.value);
    bytes
}

fn decode(mut rest: &[u8]) -> RowRef<'_> {
    let created = read_varint(&mut rest);
    let modified = created.wrapping_add(read_varint(&mut rest));
    let version = read_varint(&mut rest);
    RowRef {
        value: rest,
        create_revision: Revision(created),
        mod_revision: Revision(modified),
        version,
        lease: 0,
    }
}

/// Splits a length-prefixed key from the bytes that follow it.
fn split_key(mut bytes: &[u8]) -> (&[u8], &[u8]) {
    let length = read_varint(&mut bytes);
    bytes.split_at(length as usize)
}

/// Writes a LEB128 varint.
fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn varint_len(number: u64) -> usize {
    number.checked_ilog2().unwrap_or(0) as usize / 7 + 1
}

fn read_varint(bytes: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let Some((byte, rest)) = bytes.split_first() {
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
        shift += 7;
    }
    number
}

/// Packs the first bytes of a key into big-endian `u64`s, which compare quickly and in byte order.
fn head([first, second]: SplitKey<'_>) -> Head {
    let mut words = [[0; 8]; 3];
    let bytes = words.as_flattened_mut();
    let in_first = first.len().min(bytes.len());
    let in_second = second.len().min(bytes.len() - in_first);
    bytes[..in_first].copy_from_slice(&first[..in_first]);
    bytes[in_first..in_first + in_second].copy_from_slice(&second[..in_second]);
    words.map(u64::from_be_bytes)
}

pub(crate) fn join_key([first, second]: SplitKey<'_>) -> ScannedKey {
    let mut key = ScannedKey::from(first);
    key.extend(second);
    key
}

/// Compares a plain key with a split one.
fn compare(key: &[u8], with: SplitKey<'_>) -> Ordering {
    let (first, second) = key.split_at(key.len().min(with[0].len()));
    first.cmp(with[0]).then_with(|| second.cmp(with[1]))
}

impl<'a> SearchKey<'a> {
    pub(crate) fn new(key: &'a [u8]) -> Self {
        Self {
            head: head([key, &[]]),
            key,
        }
    }
}

impl Comparable<Page> for SearchKey<'_> {
    fn compare(&self, page: &Page) -> Ordering {
        let heads = self.head.cmp(&page.head);
        heads.then_with(|| compare(self.key, page.key(0)))
    }
}

impl Equivalent<Page> for SearchKey<'_> {
    fn equivalent(&self, page: &Page) -> bool {
        self.compare(page).is_eq()
    }
}

impl PartialEq for Page {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Page {}

impl PartialOrd for Page {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Page {
    fn cmp(&self, other: &Self) -> Ordering {
        let heads = self.head.cmp(&other.head);
        heads.then_with(|| compare(&join_key(self.key(0)), other.key(0)))
    }
}

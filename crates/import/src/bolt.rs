//! A read-only walker of bbolt files, as little-endian machines write them.
//!
//! The file is not trusted. Each page is read at most once and its elements may not overlap, so time and
//! memory are bounded by the file size. The free list is not needed, and etcd does not write one.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use crate::error::{ImportError, damaged};

pub(crate) const MAGIC: u32 = 0xED0C_DAED;
pub(crate) const VERSION: u32 = 2;
pub(crate) const PAGE_HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_BYTES: usize = 16;
/// The size of a meta page up to the end of its checksum.
const META_BYTES: usize = 80;
pub(crate) const BRANCH_PAGE: u16 = 1;
pub(crate) const LEAF_PAGE: u16 = 2;
/// The size of a bucket's root page id and sequence number. An inline bucket's page follows them.
const BUCKET_HEADER_BYTES: usize = 16;

/// The number of leading bytes that [`has_magic`] needs.
pub(crate) const MAGIC_END: usize = PAGE_HEADER_BYTES + 4;

/// Whether a file that starts with these bytes is a bbolt file.
pub(crate) fn has_magic(start: &[u8]) -> bool {
    field(start, PAGE_HEADER_BYTES).map(u32::from_le_bytes) == Some(MAGIC)
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

struct Meta {
    page_bytes: u64,
    root: u64,
    /// The first page that is not in use.
    pages: u64,
    transaction: u64,
}

impl Meta {
    fn parse(page: &[u8; META_BYTES]) -> Option<Self> {
        let read_u32 = |at| field(page, at).map(u32::from_le_bytes);
        let read_u64 = |at| field(page, at).map(u64::from_le_bytes);
        let page_bytes = read_u32(24)?;
        let is_valid = has_magic(page)
            && read_u32(20)? == VERSION
            && (512..=1 << 20).contains(&page_bytes)
            && read_u64(72)? == fnv1a(&page[PAGE_HEADER_BYTES..72]);
        is_valid.then_some(Self {
            page_bytes: page_bytes.into(),
            root: read_u64(32)?,
            pages: read_u64(56)?,
            transaction: read_u64(64)?,
        })
    }
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

/// A B+tree of keys and values.
pub(crate) enum Bucket {
    /// The id of the bucket's root page.
    Paged(u64),
    /// The only page of a small bucket, which is stored in its parent.
    Inline(Vec<u8>),
}

impl Bucket {
    fn parse(value: &[u8]) -> Option<Self> {
        match u64::from_le_bytes(field(value, 0)?) {
            0 => Some(Self::Inline(value.get(BUCKET_HEADER_BYTES..)?.to_vec())),
            root => Some(Self::Paged(root)),
        }
    }
}

enum Node<'a> {
    Branch(Vec<u64>),
    Leaf(Vec<(&'a [u8], &'a [u8])>),
}

impl<'a> Node<'a> {
    fn parse(page: &'a [u8]) -> Option<Self> {
        let count = usize::from(u16::from_le_bytes(field(page, 10)?));
        let elements = (0..count).map(|index| PAGE_HEADER_BYTES + index * ELEMENT_BYTES);
        match u16::from_le_bytes(field(page, 8)?) {
            BRANCH_PAGE if count > 0 => {
                let children = elements.map(|at| field(page, at + 8).map(u64::from_le_bytes));
                children.collect::<Option<_>>().map(Self::Branch)
            }
            LEAF_PAGE => {
                let read_u32 = |at| usize::try_from(u32::from_le_bytes(field(page, at)?)).ok();
                let mut end = PAGE_HEADER_BYTES + count * ELEMENT_BYTES;
                let entries = elements.map(|at| {
                    // bbolt writes the keys and values back to back, after the elements.
                    let start = at.checked_add(read_u32(at + 4)?).filter(|start| *start == end)?;
                    let middle = start.checked_add(read_u32(at + 8)?)?;
                    end = middle.checked_add(read_u32(at + 12)?)?;
                    Some((page.get(start..middle)?, page.get(middle..end)?))
                });
                entries.collect::<Option<_>>().map(Self::Leaf)
            }
            _ => None,
        }
    }
}

pub(crate) struct BoltReader<R> {
    file: R,
    meta: Meta,
    visited: HashSet<u64>,
}

impl BoltReader<File> {
    pub(crate) fn open_path(path: &Path) -> Result<Self, ImportError> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        Self::open(file, bytes)
    }
}

impl<R: Read + Seek> BoltReader<R> {
    /// Reads the meta pages of a file of `bytes` bytes.
    ///
    /// bbolt falls back to the older meta page if the newer one is invalid. That would lose a transaction
    /// without notice, so both must be valid here.
    pub(crate) fn open(mut file: R, bytes: u64) -> Result<Self, ImportError> {
        let require_size = |expected: u64| match bytes < expected {
            true => Err(ImportError::Truncated { bytes, expected }),
            false => Ok(()),
        };
        let mut read_meta = |at: u64| -> Result<Meta, ImportError> {
            require_size(at + META_BYTES as u64)?;
            let mut page = [0; META_BYTES];
            file.seek(SeekFrom::Start(at))?;
            file.read_exact(&mut page)?;
            Meta::parse(&page).ok_or_else(|| damaged("a meta page is invalid"))
        };
        let first = read_meta(0)?;
        let second = read_meta(first.page_bytes)?;
        let meta = match second.transaction > first.transaction {
            true => second,
            false => first,
        };
        require_size(meta.pages.saturating_mul(meta.page_bytes))?;
        Ok(Self {
            file,
            meta,
            visited: HashSet::new(),
        })
    }

    /// The id of the last transaction. Every commit increments it.
    pub(crate) fn transaction(&self) -> u64 {
        self.meta.transaction
    }

    /// The size of the pages in use. The file can be longer.
    pub(crate) fn database_bytes(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// The top-level buckets by name.
    pub(crate) fn buckets(&mut self) -> Result<BTreeMap<Vec<u8>, Bucket>, ImportError> {
        let mut buckets = BTreeMap::new();
        self.walk(Bucket::Paged(self.meta.root), |name, value| {
            let bucket = Bucket::parse(value).ok_or_else(|| damaged("a bucket's header is invalid"))?;
            buckets.insert(name.to_vec(), bucket);
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Visits the keys and values of a bucket in ascending order.
    pub(crate) fn walk(
        &mut self,
        bucket: Bucket,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let mut pending = vec![bucket];
        // bbolt has no empty keys, so every valid key sorts after this initial value.
        let mut previous = Vec::new();
        while let Some(next) = pending.pop() {
            let page = match next {
                Bucket::Paged(id) => self.read_page(id)?,
                Bucket::Inline(page) => page,
            };
            match Node::parse(&page).ok_or_else(|| damaged("a page has invalid elements"))? {
                Node::Branch(children) => pending.extend(children.into_iter().rev().map(Bucket::Paged)),
                Node::Leaf(entries) => {
                    for (key, value) in entries {
                        if key <= previous.as_slice() {
                            return Err(damaged("the keys of a bucket are out of order"));
                        }
                        key.clone_into(&mut previous);
                        visit(key, value)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads a page with its overflow pages.
    fn read_page(&mut self, id: u64) -> Result<Vec<u8>, ImportError> {
        let Meta {
            page_bytes, pages, ..
        } = self.meta;
        if !(2..pages).contains(&id) {
            return Err(damaged(format!("page {id} is out of range")));
        }
        let mut page = Vec::new();
        self.file.seek(SeekFrom::Start(id * page_bytes))?;
        self.append(&mut page, page_bytes)?;
        let overflow = field(&page, 12).map_or(0, |count| u64::from(u32::from_le_bytes(count)));
        if field(&page, 0).map(u64::from_le_bytes) != Some(id) || overflow >= pages - id {
            return Err(damaged(format!("page {id} has an invalid header")));
        }
        if !(id..=id + overflow).all(|id| self.visited.insert(id)) {
            return Err(damaged(format!("page {id} is used twice")));
        }
        self.append(&mut page, overflow * page_bytes)?;
        Ok(page)
    }

    fn append(&mut self, page: &mut Vec<u8>, bytes: u64) -> Result<(), ImportError> {
        let start = page.len();
        let bytes = usize::try_from(bytes).map_err(|_| damaged("a page is too large"))?;
        page.resize(start + bytes, 0);
        Ok(self.file.read_exact(&mut page[start..])?)
    }
}

//! Writes a bbolt file in one pass, from buckets whose keys arrive in ascending order.

use std::io::{self, BufWriter, Write};

use crate::bolt::{BRANCH_PAGE, ELEMENT_BYTES, LEAF_PAGE, MAGIC, PAGE_HEADER_BYTES, VERSION, fnv1a};

pub(crate) const PAGE_BYTES: usize = 4_096;
/// The id of a written file's last transaction. In bbolt's own files, it is that of a database without buckets.
pub(crate) const LAST_TRANSACTION: u64 = 1;
const META_PAGE: u16 = 4;
const FREELIST_PAGE: u16 = 16;
/// The id of the free list's page, which follows the two meta pages.
const FREELIST_ID: u64 = 2;
/// The flag of a leaf element whose value is a bucket.
const BUCKET_ELEMENT: u32 = 1;

/// A key and its value.
pub(crate) type Entry = (Vec<u8>, Vec<u8>);
/// The first key in a page's subtree, and the page's id.
type Child = (Vec<u8>, u64);

/// What the meta pages at the start of the file record. It is known only after the last page.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Header {
    root: u64,
    pages: u64,
}

impl Header {
    pub(crate) fn database_bytes(self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Writes the first pages of the file.
    pub(crate) fn write(self, file: impl Write) -> io::Result<()> {
        BoltWriter::new(file, self)?.file.flush()
    }
}

pub(crate) struct BoltWriter<W: Write> {
    file: BufWriter<W>,
    next_page: u64,
    /// The name and header of each finished bucket.
    buckets: Vec<Entry>,
}

impl<W: Write> BoltWriter<W> {
    /// `file` must be empty. It is valid only with the header that [`Self::finish`] returns: pass that of an
    /// identical earlier pass, or [write](Header::write) it afterwards.
    pub(crate) fn new(file: W, header: Header) -> io::Result<Self> {
        let mut writer = Self {
            file: BufWriter::with_capacity(64 * PAGE_BYTES, file),
            next_page: 0,
            buckets: Vec::new(),
        };
        for transaction in [0, LAST_TRANSACTION] {
            let mut meta = [MAGIC, VERSION, PAGE_BYTES as u32, 0]
                .map(u32::to_le_bytes)
                .concat();
            meta.extend(
                [header.root, 0, FREELIST_ID, header.pages, transaction]
                    .map(u64::to_le_bytes)
                    .concat(),
            );
            meta.extend(fnv1a(&meta).to_le_bytes());
            writer.page(META_PAGE, 0, &meta)?;
        }
        writer.page(FREELIST_PAGE, 0, &[])?;
        Ok(writer)
    }

    pub(crate) fn bucket(&mut self, name: &str, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
        let root = self.tree(entries, 0)?;
        let header = [root, 0].map(u64::to_le_bytes).concat();
        self.buckets.push((name.into(), header));
        Ok(())
    }

    /// Writes the list of buckets.
    pub(crate) fn finish(mut self) -> io::Result<Header> {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort_unstable();
        let root = self.tree(buckets, BUCKET_ELEMENT)?;
        self.file.flush()?;
        let pages = self.next_page;
        Ok(Header { root, pages })
    }

    /// Writes a B+tree from its leaves up, and returns its root page.
    fn tree(&mut self, entries: impl IntoIterator<Item = Entry>, flags: u32) -> io::Result<u64> {
        let mut level = Vec::new();
        let (mut leaf, mut bytes) = (Vec::new(), PAGE_HEADER_BYTES);
        for (key, value) in entries {
            let entry_bytes = ELEMENT_BYTES + key.len() + value.len();
            if !leaf.is_empty() && bytes + entry_bytes > PAGE_BYTES {
                level.push(self.leaf(&leaf, flags)?);
                leaf.clear();
                bytes = PAGE_HEADER_BYTES;
            }
            bytes += entry_bytes;
            leaf.push((key, value));
        }
        level.push(self.leaf(&leaf, flags)?);
        while level.len() > 1 {
            level = self.parents(&level)?;
        }
        Ok(level[0].1)
    }

    /// Writes the branch pages above `children`. Each page gets at least two children, or bbolt panics when
    /// it rebalances.
    fn parents(&mut self, mut children: &[Child]) -> io::Result<Vec<Child>> {
        let key_bytes_max = children.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
        let per_page = ((PAGE_BYTES - PAGE_HEADER_BYTES) / (ELEMENT_BYTES + key_bytes_max)).max(3);
        let mut parents = Vec::new();
        while !children.is_empty() {
            let count = match children.len() == per_page + 1 {
                true => per_page - 1,
                false => per_page.min(children.len()),
            };
            let (page, rest) = children.split_at(count);
            parents.push(self.branch(page)?);
            children = rest;
        }
        Ok(parents)
    }

    fn leaf(&mut self, entries: &[Entry], flags: u32) -> io::Result<Child> {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (index, (key, value)) in entries.iter().enumerate() {
            // The key's offset is relative to the element itself.
            let offset = (entries.len() - index) * ELEMENT_BYTES + data.len();
            for word in [flags, narrow(offset)?, narrow(key.len())?, narrow(value.len())?] {
                elements.extend(word.to_le_bytes());
            }
            data.extend_from_slice(key);
            data.extend_from_slice(value);
        }
        let id = self.page(LEAF_PAGE, entries.len(), &[elements, data].concat())?;
        Ok((
            entries.first().map(|(key, _)| key.clone()).unwrap_or_default(),
            id,
        ))
    }

    fn branch(&mut self, children: &[Child]) -> io::Result<Child> {
        let (mut elements, mut keys) = (Vec::new(), Vec::new());
        for (index, (key, id)) in children.iter().enumerate() {
            let offset = (children.len() - index) * ELEMENT_BYTES + keys.len();
            elements.extend(narrow::<u32>(offset)?.to_le_bytes());
            elements.extend(narrow::<u32>(key.len())?.to_le_bytes());
            elements.extend(id.to_le_bytes());
            keys.extend_from_slice(key);
        }
        let id = self.page(BRANCH_PAGE, children.len(), &[elements, keys].concat())?;
        Ok((children[0].0.clone(), id))
    }

    /// Writes the next page, with as many overflow pages as `body` needs, and returns its id.
    fn page(&mut self, kind: u16, count: usize, body: &[u8]) -> io::Result<u64> {
        let (id, bytes) = (self.next_page, PAGE_HEADER_BYTES + body.len());
        let pages = bytes.div_ceil(PAGE_BYTES);
        self.file.write_all(&id.to_le_bytes())?;
        self.file.write_all(&kind.to_le_bytes())?;
        self.file.write_all(&narrow::<u16>(count)?.to_le_bytes())?;
        self.file.write_all(&narrow::<u32>(pages - 1)?.to_le_bytes())?;
        self.file.write_all(body)?;
        self.file
            .write_all(&[0; PAGE_BYTES][..pages * PAGE_BYTES - bytes])?;
        self.next_page += pages as u64;
        Ok(id)
    }
}

fn narrow<T: TryFrom<usize>>(number: usize) -> io::Result<T> {
    T::try_from(number).map_err(|_| io::Error::other("a record is too large for bbolt"))
}

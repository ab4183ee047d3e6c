//! The log's files. The log is one sequence of records, split into *chunks* so that a purge can delete whole files.
//! Each chunk is named after the offset of its first byte in the whole log, and only the last one is written.
//!
//! [`inspect`](super::inspect) tells an unfinished write from damage by two rules that hold here:
//!
//! - A chunk is written only after its predecessor is durable.
//! - A record is written only at the end of a chunk's records, where the file ends or has [`padding`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::directory::{replace_file, sync_directory};
use super::record::{Record, UnknownKind};
use super::space::Space;
use super::{descriptors, padding, permissions};
use crate::error::{OpenError, is_full};

/// The most memory that the write buffer keeps after a large batch.
const BUFFER_BYTES_KEPT: usize = 1024 * 1024;
/// After the volume had no room for a new chunk, the log grows by this much before the next attempt.
const CHUNK_RETRY_BYTES: u64 = 1024 * 1024;

#[derive(Clone)]
pub(super) struct Chunk {
    pub(super) path: PathBuf,
    /// Offset of its first byte in the whole log.
    pub(super) start: u64,
    pub(super) bytes: u64,
    pub(super) inode: u64,
}

/// The chunks in `directory`, oldest first.
pub(super) fn list_chunks(directory: &Path) -> Result<Vec<Chunk>, OpenError> {
    let io_error = |error| OpenError::io("reading", directory, error);
    let mut chunks = Vec::new();
    for file in fs::read_dir(directory).map_err(io_error)? {
        let file = file.map_err(io_error)?;
        let name = file.file_name();
        let Some(name) = name.to_str().filter(|name| name.starts_with("r-")) else {
            continue;
        };
        let found = file.metadata().map_err(io_error)?;
        let path = file.path();
        let digits: String = name.chars().filter(char::is_ascii_digit).collect();
        match digits.parse().ok().filter(|start| file_name(*start) == name) {
            Some(start) => chunks.push(Chunk {
                path,
                start,
                bytes: found.len(),
                inode: found.ino(),
            }),
            // Skipping this file could skip the newest entries.
            None => {
                return Err(OpenError::LogDamaged {
                    path,
                    offset: 0,
                    what: "its name is not a valid chunk name".to_owned(),
                });
            }
        }
    }
    chunks.sort_by_key(|chunk| chunk.start);
    Ok(chunks)
}

/// For example `r-00_000_000_000_008_388_700.wal`.
fn file_name(start: u64) -> String {
    let mut digits = format!("{start:020}");
    for at in (2..20).step_by(3).rev() {
        digits.insert(at, '_');
    }
    format!("r-{digits}.wal")
}

/// Writes a whole log into the empty `directory` of a replacement that is being built.
pub(super) fn write_log(
    directory: &Path,
    records: impl IntoIterator<Item = Record>,
) -> Result<(), OpenError> {
    let mut bytes = Vec::new();
    records.into_iter().for_each(|record| record.encode(&mut bytes));
    replace_file(&directory.join(file_name(0)), &bytes)
        .map_err(|error| OpenError::io("writing", directory, error))
}

/// What the log's thread shares with the background check.
pub(super) struct SharedChunks {
    durable: Mutex<Vec<Chunk>>,
    /// Makes the next flush begin a new chunk.
    pub(super) wants_new_chunk: AtomicBool,
}

impl SharedChunks {
    /// The chunks and their synced sizes. A chunk leaves this list before its file is removed.
    pub(super) fn durable(&self) -> MutexGuard<'_, Vec<Chunk>> {
        self.durable.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The open chunks of a log. After an error they must be dropped, which writes nothing.
pub(super) struct ChunkFiles {
    directory: PathBuf,
    /// By offset. They stay open, so that a read cannot fail for lack of file descriptors.
    files: BTreeMap<u64, File>,
    /// The offset up to which the files are written.
    written: u64,
    /// The offset at which the last file ends, with its padding.
    padded: u64,
    /// The records that follow `written`.
    buffer: Vec<u8>,
    /// No new chunk begins before this offset. It is raised when the volume has no room for a new file.
    next_chunk_from: u64,
    pub(super) shared: Arc<SharedChunks>,
    /// Returns once `directory` is the one that the store has locked.
    pub(super) wait_for_directory: Box<dyn Fn() -> io::Result<()> + Send>,
    pub(super) space: Space,
}

impl ChunkFiles {
    /// Opens chunks that end with a whole record, and removes the empty ones that a crash left after them.
    pub(super) fn open(directory: &Path, mut chunks: Vec<Chunk>) -> io::Result<Self> {
        while let Some(empty) = chunks.pop_if(|chunk| chunk.bytes == 0) {
            fs::remove_file(empty.path)?;
        }
        // A removed chunk must not reappear once its predecessor has grown past its offset.
        sync_directory(directory)?;
        let mut files = BTreeMap::new();
        for chunk in &chunks {
            let file = File::options().read(true).write(true).open(&chunk.path)?;
            files.insert(chunk.start, file);
        }
        let written = chunks.last().map_or(0, |last| last.start + last.bytes);
        Ok(Self {
            directory: directory.to_owned(),
            files,
            written,
            padded: written,
            buffer: Vec::new(),
            next_chunk_from: 0,
            wait_for_directory: Box::new(|| Ok(())),
            space: Space::default(),
            shared: Arc::new(SharedChunks {
                durable: Mutex::new(chunks),
                wants_new_chunk: AtomicBool::new(false),
            }),
        })
    }

    pub(super) fn end_offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files
            .keys()
            .next()
            .map_or(0, |start| self.end_offset() - start)
    }

    fn last_chunk_bytes(&self) -> u64 {
        self.files
            .keys()
            .next_back()
            .map_or(0, |start| self.end_offset() - start)
    }

    /// Whether file descriptors are too scarce for another chunk, so that the last one must grow beyond its size.
    /// The remaining ones are for the next snapshot, without which no chunk can be purged and closed.
    fn must_save_descriptors(&self) -> bool {
        self.files.len() >= descriptors::RESERVED_FOR_CHUNKS && descriptors::only_reserve_is_left()
    }

    /// Adds a record to the last chunk. It stays in memory until the next sync.
    pub(super) fn push(&mut self, record: &Record) {
        record.encode(&mut self.buffer);
    }

    /// Makes all records durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let Some((start, file)) = self.files.last_key_value() else {
            return Ok(());
        };
        (self.wait_for_directory)()?;
        let end = self.end_offset();
        if !self.buffer.is_empty() {
            let in_chunk = |offset: u64| (offset - start) as usize;
            padding::pad(&mut self.buffer, in_chunk(self.written), in_chunk(self.padded));
        }
        // Each attempt writes the same bytes to the same place, so nothing ever follows a partial record.
        let write = || file.write_all_at(&self.buffer, self.written - start);
        self.space.retry_while_full(self.buffer.len() as u64, write)?;
        file.sync_data()?;
        // A sync also succeeds on a deleted file, so check the directory again before the write is acknowledged.
        (self.wait_for_directory)()?;
        (self.written, self.padded) = (end, self.padded.max(self.end_offset()));
        if let Some(last) = self.shared.durable().last_mut() {
            last.bytes = self.written - last.start;
        }
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        Ok(())
    }

    /// Makes all records durable, and ends the last chunk with them.
    pub(super) fn sync_without_padding(&mut self) -> io::Result<()> {
        self.sync()?;
        if let Some((start, file)) = self.files.last_key_value()
            && self.padded > self.written
        {
            let truncate = || file.set_len(self.written - start);
            self.space.retry_while_full(0, truncate)?;
            file.sync_data()?;
            self.padded = self.written;
        }
        Ok(())
    }

    /// Makes all records durable, and adds an empty chunk whose name is durable too.
    pub(super) fn add_chunk(&mut self) -> io::Result<()> {
        self.sync_without_padding()?;
        self.create_chunk()?;
        sync_directory(&self.directory)
    }

    /// Like [`Self::add_chunk`], if the last chunk has `chunk_bytes`. Returns whether it added one. If the volume has
    /// no room for another file, the last chunk grows instead.
    pub(super) fn add_chunk_if_due(&mut self, chunk_bytes: u64) -> io::Result<bool> {
        let is_due = self.last_chunk_bytes() >= chunk_bytes && self.end_offset() >= self.next_chunk_from;
        if !is_due || self.must_save_descriptors() {
            return Ok(false);
        }
        self.sync_without_padding()?;
        match self.create_chunk() {
            Err(error) if is_full(&error) => {
                self.next_chunk_from = self.written + CHUNK_RETRY_BYTES;
                Ok(false)
            }
            created => created
                .and_then(|()| sync_directory(&self.directory))
                .map(|()| true),
        }
    }

    /// Like [`Self::add_chunk`], if the background check has asked for it. Returns whether it added one.
    pub(super) fn add_requested_chunk(&mut self) -> io::Result<bool> {
        if !self.shared.wants_new_chunk.swap(false, Ordering::Relaxed) {
            return Ok(false);
        }
        self.sync_without_padding()?;
        // The last chunk is still usable, so this failure need not stop the store.
        if let Err(error) = self.create_chunk() {
            tracing::warn!(%error, "could not begin a new chunk of the log");
            return Ok(false);
        }
        sync_directory(&self.directory).map(|()| true)
    }

    fn create_chunk(&mut self) -> io::Result<()> {
        let (start, path) = (self.written, self.directory.join(file_name(self.written)));
        let file = self.space.create_file(|| permissions::create_new(&path))?;
        let inode = file.metadata()?.ino();
        self.files.insert(start, file);
        self.shared.durable().push(Chunk {
            path,
            start,
            bytes: 0,
            inode,
        });
        Ok(())
    }

    /// Removes the chunks at these offsets. Each removal is synced before the next, because a power cut that
    /// kept only a later one would leave a gap in the log.
    pub(super) fn remove(&mut self, starts: impl Iterator<Item = u64>) -> io::Result<()> {
        for start in starts {
            (self.wait_for_directory)()?;
            self.shared.durable().retain(|chunk| chunk.start != start);
            match fs::remove_file(self.directory.join(file_name(start))) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            // Close the chunk first, because the sync may need its descriptor.
            self.files.remove(&start);
            descriptors::refill();
            sync_directory(&self.directory)?;
        }
        Ok(())
    }

    pub(super) fn reader(&self) -> ChunkReader<'_> {
        ChunkReader {
            files: &self.files,
            current: None,
        }
    }
}

/// Reads records that have been synced. Neighbouring records share one read of the file.
pub(super) struct ChunkReader<'a> {
    files: &'a BTreeMap<u64, File>,
    /// The offset of the chunk that was read last, and its input.
    current: Option<(u64, CountingReader<'a>)>,
}

impl ChunkReader<'_> {
    pub(super) fn read(&mut self, offset: u64) -> io::Result<Result<Record, UnknownKind>> {
        let chunk = self.files.range(..=offset).next_back();
        let (&start, mut file) = chunk.ok_or(io::ErrorKind::NotFound)?;
        let in_chunk = offset - start;
        let input = match &mut self.current {
            Some((current, input)) if *current == start => {
                input
                    .input
                    .seek_relative(in_chunk.wrapping_sub(input.position).cast_signed())?;
                input.position = in_chunk;
                input
            }
            current => {
                file.seek(SeekFrom::Start(in_chunk))?;
                &mut current.insert((start, CountingReader::new(file, in_chunk))).1
            }
        };
        Record::decode(input)
    }
}

/// A buffered file that knows its offset without a system call.
pub(super) struct CountingReader<'a> {
    input: BufReader<&'a File>,
    pub(super) position: u64,
}

impl<'a> CountingReader<'a> {
    pub(super) fn new(file: &'a File, position: u64) -> Self {
        let input = BufReader::with_capacity(64 * 1024, file);
        Self { input, position }
    }
}

impl Read for CountingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.position += read as u64;
        Ok(read)
    }
}

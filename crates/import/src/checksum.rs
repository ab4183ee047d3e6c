//! Computes the SHA-256 checksum that ends an etcd snapshot file.

use std::io::{self, Read, Seek, Write};

use sha2::{Digest, Sha256};

pub(crate) const CHECKSUM_BYTES: u64 = 32;
const CHUNK_BYTES: u64 = 256 * 1024;

/// Hashes what it writes.
pub(crate) struct HashingWriter<'a> {
    out: &'a mut dyn Write,
    hasher: Sha256,
}

impl<'a> HashingWriter<'a> {
    pub(crate) fn new(out: &'a mut dyn Write) -> Self {
        let hasher = Sha256::new();
        Self { out, hasher }
    }

    /// Appends the checksum.
    pub(crate) fn finish(self) -> io::Result<()> {
        self.out.write_all(&self.hasher.finalize())
    }
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Hashes the first `total` bytes, reporting the count so far to `progress`. The file is left at `total`.
pub(crate) fn hash(
    file: &mut (impl Read + Seek),
    total: u64,
    progress: &mut dyn FnMut(u64),
) -> io::Result<[u8; 32]> {
    file.rewind()?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; total.min(CHUNK_BYTES) as usize];
    let mut done = 0;
    while done < total {
        let chunk = &mut buffer[..(total - done).min(CHUNK_BYTES) as usize];
        file.read_exact(chunk)?;
        hasher.update(&*chunk);
        done += chunk.len() as u64;
        progress(done);
    }
    Ok(hasher.finalize().into())
}

//! Reads a file of which the device cannot read some blocks.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::error::is_device_error;

const BLOCK_BYTES: u64 = 4096;

/// Returns zeros for each unreadable block. The checksums then treat it like any other damage.
pub(super) struct ZeroBadBlocks<F> {
    /// `None` if the device cannot even open the file.
    file: Option<F>,
    offset: u64,
    length: u64,
}

impl ZeroBadBlocks<File> {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (file, length) = match File::open(path) {
            Err(error) if is_device_error(&error) => (None, 0),
            opened => (Some(opened?), fs::metadata(path)?.len()),
        };
        Ok(Self {
            file,
            offset: 0,
            length,
        })
    }
}

impl<F: FileExt> Read for ZeroBadBlocks<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(file) = &self.file else {
            return Ok(0);
        };
        let in_block = (BLOCK_BYTES - self.offset % BLOCK_BYTES).min(self.length - self.offset);
        let count = buffer.len().min(in_block as usize);
        match file.read_exact_at(&mut buffer[..count], self.offset) {
            Err(error) if is_device_error(&error) => buffer[..count].fill(0),
            read => read?,
        }
        self.offset += count as u64;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    /// A file of sevens. Each read that includes the byte at this offset fails.
    struct FailsAt(u64, Errno);

    impl FileExt for FailsAt {
        fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
            if (offset..offset + buffer.len() as u64).contains(&self.0) {
                return Err(io::Error::from_raw_os_error(self.1.raw_os_error()));
            }
            buffer.fill(7);
            Ok(buffer.len())
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn read(file: FailsAt) -> io::Result<Vec<u8>> {
        let reader = ZeroBadBlocks {
            file: Some(file),
            offset: 0,
            length: 10_000,
        };
        io::BufReader::with_capacity(65_536, reader).bytes().collect()
    }

    #[test]
    fn a_device_error_costs_one_block_and_any_other_error_fails_the_read() {
        for (bad, lost) in [(0, 0..4096), (5000, 4096..8192), (9999, 8192..10_000)] {
            let mut want = vec![7; 10_000];
            want[lost].fill(0);
            assert_eq!(read(FailsAt(bad, Errno::IO)).ok(), Some(want));
            assert!(read(FailsAt(bad, Errno::NOMEM)).is_err());
        }
    }
}

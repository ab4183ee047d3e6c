//! The combined snapshot: one file that both etcd and Quorate restore.
//!
//! ```text
//! etcd database | Quorate backup | zeros up to a page boundary | SHA-256 of everything before
//! ```
//!
//! The backup follows the database's last page. etcd therefore does not count it against its quota, leaves it
//! out of its own snapshots, and overwrites it as the database grows. The backup is valid only until bbolt's
//! first commit, so a file that etcd has changed never brings it back.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use bytes::Bytes;
use quorate_machine::StateImage;

use crate::bolt::BoltReader;
use crate::bolt_writer::{BoltWriter, Header, LAST_TRANSACTION, PAGE_BYTES};
use crate::checksum::{CHECKSUM_BYTES, HashingWriter, hash};
use crate::error::{ImportError, damaged};
use crate::export::write_buckets;

/// The bucket that holds the backup's size. etcd keeps it, so it also shows where a database came from.
pub(crate) const BUCKET: &str = "quorate";
const BACKUP_BYTES_KEY: &[u8] = b"backupBytes";

/// A combined snapshot whose size is known. bbolt's first pages describe the whole database, so the file is
/// encoded twice: once to measure it, and once to stream it. Both steps block the calling thread.
#[derive(Debug)]
pub struct CombinedSnapshot<'a> {
    image: &'a StateImage,
    header: Header,
    backup_bytes: u64,
    /// See [`ExportSummary::lost_passwords`](crate::ExportSummary::lost_passwords). The backup has them.
    pub lost_passwords: Vec<String>,
}

impl<'a> CombinedSnapshot<'a> {
    /// Measures the file for `image` and its `backup`. `sink` discards what it gets, or fails to cancel.
    pub fn measure(
        image: &'a StateImage,
        backup: impl Iterator<Item = Bytes>,
        sink: &mut dyn Write,
    ) -> io::Result<Self> {
        let backup_bytes = write_chunks(backup, sink)?;
        let (header, lost_passwords) = write_database(image, backup_bytes, Header::default(), sink)?;
        Ok(Self {
            image,
            header,
            backup_bytes,
            lost_passwords,
        })
    }

    /// The size of the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        padded(self.header.database_bytes() + self.backup_bytes) + CHECKSUM_BYTES
    }

    /// Writes the file. `backup` must be the one that was measured.
    pub fn write(&self, backup: impl Iterator<Item = Bytes>, out: &mut dyn Write) -> io::Result<()> {
        let mut out = HashingWriter::new(out);
        let (header, _) = write_database(self.image, self.backup_bytes, self.header, &mut out)?;
        let backup_bytes = write_chunks(backup, &mut out)?;
        if (header, backup_bytes) != (self.header, self.backup_bytes) {
            return Err(io::Error::other("the snapshot differs from the measured one"));
        }
        out.write_all(&[0; PAGE_BYTES][..(padded(backup_bytes) - backup_bytes) as usize])?;
        out.finish()
    }
}

fn padded(bytes: u64) -> u64 {
    bytes.next_multiple_of(PAGE_BYTES as u64)
}

fn write_chunks(chunks: impl Iterator<Item = Bytes>, out: &mut dyn Write) -> io::Result<u64> {
    chunks
        .map(|chunk| out.write_all(&chunk).map(|()| chunk.len() as u64))
        .sum()
}

fn write_database(
    image: &StateImage,
    backup_bytes: u64,
    header: Header,
    out: &mut dyn Write,
) -> io::Result<(Header, Vec<String>)> {
    let mut bolt = BoltWriter::new(out, header)?;
    let summary = write_buckets(image, &mut bolt, &mut |_| {})?;
    bolt.bucket(
        BUCKET,
        [(BACKUP_BYTES_KEY.to_vec(), backup_bytes.to_be_bytes().to_vec())],
    )?;
    Ok((bolt.finish()?, summary.lost_passwords))
}

/// The position of the backup in a bbolt file. `None` if it never had one, or if etcd has changed it.
pub(crate) fn locate_backup(mut file: impl Read + Seek) -> Result<Option<Range<u64>>, ImportError> {
    let bytes = file.seek(SeekFrom::End(0))?;
    let mut bolt = BoltReader::open(file, bytes)?;
    if bolt.transaction() != LAST_TRANSACTION {
        return Ok(None);
    }
    let Some(bucket) = bolt.buckets()?.remove(BUCKET.as_bytes()) else {
        return Ok(None);
    };
    let mut size = None;
    bolt.walk(bucket, |key, value| {
        if key == BACKUP_BYTES_KEY {
            size = <[u8; 8]>::try_from(value).ok().map(u64::from_be_bytes);
        }
        Ok(())
    })?;
    // The limit rules out overflows.
    let size = size.filter(|size| *size < u64::MAX / 4);
    let size = size.ok_or_else(|| damaged("the size of its backup is invalid"))?;
    let start = bolt.database_bytes();
    Ok(Some(start..start + size))
}

/// Verifies a whole combined snapshot, and returns the position of its backup. `None` for other bbolt files.
pub fn find_backup(mut file: impl Read + Seek) -> Result<Option<Range<u64>>, ImportError> {
    let Some(backup) = locate_backup(&mut file)? else {
        return Ok(None);
    };
    let (bytes, expected) = (file.seek(SeekFrom::End(0))?, padded(backup.end) + CHECKSUM_BYTES);
    if bytes < expected {
        return Err(ImportError::Truncated { bytes, expected });
    }
    let computed = hash(&mut file, bytes - CHECKSUM_BYTES, &mut |_| {})?;
    let mut stored = [0; 32];
    file.read_exact(&mut stored)?;
    if stored != computed {
        return Err(ImportError::WrongChecksum);
    }
    Ok(Some(backup))
}

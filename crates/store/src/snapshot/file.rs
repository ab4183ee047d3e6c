//! Reads and verifies a standalone snapshot file, outside any data directory.
//!
//! The file may end with the padding and SHA-256 trailer that etcd's tools expect ([`super::trailer`]), which
//! is verified too.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Take};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::format::{Frame, FrameReader, ReadError};
use super::meta::{Snapshot, SnapshotMeta};
use super::trailer;
use crate::error::SnapshotError;

const BUFFER_BYTES: usize = 256 * 1024;

/// An iterator over the records of a snapshot file.
///
/// A record is returned only after its block's checksum has been verified. The iterator ends either after
/// verifying the checksum of the whole file, or after returning an error.
#[derive(Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    format: u16,
    meta: SnapshotMeta,
    /// `None` after the end, or after an error.
    frames: Option<FrameReader<BufReader<Take<File>>>>,
    buffered: std::vec::IntoIter<Bytes>,
    summary: Option<Snapshot>,
}

impl SnapshotFile {
    /// Opens a file and reads its header. Opening and iterating both block. Fails with [`SnapshotError::Io`]
    /// if the file cannot be read, and with another error if it is not a snapshot in a supported format.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        Self::open_part(path, None)
    }

    /// Like [`Self::open`], for a snapshot that occupies `part` of the file. `None` means all of it.
    pub fn open_part(path: &Path, part: Option<Range<u64>>) -> Result<Self, SnapshotError> {
        let opened = File::open(path).and_then(|mut file| {
            if let Some(part) = part {
                file.seek(SeekFrom::Start(part.start))?;
                let length = part.end - part.start;
                return Ok((file.take(length), length));
            }
            let found = file.metadata()?;
            match found.is_dir() {
                true => Err(io::ErrorKind::IsADirectory.into()),
                false => Ok((file.take(u64::MAX), found.len())),
            }
        });
        let (file, length) = opened.map_err(|error| SnapshotError::io(path, error))?;
        let input = BufReader::with_capacity(BUFFER_BYTES, file);
        let frames = match trailer::may_be_present(length) {
            true => FrameReader::with_trailer(input),
            false => FrameReader::new(input),
        };
        let frames = frames.map_err(|error| snapshot_error(path, error))?;
        Ok(Self {
            path: path.to_owned(),
            format: frames.format(),
            meta: frames.meta().clone(),
            frames: Some(frames),
            buffered: Vec::new().into_iter(),
            summary: None,
        })
    }

    /// The file's format version.
    #[must_use]
    pub fn format(&self) -> u16 {
        self.format
    }

    /// The file's header.
    #[must_use]
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// The snapshot's description, once the whole file has been read and verified.
    #[must_use]
    pub fn summary(&self) -> Option<&Snapshot> {
        self.summary.as_ref()
    }
}

impl Iterator for SnapshotFile {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.buffered.next() {
                return Some(Ok(record));
            }
            let mut frames = self.frames.take()?;
            match frames.next() {
                Ok(Frame::Records(records)) => {
                    self.buffered = records.into_iter();
                    self.frames = Some(frames);
                }
                Ok(Frame::End(end)) => self.summary = Some(end),
                Err(error) => return Some(Err(snapshot_error(&self.path, error))),
            }
        }
    }
}

fn snapshot_error(path: &Path, error: ReadError) -> SnapshotError {
    match error {
        ReadError::Invalid(error) => error,
        ReadError::Io(error) => SnapshotError::io(path, error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

    use super::super::{Encoder, EtcdTrailer};
    use super::*;

    fn encode_file(records: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        let mut encoder = Encoder::new(SnapshotMeta::default(), &mut out);
        for record in records {
            encoder.push(record, &mut out).unwrap();
        }
        encoder.finish(Some(7), &mut out);
        out
    }

    #[test]
    fn end_is_reported_only_after_the_whole_file_is_verified() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let whole = encode_file(&[b"one", b"two"]);
        fs::write(&path, &whole).unwrap();
        let mut file = SnapshotFile::open(&path).unwrap();
        let records: Vec<Bytes> = file.by_ref().map(Result::unwrap).collect();
        assert_eq!(records, [&b"one"[..], b"two"]);
        let end = file.summary().unwrap();
        assert_eq!(
            (end.records, end.digest, end.id.bytes),
            (2, Some(7), whole.len() as u64)
        );
        for cut in 24..whole.len() {
            fs::write(&path, &whole[..cut]).unwrap();
            let Ok(mut file) = SnapshotFile::open(&path) else {
                continue;
            };
            assert!(file.by_ref().any(|record| record.is_err()), "cut at {cut}");
            assert!(file.next().is_none() && file.summary().is_none(), "cut at {cut}");
        }
    }

    fn read(path: &Path, bytes: &[u8]) -> Result<Vec<Bytes>, String> {
        fs::write(path, bytes).unwrap();
        let mut file = SnapshotFile::open(path).map_err(|error| error.to_string())?;
        let records: Result<Vec<Bytes>, _> = file.by_ref().collect();
        assert_eq!(file.summary().is_some(), records.is_ok());
        records.map_err(|error| error.to_string())
    }

    #[test]
    fn the_etcdctl_trailer_is_accepted_and_verified() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let snapshot = encode_file(&[b"one", b"two"]);
        let mut trailer = EtcdTrailer::new();
        trailer.update(&snapshot);
        let whole = [&snapshot[..], &trailer.finish()].concat();
        assert_eq!(read(&path, &whole).unwrap(), [&b"one"[..], b"two"]);
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1 << (at % 8);
            assert!(read(&path, &flipped).is_err(), "flipped a bit in byte {at}");
        }
        for cut in 0..whole.len() {
            // The only valid truncation removes exactly the trailer.
            assert_eq!(
                read(&path, &whole[..cut]).is_ok(),
                cut == snapshot.len(),
                "cut at {cut}"
            );
        }
        let longer = [&whole[..], &[0; 512]].concat();
        assert!(read(&path, &longer).unwrap_err().contains("trailing bytes"));
        let mut other = EtcdTrailer::new();
        other.update(b"something else");
        other.update(&vec![0; snapshot.len() - 14]);
        let swapped = [&snapshot[..], &other.finish()].concat();
        assert!(read(&path, &swapped).unwrap_err().contains("trailing bytes"));
    }

    #[test]
    fn a_file_without_a_trailer_is_accepted_even_if_its_length_suggests_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let empty_len = encode_file(&[b""]).len();
        let padding = (512 + 32 - empty_len % 512) % 512;
        let snapshot = encode_file(&[vec![7; padding].as_slice()]);
        assert_eq!(snapshot.len() % 512, 32);
        assert_eq!(read(&path, &snapshot).unwrap(), [vec![7; padding]]);
    }

    #[test]
    fn read_error_names_the_path() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path().to_owned(), dir.path().join("none")] {
            let error = SnapshotFile::open(&path).unwrap_err().to_string();
            assert!(error.contains(&path.display().to_string()), "{error}");
        }
    }
}

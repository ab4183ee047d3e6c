//! The backup that a command reads: a file, a pipe, or standard input.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use quorate::unstable::backup::{BackupError, SNAPSHOT_MAGIC};
use quorate_import::is_bbolt_file;
use quorate_types::format_error_chain;
use tempfile::NamedTempFile;

use super::temporary::io_failure;
use crate::exit::Failure;

/// Enough to tell the type of a file.
const START_BYTES: u64 = 4_096;
/// A stream may be endless, and its copy takes disk space.
const STREAM_BYTES_MAX: u64 = 64 << 30;

pub(super) enum BackupSource<'a> {
    File(&'a Path),
    /// A copy of a pipe or of standard input, because the readers need a file.
    Stream {
        copy: NamedTempFile,
        name: String,
    },
}

impl<'a> BackupSource<'a> {
    /// Opens `path`, where `-` means standard input. A stream is copied to the temporary directory or,
    /// if that is read-only, as in a pod, to the parent of `data_dir`.
    pub(super) fn open(path: &'a Path, data_dir: Option<&Path>) -> Result<Self, Failure> {
        if path.as_os_str() == "-" {
            if io::stdin().is_terminal() {
                return Err(Failure::Usage(
                    "standard input is a terminal; pipe a backup in, or name a file".to_owned(),
                ));
            }
            return Self::copy_of(io::stdin().lock(), "standard input".to_owned(), data_dir);
        }
        if !fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo()) {
            return Ok(Self::File(path));
        }
        let pipe = File::open(path).map_err(|error| io_failure("open", path, &error))?;
        Self::copy_of(pipe, path.display().to_string(), data_dir)
    }

    fn copy_of(stream: impl Read, name: String, data_dir: Option<&Path>) -> Result<Self, Failure> {
        let copy = NamedTempFile::new().or_else(|error| {
            data_dir
                .and_then(Path::parent)
                .map_or(Err(error), NamedTempFile::new_in)
        });
        match copy.and_then(|mut copy| Ok((spool(stream, &mut copy, STREAM_BYTES_MAX)?, copy))) {
            Ok((0..=STREAM_BYTES_MAX, copy)) => Ok(Self::Stream { copy, name }),
            Ok(_) => Err(Failure::Failed(format!(
                "{name} has more than {} GiB; store it in a file, and name that",
                STREAM_BYTES_MAX >> 30
            ))),
            Err(error) => Err(Failure::Failed(format!(
                "cannot copy {name} to a temporary file: {error}; set TMPDIR to a writable directory"
            ))),
        }
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::File(path) => path,
            Self::Stream { copy, .. } => copy.path(),
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Stream { name, .. } => name.clone(),
        }
    }

    /// The command's error for a failure to read or restore this backup.
    pub(super) fn failure(&self, error: &BackupError) -> Failure {
        let line = match self {
            Self::File(_) => format_error_chain(error),
            Self::Stream { copy, name } => {
                format_error_chain(error).replace(&copy.path().display().to_string(), name)
            }
        };
        match error {
            BackupError::List(_) => Failure::Usage(line),
            _ => Failure::Failed(line),
        }
    }
}

/// Copies up to one byte more than `bytes_max`, and returns the number of bytes. Of a stream that is no backup, it
/// copies only the start, which the readers reject as they would the whole.
fn spool(stream: impl Read, copy: &mut NamedTempFile, bytes_max: u64) -> io::Result<u64> {
    let (mut stream, mut start) = (stream.take(bytes_max + 1), Vec::new());
    stream.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    copy.write_all(&start)?;
    let rest = match start.starts_with(SNAPSHOT_MAGIC) || is_bbolt_file(copy.path()) {
        true => io::copy(&mut stream, copy.as_file_mut())?,
        false => 0,
    };
    Ok(start.len() as u64 + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_stream_is_copied_only_in_part() {
        // A page header, and then bbolt's magic number.
        let etcd = [&[0; 16][..], &0xED0C_DAED_u32.to_le_bytes()].concat();
        for (start, want) in [
            (&b""[..], START_BYTES),
            (&SNAPSHOT_MAGIC[..], 10_001),
            (&etcd[..], 10_001),
        ] {
            let mut copy = NamedTempFile::new().unwrap();
            assert_eq!(
                spool(Read::chain(start, io::repeat(0)), &mut copy, 10_000).unwrap(),
                want
            );
            assert_eq!(fs::metadata(copy.path()).unwrap().len(), want);
        }
    }
}

//! The backup that a command reads: a file, a pipe, or standard input.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use quorate::unstable::backup::BackupError;
use quorate_types::format_error_chain;
use tempfile::NamedTempFile;

use super::temporary::io_failure;
use crate::exit::Failure;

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

    fn copy_of(mut stream: impl Read, name: String, data_dir: Option<&Path>) -> Result<Self, Failure> {
        let copy = NamedTempFile::new().or_else(|error| {
            data_dir
                .and_then(Path::parent)
                .map_or(Err(error), NamedTempFile::new_in)
        });
        match copy.and_then(|mut copy| io::copy(&mut stream, copy.as_file_mut()).map(|_| copy)) {
            Ok(copy) => Ok(Self::Stream { copy, name }),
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

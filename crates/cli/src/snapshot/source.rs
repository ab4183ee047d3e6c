//! The backup that a command reads: a file, or standard input.

use std::io::{self, IsTerminal};
use std::path::Path;

use quorate::backup::BackupError;
use quorate_types::format_error_chain;
use tempfile::NamedTempFile;

use crate::exit::Failure;

pub(super) enum BackupSource<'a> {
    File(&'a Path),
    /// A copy of standard input, because the readers need a file.
    Stdin(NamedTempFile),
}

impl<'a> BackupSource<'a> {
    /// Opens `path`, where `-` means standard input. Standard input is copied to the temporary directory or,
    /// if that is read-only, as in a pod, to the parent of `data_dir`.
    pub(super) fn open(path: &'a Path, data_dir: Option<&Path>) -> Result<Self, Failure> {
        if path.as_os_str() != "-" {
            return Ok(Self::File(path));
        }
        if io::stdin().is_terminal() {
            return Err(Failure::Usage(
                "standard input is a terminal; pipe a backup in, or name a file".to_owned(),
            ));
        }
        let copy = NamedTempFile::new().or_else(|error| {
            data_dir
                .and_then(Path::parent)
                .map_or(Err(error), NamedTempFile::new_in)
        });
        let copy =
            copy.and_then(|mut copy| io::copy(&mut io::stdin().lock(), copy.as_file_mut()).map(|_| copy));
        copy.map(Self::Stdin).map_err(|error| {
            Failure::Failed(format!(
                "cannot copy standard input to a temporary file: {error}; set TMPDIR to a writable directory"
            ))
        })
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::File(path) => path,
            Self::Stdin(copy) => copy.path(),
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Stdin(_) => "standard input".to_owned(),
        }
    }

    /// The command's error for a failure to read or restore this backup.
    pub(super) fn failure(&self, error: &BackupError) -> Failure {
        let line = match self {
            Self::File(_) => format_error_chain(error),
            Self::Stdin(copy) => {
                format_error_chain(error).replace(&copy.path().display().to_string(), "standard input")
            }
        };
        match error {
            BackupError::List(_) => Failure::Usage(line),
            _ => Failure::Failed(line),
        }
    }
}

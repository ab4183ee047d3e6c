//! Where a command's output goes. A link is followed, and only a regular file is ever replaced.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::temporary::io_failure;
use crate::exit::Failure;
use crate::output::stdout_file;

pub(super) enum Destination {
    /// `-`, or a link such as `/dev/stdout`.
    Stdout,
    Pipe,
    /// A path that is not a link.
    File(PathBuf),
}

impl Destination {
    /// Rejects a path that leads to neither a file nor a pipe, and an existing file unless `force` is set.
    pub(super) fn of(path: &Path, force: bool) -> Result<Self, Failure> {
        if path.as_os_str() == "-" {
            return Ok(Self::Stdout);
        }
        let name = path.display();
        if path.file_name().is_none() || path.is_dir() {
            return Err(Failure::Failed(format!(
                "{name} is not a file name; name a file in an existing directory"
            )));
        }
        let found = match fs::metadata(path) {
            Ok(found) => found,
            Err(error) if path.is_symlink() => return Err(io_failure("follow the link", path, &error)),
            Err(_) => return Ok(Self::File(path.to_owned())),
        };
        if path.is_symlink() && is_stdout(&found) {
            Ok(Self::Stdout)
        } else if found.file_type().is_fifo() {
            Ok(Self::Pipe)
        } else if !found.is_file() {
            Err(Failure::Failed(format!("{name} is neither a file nor a pipe")))
        } else if !force {
            Err(exists(path))
        } else {
            let resolved = path.canonicalize();
            resolved
                .map(Self::File)
                .map_err(|error| io_failure("follow the link", path, &error))
        }
    }
}

fn is_stdout(found: &Metadata) -> bool {
    let stdout = stdout_file().and_then(|stdout| stdout.metadata());
    stdout.is_ok_and(|stdout| (stdout.dev(), stdout.ino()) == (found.dev(), found.ino()))
}

fn exists(path: &Path) -> Failure {
    let name = path.display();
    Failure::Failed(format!(
        "{name} exists; name another file, or replace it with --force"
    ))
}

/// The command's error if a complete file cannot get its name, which another command may have taken meanwhile.
pub(super) fn persist_failure(path: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::AlreadyExists => exists(path),
        _ => io_failure("create", path, error),
    }
}

//! Writes a file as `NAME.tmp` and then renames it, so that it is either complete and durable, or absent.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::exit::Failure;

/// A file next to the target, removed on drop unless it was renamed.
pub(super) struct TempFile {
    pub(super) path: PathBuf,
}

impl TempFile {
    pub(super) fn for_target(path: &Path) -> Result<Self, Failure> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".tmp");
        let path = path.with_file_name(name);
        if path.is_dir() {
            let is_directory = io::ErrorKind::IsADirectory.into();
            return Err(io_failure("write", &path, &is_directory));
        }
        Ok(Self { path })
    }

    /// Creates the file with mode 0600. A leftover file is removed first, because it would keep its old mode.
    pub(super) fn create(&self) -> io::Result<File> {
        let _ = fs::remove_file(&self.path);
        File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.path)
    }

    /// Renames the file to `path`, and syncs the directory.
    pub(super) fn persist(&self, path: &Path) -> Result<(), Failure> {
        let directory = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        fs::rename(&self.path, path)
            .and_then(|()| File::open(directory)?.sync_all())
            .map_err(|error| io_failure("create", path, &error))
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // After `persist` the file no longer exists. Otherwise it is incomplete, and must be removed.
        let _ = fs::remove_file(&self.path);
    }
}

/// Rejects a path that is not a file name, and an existing file unless `force` is set.
pub(super) fn check_writable(path: &Path, force: bool) -> Result<(), Failure> {
    let name = path.display();
    if path.file_name().is_none() || path.is_dir() {
        return Err(Failure::Failed(format!(
            "{name} is not a file name; name a file in an existing directory"
        )));
    }
    if !force && path.symlink_metadata().is_ok() {
        return Err(Failure::Failed(format!(
            "{name} exists; name another file, or replace it with --force"
        )));
    }
    Ok(())
}

pub(super) fn io_failure(what: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("cannot {what} {}: {error}", path.display()))
}

//! Creates directories and files that only their owner can use: they hold all data and the auth token secret.
//!
//! sled creates its files with the process's umask, so the directory around them protects those.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use super::descriptors;

/// Creates a directory and its missing parents. An existing one keeps its mode.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(super) fn open_or_create(path: &Path) -> io::Result<File> {
    descriptors::open(|| options().read(true).open(path))
}

pub(super) fn create_file(path: &Path) -> io::Result<File> {
    descriptors::open(|| options().truncate(true).open(path))
}

pub(super) fn create_new(path: &Path) -> io::Result<File> {
    descriptors::open(|| options().read(true).create_new(true).open(path))
}

pub(super) fn any_user_can_enter(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0)
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    options
}

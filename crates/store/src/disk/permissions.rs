//! Creates directories and files that only their owner can use: they hold all data and the auth token secret.
//!
//! sled creates its files with the process's umask, so the directory around them protects those.
//!
//! What root creates belongs to the owner of the directory around it, so that a command under `sudo` does not lock
//! the replica's user out.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Mode, OFlags, openat};
use rustix::process::geteuid;

use super::descriptors;

/// Creates a directory and its missing parents. An existing one keeps its mode and its owner.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(path.ancestors().take_while(|ancestor| !ancestor.exists()));
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.into_iter().rev().for_each(inherit_owner);
    Ok(())
}

pub(super) fn open_or_create(path: &Path) -> io::Result<File> {
    open(path, options().read(true))
}

pub(super) fn create_file(path: &Path) -> io::Result<File> {
    open(path, options().truncate(true))
}

pub(super) fn create_new(path: &Path) -> io::Result<File> {
    open(path, options().read(true).create_new(true))
}

/// Returns the copy, which is not synced yet.
pub(super) fn copy_file(from: &Path, to: &Path) -> io::Result<File> {
    let mut copy = create_file(to)?;
    io::copy(&mut File::open(from)?, &mut copy)?;
    Ok(copy)
}

fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    let file = descriptors::open(|| options.open(path))?;
    inherit_owner(path);
    Ok(file)
}

/// If root runs this process and owns `path`, gives that to the owner of its directory.
pub(super) fn inherit_owner(path: &Path) {
    take_owner(path, File::metadata);
}

/// Like [`inherit_owner`], with the owner of `model`.
pub(super) fn copy_owner(path: &Path, model: &Path) {
    take_owner(path, |_| fs::symlink_metadata(model));
}

fn take_owner(path: &Path, model: impl FnOnce(&File) -> io::Result<Metadata>) {
    let (true, Some(parent), Some(name)) = (geteuid().is_root(), path.parent(), path.file_name()) else {
        return;
    };
    // The other user can change the directory meanwhile, so use descriptors, and follow no link.
    let change = || -> io::Result<()> {
        let parent = File::open(Path::new(".").join(parent))?;
        let owner = model(&parent)?;
        if owner.uid() == 0 {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(openat(&parent, name, flags, Mode::empty())?);
        let found = file.metadata()?;
        if found.uid() == 0 && (found.is_dir() || found.nlink() == 1) {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    };
    // A replica that runs as root must also work where root may not change owners, as in some containers.
    if let Err(error) = change() {
        tracing::debug!(path = %path.display(), %error, "cannot change the owner");
    }
}

pub(super) fn any_user_can_enter(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0)
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    options
}

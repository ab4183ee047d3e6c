//! The file behind standard output.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;

pub(crate) fn stdout_file() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// A shell creates the file of a redirection by its umask, which usually lets every user read it.
pub(crate) fn make_stdout_private() {
    if let Ok(file) = stdout_file()
        && file.metadata().is_ok_and(|found| found.is_file())
    {
        // Another user's file, or one on a file system without modes, stays as it is.
        let _ = file.set_permissions(Permissions::from_mode(0o600));
    }
}

//! A small tmpfs for tests of a full disk. It needs root.
//!
//! Power loss and disk errors are covered by the store's own tests.

use std::fs::{File, remove_file};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::error::KitError;

/// A mounted tmpfs. Dropping it unmounts it.
#[derive(Debug)]
pub struct Tmpfs {
    directory: TempDir,
}

impl Tmpfs {
    /// Mounts a file system of `mib` MiB.
    pub fn new(mib: u32) -> Result<Self, KitError> {
        let directory =
            TempDir::with_prefix("quorate-tmpfs-").map_err(|cause| KitError::file("/tmp", cause))?;
        let size = format!("size={mib}m");
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", &size, "quorate-tmpfs"])
            .arg(directory.path());
        let output = mount.output();
        let failed = |message: String| KitError::Command {
            command: format!("{mount:?}"),
            said: message,
        };
        let output = output.map_err(|error| failed(error.to_string()))?;
        if output.status.success() {
            Ok(Self { directory })
        } else {
            Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
        }
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    fn filler(&self) -> PathBuf {
        self.path().join("filler")
    }

    /// Fills all remaining space.
    pub fn fill(&self) -> Result<(), KitError> {
        let path = self.filler();
        let mut file = File::create(&path).map_err(|cause| KitError::file(&path, cause))?;
        let block = [0; 4096];
        loop {
            match file.write_all(&block) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(cause) => return Err(KitError::file(&path, cause)),
            }
        }
    }

    /// Frees the space that [`Self::fill`] used.
    pub fn free(&self) -> Result<(), KitError> {
        let path = self.filler();
        remove_file(&path).map_err(|cause| KitError::file(&path, cause))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // A lazy unmount detaches at once, even if a process still has files open there.
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.directory.path())
            .status();
    }
}

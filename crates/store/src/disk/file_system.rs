//! Asks the file system of a data directory about its space.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::fstatvfs;

/// An opening creates fewer files than this.
const INODES_MIN: u64 = 8;

/// The size of a file system, and what `df` shows as available.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct VolumeSize {
    pub(super) bytes: u64,
    pub(super) free: u64,
    pub(super) lacks_inodes: bool,
}

/// It holds an open directory, so that no call needs a file descriptor.
pub(super) struct FileSystem(File);

impl FileSystem {
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        File::open(directory).map(Self)
    }

    /// `None` if the file system reports no size.
    pub(super) fn size(&self) -> Option<VolumeSize> {
        let found = fstatvfs(&self.0).ok().filter(|found| found.f_blocks > 0)?;
        Some(VolumeSize {
            bytes: found.f_blocks.saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
            // btrfs has no limit, and reports 0 of 0.
            lacks_inodes: found.f_files > 0 && found.f_favail < INODES_MIN,
        })
    }

    /// Makes [`Self::size`] show the space of deleted files, which btrfs otherwise does half a minute later. No write
    /// relies on this, and an error stays for the next sync of the file that it concerns.
    pub(super) fn sync(&self) {
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::syncfs(&self.0);
    }
}

/// The space that a file takes. XFS allocates beyond the end of a growing file.
pub(super) fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * 512
}

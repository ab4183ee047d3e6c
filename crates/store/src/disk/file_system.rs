//! Reads the free space and the free inodes of a data directory's file system.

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
    /// `None` if the file system has no limit, as btrfs.
    pub(super) free_inodes: Option<u64>,
}

impl VolumeSize {
    pub(super) fn lacks_inodes(&self) -> bool {
        self.free_inodes.is_some_and(|free| free < INODES_MIN)
    }
}

/// A file system, held through an open directory, so that no call needs a new file descriptor.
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
            free_inodes: (found.f_files > 0).then_some(found.f_favail),
        })
    }

    /// Makes [`Self::size`] show the space of deleted files, which btrfs otherwise does half a minute later.
    ///
    /// An error can be ignored: no write relies on this sync, and the kernel reports the error again to the next sync
    /// of the affected file.
    pub(super) fn sync(&self) {
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::syncfs(&self.0);
    }
}

/// The space that a file takes. XFS allocates beyond the end of a growing file.
pub(super) fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * 512
}

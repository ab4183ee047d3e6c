//! File descriptors that are set aside, because an embedding program's connections can take all others.

use std::fs::File;
use std::io;

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use crate::files::open_files_max;

/// One reserve takes at most this fraction of a low limit.
const LIMIT_DIVISOR: usize = 8;

/// Open files that serve only to be closed when a descriptor is needed. It starts empty.
#[derive(Debug)]
pub struct DescriptorReserve {
    size: usize,
    files: Mutex<Vec<File>>,
}

impl DescriptorReserve {
    /// A reserve of up to `size` descriptors.
    #[must_use]
    pub const fn new(size: usize) -> Self {
        Self {
            size,
            files: Mutex::new(Vec::new()),
        }
    }

    fn files(&self) -> MutexGuard<'_, Vec<File>> {
        self.files.lock()
    }

    /// Takes free descriptors until the reserve is full, or none is left.
    pub fn refill(&self) {
        let size = self.size.min(open_files_max() / LIMIT_DIVISOR);
        let mut files = self.files();
        while files.len() < size
            && let Ok(file) = placeholder()
        {
            files.push(file);
        }
    }

    /// Frees one descriptor, which any thread may then get. Returns false if the reserve is empty.
    pub fn release_one(&self) -> bool {
        self.files().pop().is_some()
    }

    /// Whether the process has no free descriptor, while this reserve still has one.
    pub fn is_all_that_is_left(&self) -> bool {
        placeholder().is_err_and(|error| is_descriptor_shortage(&error)) && !self.files().is_empty()
    }
}

/// Whether the process or the system has reached its limit on open files.
#[must_use]
pub fn is_descriptor_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

fn placeholder() -> io::Result<File> {
    File::open("/dev/null")
}

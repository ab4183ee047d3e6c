//! How many files this process may open.

use rustix::process::{Resource, getrlimit};

/// Returns the process's current limit on open files, which includes sockets.
#[must_use]
pub fn open_files_max() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

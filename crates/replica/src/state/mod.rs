//! The state that this replica has applied: read-only views, watches, the quota and digests.

pub(crate) mod applied;
pub(crate) mod blocking;
pub(crate) mod deletes;
pub(crate) mod demand;
pub(crate) mod digests;
pub(crate) mod disk_space;
pub(crate) mod memory;
pub(crate) mod quota;
pub(crate) mod watch;

//! Saves the whole state of a running cluster to one file, and restores a new cluster from it.
//!
//! A backup is a snapshot file of `quorate-store`, whose first record names the cluster. It has a checksum
//! for every block and a digest of the state, so it can be verified without a cluster.
//!
//! A backup holds the state of one moment, with every write that was acknowledged before the request. A
//! restored replica has exactly that state, under a new cluster id.

mod error;
mod file;
mod loaded;
mod plan;
mod restore;
mod save;
mod sealed;
#[cfg(test)]
mod tests;

pub use error::BackupError;
pub use file::{BackupContents, cluster_of, inspect};
pub use loaded::LoadedBackup;
pub use restore::{Restored, restore};
pub use save::Backup;
pub use sealed::SealedBackup;

pub(crate) use restore::write_durably;

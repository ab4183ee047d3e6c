//! For the `quorate` binary, this crate's macros and this repository's tests only. Any release may change it.

pub use quorate_etcd::ETCD_RELEASE;
pub use quorate_replica::{ChangeReason, LeaderChange, Replica};

pub use crate::allocator::Allocator;
use crate::coordinator::Coordinator;
pub use crate::program::run::to_failure;
pub use crate::program::serve::{read_settings, run_replica, serve};
use crate::store::handle::KeyStore;
pub use crate::testing::pipes::PipeNetwork;

/// The replica inside `coordinator`.
#[must_use]
pub fn replica(coordinator: &Coordinator) -> &Replica {
    replica_of_store(&coordinator.0.context.store)
}

/// The replica from which `store` reads.
#[must_use]
pub fn replica_of_store(store: &KeyStore) -> &Replica {
    &store.replica
}

/// Inspects backup files and restores new clusters from them.
pub mod backup {
    pub use quorate_machine::Counts;
    pub use quorate_replica::{
        Backup, BackupContents, BackupError, LoadedBackup, Restored, cluster_of, inspect, restore,
    };
    pub use quorate_store::{SNAPSHOT_MAGIC, data_directory_around, mark_unfinished_restore};
}

/// Recovers from a permanent loss of quorum: turns a surviving replica's data directory into a cluster of
/// one. Also turns copies of a cluster's data directories into a separate cluster.
pub mod recovery {
    pub use quorate_replica::{ForkError, Forked, RecoverError, Recovered, Recovery};
    pub use quorate_store::{Identity, LogState, SalvageReport};
}

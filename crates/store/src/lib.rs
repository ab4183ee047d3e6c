//! The durable storage of one replica: its log, vote, snapshots, and the metadata of its data directory.
//!
//! An acknowledged write survives a crash of the process or the machine, and reads are verified against
//! checksums. A failed write causes a [`StoreFault`], which stops the replica.
//! [`DiskStore`] implements [`Store`] on files, and [`MemoryStore`] on a simulated disk that loses writes
//! that were not yet durable.
//!
//! The store does not interpret what it holds: an entry is a position, a kind and bytes; a membership is
//! bytes; a snapshot is a sequence of byte records.

mod disk;
mod error;
mod identity;
mod installation;
pub mod limits;
mod log_queue;
mod log_view;
mod memory;
mod metadata;
mod repair;
mod repairable;
mod snapshot;
mod stats;
mod store;
mod volume;

pub use disk::{
    DirectoryContents, DiskOptions, DiskStore, EtcdData, NewDirectory, OfflineDirectory, SalvageReport,
    current_thread_catches_panics, data_directory_around, mark_unfinished_restore,
};
pub use error::{OpenError, SnapshotError, StoreError, StoreFault};
pub use identity::Identity;
pub use installation::finish_installation;
pub use memory::{MemoryDamage, MemoryDisk, MemoryLatency, MemoryStore};
pub use metadata::{MembershipRecord, StoreMetadata};
pub use repair::{DIRECTORY_DISPLACED, Damage, Findings, Repair, Scrub, TornWrite};
pub use repairable::RepairableStore;
pub use snapshot::{
    Encoder as SnapshotEncoder, EtcdTrailer, MAGIC as SNAPSHOT_MAGIC, RECORDS_PER_WRITE, Snapshot,
    SnapshotFile, SnapshotId, SnapshotMeta, SnapshotReader, SnapshotReceiver, SnapshotRecords,
    SnapshotWriter,
};
pub use stats::StoreStats;
pub use store::{Entry, EntryKind, LogState, Store, Vote, WriteCallback};

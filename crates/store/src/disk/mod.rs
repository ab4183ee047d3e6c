//! The store on disk: the log, snapshot files, and metadata in sled and in a text file.

mod bad_blocks;
mod chunks;
mod directory;
mod etcd_data;
mod files;
mod inspect;
mod log;
mod log_index;
mod metadata_db;
mod misplaced;
mod offline;
mod open;
mod options;
mod permissions;
mod record;
mod remains;
mod replacement;
mod salvage;
mod scrub;
mod snapshot_dir;
mod snapshots;
mod staging;
mod store;
mod threads;
mod torn;
mod volume;

pub use etcd_data::EtcdData;
pub use misplaced::data_directory_around;
pub use offline::{DirectoryContents, OfflineDirectory};
pub use options::DiskOptions;
pub use salvage::SalvageReport;
pub use staging::NewDirectory;
pub use store::DiskStore;
pub use threads::current_thread_catches_panics;
pub(crate) use volume::DiskVolume;

//! What a replica needs from its store to find and repair damage. The replica decides when a repair is safe.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use quorate_host::BoxFuture;
use quorate_types::{Position, Term};

use crate::error::OpenError;
use crate::identity::Identity;

/// A data directory that cannot be opened as it is.
#[derive(Debug, Clone)]
pub struct Damage {
    /// The file, and what is wrong with it.
    pub what: String,
    /// The directory's replica.
    pub identity: Identity,
    /// The latest membership that can be read.
    pub membership: Option<Bytes>,
    /// Set if a power cut during the log's last write explains all of the damage.
    pub torn: Option<TornWrite>,
}

/// A last write of which a sector is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TornWrite {
    /// The term of the last vote before it.
    pub term: Term,
    /// The last entry before it.
    pub last: Option<Position>,
    /// The number of vote records that fit into it.
    pub votes_max: u64,
    /// Its readable part records that an entry after `last` is committed.
    pub is_committed: bool,
}

/// Repairs of a data directory. They replace the store's contents, so Raft must not have started.
pub trait Repair: Send + Sync {
    /// The damage that was found on opening. Until it is repaired, the store is empty and rejects writes.
    fn damage(&self) -> Option<Damage>;

    /// Atomically replaces the torn write with a vote for this replica in `term`. Keeps a copy of its bytes.
    fn drop_torn_write(&self, term: Term) -> BoxFuture<'_, Result<(), OpenError>>;

    /// Atomically moves all files into a subdirectory, and continues without data as `identity`.
    fn set_aside(&self, identity: Identity) -> BoxFuture<'_, Result<(), OpenError>>;

    /// The subdirectories that [`Self::set_aside`] has created and that still exist.
    fn kept(&self) -> BoxFuture<'_, Vec<PathBuf>>;

    /// How many more free bytes the disk needs to hold its data a second time.
    fn missing_space(&self) -> BoxFuture<'_, u64>;
}

/// What a replica reports while [`Scrub::is_displaced`].
pub const DIRECTORY_DISPLACED: &str = "the data directory was emptied, moved or replaced, so this replica writes and \
    acknowledges nothing. Move the directory back, or restart the replica to use what is there now; if files were \
    copied over it, first restore again into an empty directory. If no other replica has the data, save it from memory \
    with `etcdctl snapshot save FILE` before the restart";

/// The damage that one background check has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// What is wrong with the newest snapshot.
    pub snapshot: Option<String>,
    /// What is wrong with the log.
    pub log: Option<String>,
}

/// The background check of a running store. A finding never stops the store.
pub trait Scrub: Send + Sync {
    /// The shortest pause between two regular checks.
    fn interval(&self) -> Duration;

    /// Reads the log and the newest snapshot back, slowly, and verifies their checksums.
    fn check(&self) -> BoxFuture<'_, Findings>;

    /// Whether the last write or check found that the directory is no longer the one that the store has locked.
    /// Writes then wait, as on a stalled disk. Cheap.
    fn is_displaced(&self) -> bool {
        false
    }

    /// Continues the log in a new chunk, so that a purge can remove all earlier ones.
    fn begin_chunk(&self) -> BoxFuture<'_, ()>;
}

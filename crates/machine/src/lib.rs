//! Quorate's deterministic state machine: it applies commands, and returns results and row changes.
//!
//! [`Machine::apply`] depends only on the state and the entry, so replicas that apply the same log have the
//! same results, rows and digest. A [`Rejection`] is an ordinary result that rejects a command, while an
//! [`ApplyError`] stops the replica. The crate uses no clock, randomness, threads, files or network. Time
//! arrives as the timestamp of an entry, and randomness as a field of a command. When a timer expires, the
//! leader proposes a command.
//!
//! The etcd store is in `quorate-kv`, and the coordinator's state in `quorate-coordinator`. Here:
//! - `entry` decodes commands, and `dispatch` routes each to the etcd store or the coordinator.
//! - `clients` deduplicates writes by request id, and `outcome` encodes the results that it caches.
//! - `image` serves reads, `digest` hashes the whole state, and `snapshot` writes and restores it.

mod audit;
mod clients;
mod command;
mod digest;
mod dispatch;
mod entry;
mod error;
#[cfg(test)]
mod fixture;
mod image;
mod import;
mod machine;
mod memory;
mod outcome;
mod rejection;
mod reply;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod transaction;

pub use clients::{IdleClient, RequestId};
pub use command::Command;
pub use error::ApplyError;
pub use image::{Counts, StateImage};
pub use machine::{ApplyResult, DecodedEntry, Machine, Restorer};
pub use memory::DefragmentCursor;
pub use outcome::{decode_outcome, encode_outcome};
pub use rejection::Rejection;
pub use reply::{Outcome, Reply};
pub use snapshot::read::RestoreError;
pub use transaction::{CheckedTxn, OwnerCheck, RangeRead};

//! Writes the whole state as a stream of records, and restores it.
//!
//! A stream that is truncated, reordered, corrupt or spliced from two snapshots is rejected. The restored
//! state has the same digest as the written one.
//!
//! Each record is an envelope with one protobuf message, and holds a bounded batch of items. Only a single
//! row or cached result can exceed [`RECORD_BYTES`], and [`parts`] splits records that are too large for a
//! file. Other crates handle files, framing and Raft metadata.
//!
//! The order is: header, rows, changes, clients, cached results, evicted clients, trailer.

mod parts;
mod read;
mod record;
mod write;

pub use read::RestoreError;
pub(crate) use read::{Records, Trust, read};
pub(crate) use write::write;

/// Bytes of keys and values after which a record is full.
const RECORD_BYTES: usize = 64 * 1024;

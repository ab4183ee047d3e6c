//! Writes the whole state as a stream of records, and restores it.
//!
//! A stream that is truncated, reordered, corrupt or spliced from two snapshots is rejected. The restored
//! state has the same digest as the written one.
//!
//! Each record is an envelope with one protobuf message, and holds a bounded batch of items. Only a single
//! row or cached result can exceed 64 KiB, and [`parts`] splits records that are too large for a
//! file. Other crates handle files, framing and Raft metadata.
//!
//! The order is: header, rows, changes, clients, cached results, evicted clients, trailer.

mod keyspace;
pub(crate) mod parts;
pub(crate) mod read;
pub(crate) mod record;
pub(crate) mod size;
pub(crate) mod write;

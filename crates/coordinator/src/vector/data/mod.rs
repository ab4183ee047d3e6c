//! The data coordinator: segments, and the channels that their rows arrive through.
//!
//! From feature level (cluster version) 5 on, each shard's channel is assigned to one data node or waits for
//! one. Each reported row is in exactly one segment, and is counted once. No operation scans all segments:
//! unflushed, growing and dropped segments have indexes, and background jobs do bulk changes in steps.
//!
//! `segment` defines the state transitions, and `segment_tables` maintains the lookup tables. `assign`,
//! `flush` and `checkpoint` handle commands, and `read` serves reads.

pub(crate) mod assign;
pub(crate) mod audit;
pub(crate) mod binlog;
pub(crate) mod checkpoint;
pub(crate) mod command;
pub(crate) mod event;
pub(crate) mod flush;
pub(crate) mod purge_wait;
pub(crate) mod read;
pub(crate) mod segment;
pub(crate) mod segment_tables;
pub(crate) mod stored;
#[cfg(test)]
mod tests;

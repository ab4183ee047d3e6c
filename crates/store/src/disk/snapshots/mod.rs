//! Writes, reads and receives snapshot files.
//!
//! A file gets its final name only when it is complete and durable. A reader keeps its file open, so it is
//! unaffected when a newer snapshot is installed and the old file removed. Files are flushed every few
//! megabytes while they are written, so that a log flush never waits behind many dirty pages.

mod install;
mod read;
mod receive;
mod write;

pub(super) use read::Reader;
pub(super) use receive::Receiver;
pub(super) use write::Writer;

//! Handlers of commands that change several tables. `dispatch` routes each command to its handler.
//!
//! A handler returns a reply or a rejection. A rejection discards its writes.

pub(crate) mod alias;
pub(crate) mod assign;
mod blame;
pub(crate) mod channel;
pub(crate) mod collection;
pub(crate) mod compaction;
pub(crate) mod database;
pub(crate) mod dispatch;
pub(crate) mod drop_segments;
pub(crate) mod id;
pub(crate) mod index;
mod interruption;
pub(crate) mod job;
pub(crate) mod load;
pub(crate) mod partition;
pub(crate) mod pool;
pub(crate) mod report;
pub(crate) mod save_binlogs;
pub(crate) mod segment_event;
pub(crate) mod session;
pub(crate) mod timestamp;

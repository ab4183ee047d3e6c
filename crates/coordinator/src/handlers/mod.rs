//! Handlers of commands that change several tables. `dispatch` routes each command to its handler.
//!
//! A handler returns a reply or a rejection. A rejection discards its writes.

pub(crate) mod alias;
pub(crate) mod assign;
pub(crate) mod channel;
pub(crate) mod collection;
pub(crate) mod compaction;
mod copies;
mod crash;
pub(crate) mod database;
pub(crate) mod dispatch;
pub(crate) mod drop_segments;
mod edit;
mod health;
pub(crate) mod id;
pub(crate) mod index;
pub(crate) mod job;
mod legacy;
pub(crate) mod load;
pub(crate) mod partition;
mod payload;
pub(crate) mod pool;
pub(crate) mod report;
pub(crate) mod save_binlogs;
pub(crate) mod segment_event;
pub(crate) mod session;
mod timeout;
pub(crate) mod timestamp;
mod verdict;

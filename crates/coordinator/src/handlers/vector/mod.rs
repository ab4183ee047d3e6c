//! Handlers of the vector database's commands.

pub(crate) mod alias;
pub(crate) mod channel;
pub(crate) mod collection;
pub(crate) mod compaction;
pub(crate) mod database;
pub(crate) mod drop_segments;
pub(crate) mod index;
pub(crate) mod load;
pub(crate) mod partition;
pub(crate) mod save_binlogs;
pub(crate) mod segment_event;

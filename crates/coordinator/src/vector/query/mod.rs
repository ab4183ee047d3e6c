//! The query coordinator: which collections are served, in how many replicas, and by which groups of nodes.
//!
//! Each replica of a loaded collection has one work item for leading each shard, and one for serving each
//! flushed segment. Flushes, compactions, drops and finished indexes update these items in the same
//! transaction. Loading and releasing return at once. A background job then creates or retires the item of
//! each segment, with the same result whether a concurrent change to that segment comes before or after the
//! job's step.
//!
//! Rows stay served while segments change. The shard leader, which received the rows of a flushed segment,
//! serves them until a node has loaded it. In each replica, the inputs of a compaction are served until all
//! its outputs are loaded, and are then swapped in one log entry. A [`Handoff`] records this wait, and is
//! checked when a node reports that it has loaded a segment. With more than
//! [`REPLACED_SEGMENTS_MAX`](quorate_types::limits::REPLACED_SEGMENTS_MAX) segments, the swap does not wait.
//! Shard leaders are sent the resulting [`SegmentLocation`] of each segment.
//!
//! The planner chooses the nodes. Unlike in Milvus, a collection can be loaded without an index, and is then
//! searched slowly.
//!
//! `load` stores the loads, `handoff` handles segment changes, `segment_map` computes where each segment is
//! searched, `resource_group` also has the rebalancing setting, and `read` reports progress.

pub(crate) mod audit;
pub(crate) mod command;
pub(crate) mod handoff;
pub(crate) mod load;
pub(crate) mod partitions;
pub(crate) mod read;
pub(crate) mod resource_group;
pub(crate) mod row;
pub(crate) mod segment_map;
#[cfg(test)]
mod tests;

//! The query coordinator: which collections are served, in how many replicas, and by which groups of nodes.
//!
//! Each replica of a loaded collection has one work item for leading each shard, and one for serving each
//! flushed segment. Flushes, compactions, drops and finished indexes update these in their own transaction.
//! Loading and releasing return at once. A background job then reconciles each segment with the load, so a
//! segment that changes meanwhile ends up correct in either order.
//!
//! Rows stay served while segments change. The shard leader, which received the rows of a flushed segment,
//! serves them until a node has loaded it. In each replica, the inputs of a compaction are served until all
//! its outputs are loaded, and are then swapped in one entry. An [`Arrival`] records this wait, and is
//! checked when a node reports that it has loaded a segment. With more than
//! [`REPLACED_SEGMENTS_MAX`](quorate_types::limits::REPLACED_SEGMENTS_MAX) segments, the swap does not wait.
//! Shard leaders are sent the resulting [`Place`] of each segment.
//!
//! The planner chooses the nodes. Unlike in Milvus, a collection can be loaded without an index, and is then
//! searched slowly.
//!
//! `load` stores the loads, `arrival` handles segment changes, `view` computes where each segment is
//! searched, `group` has resource groups and the rebalancing setting, and `read` reports progress.

mod arrival;
mod audit;
mod command;
mod group;
pub(crate) mod load;
mod partitions;
mod read;
mod row;
pub(crate) mod view;

use crate::refusal::Refusal;
use crate::txn::Txn;

pub(crate) use arrival::{Arrival, arrived, index_changed, on_segment_event, waits};
pub(crate) use audit::QueryAudit;
pub use command::{
    LoadCollection, QueryCommand, QueryReply, ReleaseCollection, TransferNode, TransferReplicas,
};
pub use group::{Balance, DEFAULT_RESOURCE_GROUP, ResourceGroup};
pub(crate) use group::{balance, create_default, describe, group_of, groups, nodes_of};
pub use load::{Load, QueryReplica};
pub(crate) use load::{
    all_after, drop_collection, drop_partition, get, loaded, reconcile_next, release_next,
};
pub use partitions::LoadedPartitions;
pub use read::{LoadProgress, Served, ServedSegment, ShardLeader};
pub(crate) use read::{leaders, nodes, progress, segments};
pub use view::{Place, ShardSegment};

/// Executes a command on loads or resource groups.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &QueryCommand) -> Result<QueryReply, Refusal> {
    match command {
        QueryCommand::Load(command) => load::load(txn, command),
        QueryCommand::Release(command) => load::release(txn, command),
        QueryCommand::CreateResourceGroup { name } => group::create(txn, name),
        QueryCommand::DropResourceGroup { name } => group::drop_group(txn, name),
        QueryCommand::TransferNode(command) => group::transfer_node(txn, command),
        QueryCommand::TransferReplicas(command) => load::transfer(txn, command),
        QueryCommand::PauseBalance { paused } => Ok(group::pause_balance(txn, *paused)),
    }
}

#[cfg(test)]
mod tests;

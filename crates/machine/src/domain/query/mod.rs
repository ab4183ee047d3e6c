//! The query coordinator's duties: which collections are served, in how many replicas, and by which group of nodes.
//!
//! Promises: what is loaded has a leader for each shard of each replica and each flushed segment once in each replica, or looks for
//! somebody; so it goes on through flushes, compactions, drops and finished indexes, in the transaction of each. Loading and
//! releasing answer at once and are done by chores, which compare each segment with what is to be: a segment that changes while
//! they are under way is right whichever came first.
//!
//! Rows are served all the time while segments change. A flushed segment is served by its shard's leader, which has its rows as
//! it got them, until a node holds it. What a compaction replaced is served until all segments that replace it are held,
//! replica by replica, and changes places with them in one entry: an [`Arrival`] remembers what waits for what, and is looked at when a
//! node says that it holds a segment. With more than [`REPLACED_SEGMENTS_MAX`](quorate_types::limits::REPLACED_SEGMENTS_MAX) nobody
//! waits. What follows for each segment is its [`Place`], of which the leaders of shards are told.
//!
//! Left out on purpose: which node serves what; that is the planner's business. Nor is an index asked for before a collection is
//! loaded, as Milvus does: a segment without one is searched slowly.
//!
//! Where things are: `load` has what is loaded, `arrival` follows segments, `view` says where each is searched, `group` has resource groups
//! and the balance, `read` says how far it is.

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

pub(crate) use arrival::{Arrival, arrived, follow, index_changed, waits};
pub(crate) use audit::QueryAudit;
pub use command::{
    LoadCollection, QueryCommand, QueryReply, ReleaseCollection, TransferNode, TransferReplicas,
};
pub use group::{Balance, DEFAULT_RESOURCE_GROUP, ResourceGroup};
pub(crate) use group::{balance, create_default, describe, group_of, groups, nodes_of};
pub use load::{Load, QueryReplica};
pub(crate) use load::{all_after, drop_collection, drop_partition, empty_next, fit_next, get, loaded};
pub use partitions::LoadedPartitions;
pub use read::{LoadProgress, Served, ServedSegment, ShardLeader};
pub(crate) use read::{leaders, nodes, progress, segments};
pub use view::{Place, ShardSegment};

/// Decides a command on what is loaded and where.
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

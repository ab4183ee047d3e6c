//! Resource groups, which dedicate query nodes to certain replicas, and the setting that pauses rebalancing.
//!
//! As in Milvus (`internal/querycoordv2/meta/resource_manager.go`), the default group always exists, and a
//! group can be dropped only when it has no nodes and no replicas. Milvus transfers nodes by count, and lets
//! groups request them. Here a node is configured with its group, and an operator can transfer it by name.
//! The transfer is stored under that name, so it survives restarts.

use quorate_state::{Key, Rows, ScopedName, Table, TableTag, truncated};
use quorate_types::LogTime;
use quorate_types::limits::{RESOURCE_GROUPS_MAX, TRANSFERRED_NODES_MAX};

use super::command::{QueryReply, TransferNode};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::catalog::NameKind;
use crate::session::{self, Session, Worker, WorkerKind};
use crate::txn::Txn;
use crate::vector::catalog::name;

const GROUPS: Table<String, ResourceGroup> = Table::new(TableTag::ResourceGroup);
const TRANSFERS: Table<ScopedName<WorkerKind>, NodeTransfer> = Table::new(TableTag::NodeGroup);
const BALANCE: Table<(), BalanceSetting> = Table::new(TableTag::Balance);

/// The group that always exists, and that an empty name refers to. It contains the nodes that name no
/// group, or an unknown one.
pub const DEFAULT_RESOURCE_GROUP: &str = "__default_resource_group";

/// A group of query nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceGroup {
    /// The name, which is unique in the cluster.
    pub name: String,
    /// The number of replicas in the group, over all collections.
    pub replicas: u64,
    /// Log time of its creation.
    pub created_at: LogTime,
}

/// The group that an operator has transferred a query node to.
pub(crate) struct NodeTransfer {
    pub(crate) resource_group: String,
}

/// The setting for automatic rebalancing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BalanceSetting {
    /// Whether rebalancing is paused. Unassigned work is still placed, and draining nodes are still emptied.
    pub paused: bool,
    /// The log time at which `paused` last changed; 0 if it never has.
    pub since: LogTime,
}

fn or_default(name: &str) -> &str {
    if name.is_empty() {
        DEFAULT_RESOURCE_GROUP
    } else {
        name
    }
}

fn insert(txn: &mut Txn<'_>, name: &str) {
    let group = ResourceGroup {
        name: name.to_owned(),
        replicas: 0,
        created_at: txn.log_time,
    };
    GROUPS.put(txn, name, &group);
}

/// Creates the default group, when a cluster upgrade enables work assignment.
pub(crate) fn create_default(txn: &mut Txn<'_>) {
    insert(txn, DEFAULT_RESOURCE_GROUP);
}

pub(crate) fn create(txn: &mut Txn<'_>, name: &str) -> Result<QueryReply, Rejection> {
    name::check(NameKind::ResourceGroup, name)?;
    if GROUPS.has(txn, name) {
        return Err(Rejection::ResourceGroupExists {
            name: truncated(name),
        });
    }
    if groups(txn).count() >= RESOURCE_GROUPS_MAX {
        return Err(Rejection::ResourceGroupLimit);
    }
    insert(txn, name);
    Ok(QueryReply::ResourceGroupCreated)
}

pub(crate) fn drop_group(txn: &mut Txn<'_>, name: &str) -> Result<QueryReply, Rejection> {
    if or_default(name) == DEFAULT_RESOURCE_GROUP {
        return Err(Rejection::ResourceGroupIsDefault);
    }
    let Some(group) = GROUPS.get(txn, name) else {
        return Ok(QueryReply::ResourceGroupDropped { existed: false });
    };
    if group.replicas > 0 || nodes_of(txn, name).next().is_some() {
        return Err(Rejection::ResourceGroupNotEmpty {
            name: truncated(name),
        });
    }
    // Delete the transfers of offline nodes. If those nodes return, they join their configured group.
    let offline: Vec<_> = transferred(txn)
        .filter(|(_, group)| group == name)
        .map(|(node, _)| node)
        .collect();
    for ScopedName(kind, node) in offline {
        TRANSFERS.delete(txn, (kind, &node));
    }
    GROUPS.delete(txn, name);
    Ok(QueryReply::ResourceGroupDropped { existed: true })
}

pub(crate) fn transfer_node(txn: &mut Txn<'_>, command: &TransferNode) -> Result<QueryReply, Rejection> {
    let group = find(txn, &command.resource_group)?;
    let kind = WorkerKind::QueryNode;
    let session = session::of_worker(txn, kind, &command.node);
    let worker = session
        .ok_or_else(|| Rejection::QueryNodeNotFound {
            name: truncated(&command.node),
        })?
        .worker;
    let key = (kind, worker.name.as_str());
    if or_default(&worker.resource_group) == group {
        if TRANSFERS.has(txn, key) {
            TRANSFERS.delete(txn, key);
        }
        return Ok(QueryReply::NodeTransferred);
    }
    if !TRANSFERS.has(txn, key) && transferred(txn).count() >= TRANSFERRED_NODES_MAX {
        return Err(Rejection::TransferredNodeLimit);
    }
    let resource_group = group;
    TRANSFERS.put(txn, key, &NodeTransfer { resource_group });
    Ok(QueryReply::NodeTransferred)
}

pub(crate) fn pause_balance(txn: &mut Txn<'_>, paused: bool) -> QueryReply {
    if balance(txn).paused != paused {
        let since = txn.log_time;
        BALANCE.put(txn, (), &BalanceSetting { paused, since });
    }
    QueryReply::BalancePaused { paused }
}

/// Checks that a group exists, and returns its name. An empty name means the default group.
pub(crate) fn find(rows: &impl Rows, name: &str) -> Result<String, Rejection> {
    Ok(describe(rows, name)?.name)
}

pub(crate) fn add_replica_count(txn: &mut Txn<'_>, name: &str, replicas: i64) {
    let mut group = GROUPS
        .get(txn, name)
        .expect("a group with replicas cannot be dropped");
    group.replicas = group.replicas.wrapping_add_signed(replicas);
    GROUPS.put(txn, name, &group);
}

pub(crate) fn describe(rows: &impl Rows, name: &str) -> Result<ResourceGroup, Rejection> {
    let name = or_default(name);
    GROUPS
        .get(rows, name)
        .ok_or_else(|| Rejection::ResourceGroupNotFound {
            name: truncated(name),
        })
}

pub(crate) fn groups<R: Rows>(rows: &R) -> impl Iterator<Item = ResourceGroup> + use<'_, R> {
    GROUPS
        .scan(rows, GROUPS.table_prefix(), None)
        .map(|(_, group)| group)
}

/// The group of a worker: the group that it was transferred to, or else its configured group.
pub(crate) fn group_of(rows: &impl Rows, worker: &Worker) -> String {
    let configured = &worker.resource_group;
    let configured_if_exists = || GROUPS.has(rows, configured).then(|| configured.clone());
    TRANSFERS
        .get(rows, (worker.kind, &worker.name))
        .map(|group| group.resource_group)
        .or_else(configured_if_exists)
        .unwrap_or_else(|| DEFAULT_RESOURCE_GROUP.to_owned())
}

/// The live query nodes of a group, in name order.
pub(crate) fn nodes_of<'a, R: Rows>(
    rows: &'a R,
    group: &'a str,
) -> impl Iterator<Item = Session> + use<'a, R> {
    let nodes = session::of_kind(rows, WorkerKind::QueryNode);
    nodes.filter(move |session| group_of(rows, &session.worker) == group)
}

pub(crate) fn balance(rows: &impl Rows) -> BalanceSetting {
    BALANCE.get(rows, ()).unwrap_or_default()
}

fn transferred<R: Rows>(rows: &R) -> impl Iterator<Item = (ScopedName<WorkerKind>, String)> + use<'_, R> {
    TRANSFERS
        .scan(rows, TRANSFERS.table_prefix(), None)
        .map(|(key, group)| {
            let node = <ScopedName<WorkerKind> as Key>::read(&key[1..]).expect("a stored row decodes");
            (node, group.resource_group)
        })
}

pub(crate) fn decode_row(key: &[u8], value: &[u8]) -> Option<ResourceGroup> {
    GROUPS.decode(key, value)
}

pub(crate) fn decode_transfer_row(key: &[u8], value: &[u8]) -> Option<String> {
    Some(TRANSFERS.decode(key, value)?.resource_group)
}

pub(crate) fn is_valid_balance_row(key: &[u8], value: &[u8]) -> bool {
    BALANCE.decode(key, value).is_some()
}

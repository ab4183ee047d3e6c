//! The commands on loaded collections and resource groups, their results, and the stored form of both.

use quorate_format::v1;
use quorate_format::v1::query_command::Command as StoredCommand;
use quorate_format::v1::query_reply::Reply as StoredReply;
use quorate_state::{stored_enum, stored_messages};

/// A change to which collections are loaded, or to the resource groups that serve them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryCommand {
    /// Loads a collection or some of its partitions, or changes the number of its replicas or their resource
    /// groups.
    Load(LoadCollection),
    /// Releases (unloads) a collection or some of its partitions.
    Release(ReleaseCollection),
    /// Creates a group of query nodes.
    CreateResourceGroup {
        /// The name, which must be unique in the cluster.
        name: String,
    },
    /// Drops a group without nodes and replicas.
    DropResourceGroup {
        /// The name of the group.
        name: String,
    },
    /// Moves a query node to another group, overriding the group that its session asks to join.
    TransferNode(TransferNode),
    /// Moves replicas of a collection to another group.
    TransferReplicas(TransferReplicas),
    /// Pauses or resumes automatic rebalancing.
    PauseBalance {
        /// True pauses it, false resumes it.
        paused: bool,
    },
}

/// The result of a [`QueryCommand`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum QueryReply {
    /// The collection is being loaded, or already was.
    Loaded {
        replicas: u32,
    },
    /// The collection or partitions are being released.
    Released {
        /// Whether any of them was loaded.
        existed: bool,
    },
    ResourceGroupCreated,
    ResourceGroupDropped {
        existed: bool,
    },
    NodeTransferred,
    /// The replicas are in the group. Its nodes load them before the old nodes release them.
    ReplicasTransferred,
    BalancePaused {
        paused: bool,
    },
}

stored_enum! {
    QueryCommand <=> StoredCommand {
        Load(load) <=> Load(load);
        Release(release) <=> Release(release);
        CreateResourceGroup { name } <=> CreateResourceGroup(name);
        DropResourceGroup { name } <=> DropResourceGroup(name);
        TransferNode(transfer) <=> TransferNode(transfer);
        TransferReplicas(transfer) <=> TransferReplicas(transfer);
        PauseBalance { paused } <=> PauseBalance(paused);
    }
}

stored_messages! {
    /// Loads a collection or some of its partitions, or changes how it is loaded.
    LoadCollection {
        database: String,
        collection: String,
        /// Empty means all partitions, including future ones.
        partitions: Vec<String>,
        /// The number of replicas. 0 means unchanged or, for a new load, one per group (at least one).
        replicas: u32,
        /// The groups, which are assigned to the replicas round-robin. If empty, replicas keep their groups.
        resource_groups: Vec<String>,
    }
    /// Releases the named partitions, or the whole collection if none is named.
    ReleaseCollection { database: String, collection: String, partitions: Vec<String> }
    /// Moves the query node with this name. An empty group name means the default group.
    TransferNode { node: String, resource_group: String }
    /// Moves a number of replicas between groups. An empty group name means the default group.
    TransferReplicas { database: String, collection: String, from: String, to: String, replicas: u32 }
}

stored_enum! {
    QueryReply <=> StoredReply {
        Loaded { replicas } <=> Loaded(replicas);
        Released { existed } <=> Released(existed);
        ResourceGroupCreated <=> ResourceGroupCreated;
        ResourceGroupDropped { existed } <=> ResourceGroupDropped(existed);
        NodeTransferred <=> NodeTransferred;
        ReplicasTransferred <=> ReplicasTransferred;
        BalancePaused { paused } <=> BalancePaused(paused);
    }
}

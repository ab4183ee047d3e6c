//! The commands on loaded collections and resource groups, their results, and the stored form of both.

use quorate_format::v1::query_command::Command as StoredCommand;
use quorate_format::v1::query_reply::Reply as StoredReply;

use crate::stored::{stored_as_is, stored_enum};

pub use quorate_format::v1::{LoadCollection, ReleaseCollection, TransferNode, TransferReplicas};

/// A change to what is loaded, or where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryCommand {
    /// Loads a collection or some of its partitions, or changes the number of its replicas or their resource
    /// groups.
    Load(LoadCollection),
    /// Releases a collection or some of its partitions.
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
    /// Moves a query node to another group, overriding the group that it declares.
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
pub enum QueryReply {
    /// The collection is being loaded, or already was.
    Loaded {
        /// The number of replicas now.
        replicas: u32,
    },
    /// The collection or partitions are being released.
    Released {
        /// Whether any of them was loaded.
        existed: bool,
    },
    /// The group was created.
    ResourceGroupCreated,
    /// The group no longer exists.
    ResourceGroupDropped {
        /// Whether it existed before.
        existed: bool,
    },
    /// The node is in the group.
    NodeTransferred,
    /// The replicas are in the group. Its nodes load them before the old nodes release them.
    ReplicasTransferred,
    /// The rebalancing setting was applied.
    BalancePaused {
        /// Whether rebalancing is paused.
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

stored_as_is!(LoadCollection, ReleaseCollection, TransferNode, TransferReplicas);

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

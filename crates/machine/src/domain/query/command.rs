//! The commands on loaded collections and resource groups, their results, and the stored form of both.

use quorate_format::v1::query_command::Command as StoredCommand;
use quorate_format::v1::query_reply::Reply as StoredReply;

use crate::stored::{stored_as_is, stored_enum};

pub use quorate_format::v1::{LoadCollection, ReleaseCollection, TransferNode, TransferReplicas};

/// A change to what is loaded, or where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryCommand {
    /// Loads a collection or some of its partitions, or changes in how many replicas and where.
    Load(LoadCollection),
    /// Releases a collection or some of its partitions.
    Release(ReleaseCollection),
    /// Creates a group of query nodes.
    CreateResourceGroup {
        /// Unique in the cluster.
        name: String,
    },
    /// Drops a group without nodes and replicas.
    DropResourceGroup {
        /// Which.
        name: String,
    },
    /// Puts a query node into another group, whatever it says of itself.
    TransferNode(TransferNode),
    /// Puts replicas of a collection into another group.
    TransferReplicas(TransferReplicas),
    /// Lets works stay where they are, or spreads them again.
    PauseBalance {
        /// Whether they stay.
        paused: bool,
    },
}

/// What a [`QueryCommand`] came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryReply {
    /// It is being loaded, or was already.
    Loaded {
        /// How many replicas there are now.
        replicas: u32,
    },
    /// It is being released.
    Released {
        /// Whether something of it was loaded.
        existed: bool,
    },
    /// There is the group.
    ResourceGroupCreated,
    /// There is no such group any more.
    ResourceGroupDropped {
        /// Whether it was there.
        existed: bool,
    },
    /// The node is in the group.
    NodeTransferred,
    /// The replicas are in the group; the nodes there load them before the others let go.
    ReplicasTransferred,
    /// It is as asked for.
    BalancePaused {
        /// Whether works stay where they are.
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

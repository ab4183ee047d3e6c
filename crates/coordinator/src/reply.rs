//! The results of the coordinator's accepted commands.

use quorate_types::Epoch;

use crate::elected_role::command::RoleStatus;
use crate::object_id::{CollectionId, DatabaseId, LeaseId, PartitionId};
use crate::vector::catalog::channel::Shard;
use crate::vector::data::command::DataReply;
use crate::vector::index::command::IndexReply;
use crate::vector::query::command::QueryReply;
use crate::work::command::WorkReply;

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum CoordinatorReply {
    DatabaseCreated {
        id: DatabaseId,
    },
    DatabaseDropped {
        existed: bool,
    },
    DatabaseAltered,
    /// The collection was created, or already existed with the same definition.
    CollectionCreated {
        id: CollectionId,
        shards: Vec<Shard>,
    },
    CollectionDropped {
        existed: bool,
    },
    CollectionAltered,
    CollectionRenamed,
    /// The partition was created, or already existed.
    PartitionCreated {
        id: PartitionId,
    },
    PartitionDropped {
        existed: bool,
    },
    AliasCreated,
    AliasDropped {
        existed: bool,
    },
    AliasAltered,
    /// The ids `first..first + count` were allocated.
    IdsAllocated {
        first: u64,
        count: u64,
    },
    SessionOpened {
        session: LeaseId,
        epoch: Epoch,
        /// The session of the same worker that this one replaced and fenced.
        replaced: Option<LeaseId>,
    },
    SessionClosed,
    /// `count` is how many of the leases listed in the command still existed.
    LeasesExpired {
        count: u64,
    },
    Work(WorkReply),
    Query(QueryReply),
    Data(DataReply),
    Index(IndexReply),
    /// The reserved range, from `from_ms` up to but not including `until_ms`. It is empty if they are equal.
    TimestampsReserved {
        from_ms: u64,
        until_ms: u64,
    },
    Role(RoleStatus),
}

//! The results of accepted commands, and their stored form.

use quorate_format::v1;
use quorate_format::v1::answer::Outcome as StoredOutcome;
use quorate_types::{Epoch, NodeId, Revision};

use crate::domain::data::DataReply;
use crate::domain::index::IndexReply;
use crate::domain::kv::{self, KvReply};
use crate::domain::query::QueryReply;
use crate::domain::role::RoleStatus;
use crate::domain::root::Shard;
use crate::object_id::{CollectionId, DatabaseId, LeaseId, PartitionId};
use crate::refusal::Refusal;
use crate::stored::stored_enum;
use crate::work::WorkReply;

/// The result of a command, which is the same at every replica.
pub type Outcome = Result<Reply, Refusal>;

/// The result of an accepted command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum Reply {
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
    /// `first`, `first + 1`, ..., `first + count - 1`.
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
    /// `count` is the number of the named leases that still existed.
    LeasesExpired {
        count: u64,
    },
    ClientRegistered,
    /// `count` is the number of the named clients that were still idle.
    ClientsEvicted {
        count: u64,
    },
    FeatureLevelRaised {
        level: u32,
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
    Kv(KvReply),
    /// The oldest revision that can be read now.
    KvCompacted {
        revision: u64,
    },
    /// `revision` is that of the etcd keys, which a grant does not change.
    KvLeaseGranted {
        revision: Revision,
    },
    /// `revision` is that of the etcd keys after the revocation.
    KvLeaseRevoked {
        revision: Revision,
    },
    /// `revision` is that of the etcd keys, which a change to users or roles does not affect.
    KvAuthChanged {
        revision: Revision,
    },
    KvAlarmSet {
        was_active: bool,
    },
    PendingMemberChanged {
        node: NodeId,
        /// Whether the member was pending before the command.
        existed: bool,
    },
    Role(RoleStatus),
}

stored_enum! {
    Reply <=> StoredOutcome {
        DatabaseCreated { id } <=> DatabaseCreated(v1::CreatedId { id });
        DatabaseDropped { existed } <=> DatabaseDropped(v1::Dropped { existed });
        DatabaseAltered <=> DatabaseAltered;
        CollectionCreated { id, shards } <=> CollectionCreated(v1::CollectionCreated { id, shards });
        CollectionDropped { existed } <=> CollectionDropped(v1::Dropped { existed });
        CollectionAltered <=> CollectionAltered;
        CollectionRenamed <=> CollectionRenamed;
        PartitionCreated { id } <=> PartitionCreated(v1::CreatedId { id });
        PartitionDropped { existed } <=> PartitionDropped(v1::Dropped { existed });
        AliasCreated <=> AliasCreated;
        AliasDropped { existed } <=> AliasDropped(v1::Dropped { existed });
        AliasAltered <=> AliasAltered;
        IdsAllocated { first, count } <=> IdsAllocated(v1::IdsAllocated { first, count });
        SessionOpened { session, epoch, replaced }
            <=> SessionOpened(v1::SessionOpened { id: session, epoch, replaced });
        SessionClosed <=> SessionClosed;
        LeasesExpired { count } <=> LeasesExpired(v1::Counted { count });
        ClientRegistered <=> ClientRegistered;
        ClientsEvicted { count } <=> ClientsEvicted(v1::Counted { count });
        FeatureLevelRaised { level } <=> FeatureLevelRaised(v1::Counted { count: level });
        Work(reply) <=> Work(v1::WorkReply { reply });
        Query(reply) <=> Query(v1::QueryReply { reply });
        Data(reply) <=> Data(v1::DataReply { reply });
        Index(reply) <=> Index(v1::IndexReply { reply });
        TimestampsReserved { from_ms, until_ms } <=> TimestampsReserved(v1::TimestampsReserved { from_ms, until_ms });
        KvCompacted { revision } <=> KvCompacted(v1::Counted { count: revision });
        KvLeaseGranted { revision } <=> KvLeaseGranted(v1::Counted { count: revision });
        KvLeaseRevoked { revision } <=> KvLeaseRevoked(v1::Counted { count: revision });
        KvAuthChanged { revision } <=> KvAuthChanged(v1::Counted { count: revision });
        KvAlarmSet { was_active } <=> KvAlarmSet(v1::KvAlarmSet { was_active });
        PendingMemberChanged { node, existed } <=> PendingMemberChanged(v1::PendingMemberChanged { node, existed });
        Role(status) <=> Role(status);
    }
    to_stored {
        Self::Kv(reply) => StoredOutcome::Kv(kv::reply_to_wire(reply.clone())),
    }
    from_stored {
        StoredOutcome::Kv(reply) => Self::Kv(kv::reply_from_wire(reply).ok_or("a transaction result")?),
        StoredOutcome::Refusal(_) => return Err("a rejection"),
    }
}

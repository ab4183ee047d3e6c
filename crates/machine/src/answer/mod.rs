//! Answers as they are remembered for clients that number their writes, and as they travel between replicas.
//!
//! Promises: an answer read back is the answer given. The bytes are replicated state, hence codes and names only.

mod refusal;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use prost::Message;
use quorate_format::v1;
use quorate_format::v1::answer::Outcome as Wire;
use quorate_types::{Epoch, NodeId, Revision};

use crate::domain::root::Shard;
use crate::domain::{data, index, kv, query};
use crate::object_id::{CollectionId, DatabaseId, LeaseId, PartitionId};
use crate::reply::{Outcome, Reply};
use crate::work;
use refusal::{refusal_from_wire, refusal_to_wire};

/// The bytes of an answer; never empty.
#[must_use]
pub fn encode(outcome: &Outcome) -> Bytes {
    let wire = match outcome {
        Ok(reply) => reply_to_wire(reply.clone()),
        Err(refusal) => Wire::Refusal(refusal_to_wire(refusal.clone())),
    };
    Bytes::from(v1::Answer { outcome: Some(wire) }.encode_to_vec())
}

/// `None` when the bytes are no answer, or one of a later release.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Outcome> {
    Some(match v1::Answer::decode(bytes).ok()?.outcome? {
        Wire::Refusal(refusal) => Err(refusal_from_wire(refusal)?),
        reply => Ok(reply_from_wire(reply)?),
    })
}

fn reply_to_wire(reply: Reply) -> Wire {
    let done = v1::Done {};
    let created = |id| v1::CreatedId { id };
    let dropped = |existed| v1::Dropped { existed };
    let counted = |count| v1::Counted { count };
    match reply {
        Reply::DatabaseCreated { id } => Wire::DatabaseCreated(created(id.0)),
        Reply::DatabaseDropped { existed } => Wire::DatabaseDropped(dropped(existed)),
        Reply::DatabaseAltered => Wire::DatabaseAltered(done),
        Reply::CollectionCreated { id, shards } => Wire::CollectionCreated(v1::CollectionCreated {
            id: id.0,
            shards: shards.iter().map(Shard::to_format).collect(),
        }),
        Reply::CollectionDropped { existed } => Wire::CollectionDropped(dropped(existed)),
        Reply::CollectionAltered => Wire::CollectionAltered(done),
        Reply::CollectionRenamed => Wire::CollectionRenamed(done),
        Reply::PartitionCreated { id } => Wire::PartitionCreated(created(id.0)),
        Reply::PartitionDropped { existed } => Wire::PartitionDropped(dropped(existed)),
        Reply::AliasCreated => Wire::AliasCreated(done),
        Reply::AliasDropped { existed } => Wire::AliasDropped(dropped(existed)),
        Reply::AliasAltered => Wire::AliasAltered(done),
        Reply::IdsAllocated { first, count } => Wire::IdsAllocated(v1::IdsAllocated { first, count }),
        Reply::SessionOpened {
            session,
            epoch,
            replaced,
        } => Wire::SessionOpened(v1::SessionOpened {
            id: session.0,
            epoch: epoch.0,
            replaced: replaced.map_or(0, |replaced| replaced.0),
        }),
        Reply::SessionClosed => Wire::SessionClosed(done),
        Reply::LeasesExpired { count } => Wire::LeasesExpired(counted(count)),
        Reply::ClientRegistered => Wire::ClientRegistered(done),
        Reply::ClientsEvicted { count } => Wire::ClientsEvicted(counted(count)),
        Reply::FeatureLevelRaised { level } => Wire::FeatureLevelRaised(counted(level.into())),
        Reply::Work(reply) => Wire::Work(work::reply_to_wire(reply)),
        Reply::Query(reply) => Wire::Query(query::reply_to_wire(reply)),
        Reply::Data(reply) => Wire::Data(data::reply_to_wire(reply)),
        Reply::Index(reply) => Wire::Index(index::reply_to_wire(reply)),
        Reply::TimestampsReserved { from_ms, until_ms } => {
            Wire::TimestampsReserved(v1::TimestampsReserved { from_ms, until_ms })
        }
        Reply::Kv(reply) => Wire::Kv(kv::reply_to_wire(reply)),
        Reply::KvCompacted { revision } => Wire::KvCompacted(counted(revision)),
        Reply::KvLeaseGranted { revision } => Wire::KvLeaseGranted(counted(revision.0)),
        Reply::KvLeaseRevoked { revision } => Wire::KvLeaseRevoked(counted(revision.0)),
        Reply::KvAuthChanged { revision } => Wire::KvAuthChanged(counted(revision.0)),
        Reply::KvAlarmSet { was_active } => Wire::KvAlarmSet(v1::KvAlarmSet { was_active }),
        Reply::PendingMemberChanged { node, existed } => {
            Wire::PendingMemberChanged(v1::PendingMemberChanged {
                node: node.0,
                existed,
            })
        }
    }
}

fn reply_from_wire(wire: Wire) -> Option<Reply> {
    Some(match wire {
        Wire::Refusal(_) => return None,
        Wire::DatabaseCreated(v1::CreatedId { id }) => Reply::DatabaseCreated { id: DatabaseId(id) },
        Wire::DatabaseDropped(v1::Dropped { existed }) => Reply::DatabaseDropped { existed },
        Wire::DatabaseAltered(_) => Reply::DatabaseAltered,
        Wire::CollectionCreated(v1::CollectionCreated { id, shards }) => Reply::CollectionCreated {
            id: CollectionId(id),
            shards: shards.into_iter().map(Shard::from_format).collect(),
        },
        Wire::CollectionDropped(v1::Dropped { existed }) => Reply::CollectionDropped { existed },
        Wire::CollectionAltered(_) => Reply::CollectionAltered,
        Wire::CollectionRenamed(_) => Reply::CollectionRenamed,
        Wire::PartitionCreated(v1::CreatedId { id }) => Reply::PartitionCreated { id: PartitionId(id) },
        Wire::PartitionDropped(v1::Dropped { existed }) => Reply::PartitionDropped { existed },
        Wire::AliasCreated(_) => Reply::AliasCreated,
        Wire::AliasDropped(v1::Dropped { existed }) => Reply::AliasDropped { existed },
        Wire::AliasAltered(_) => Reply::AliasAltered,
        Wire::IdsAllocated(v1::IdsAllocated { first, count }) => Reply::IdsAllocated { first, count },
        Wire::SessionOpened(v1::SessionOpened { id, epoch, replaced }) => Reply::SessionOpened {
            session: LeaseId(id),
            epoch: Epoch(epoch),
            replaced: (replaced != 0).then_some(LeaseId(replaced)),
        },
        Wire::SessionClosed(_) => Reply::SessionClosed,
        Wire::LeasesExpired(v1::Counted { count }) => Reply::LeasesExpired { count },
        Wire::ClientRegistered(_) => Reply::ClientRegistered,
        Wire::ClientsEvicted(v1::Counted { count }) => Reply::ClientsEvicted { count },
        Wire::FeatureLevelRaised(v1::Counted { count }) => Reply::FeatureLevelRaised {
            level: u32::try_from(count).ok()?,
        },
        Wire::Work(reply) => Reply::Work(work::reply_from_wire(reply)?),
        Wire::Query(reply) => Reply::Query(query::reply_from_wire(reply)?),
        Wire::Data(reply) => Reply::Data(data::reply_from_wire(reply)?),
        Wire::Index(reply) => Reply::Index(index::reply_from_wire(reply)?),
        Wire::TimestampsReserved(v1::TimestampsReserved { from_ms, until_ms }) => {
            Reply::TimestampsReserved { from_ms, until_ms }
        }
        Wire::Kv(reply) => Reply::Kv(kv::reply_from_wire(reply)?),
        Wire::KvCompacted(v1::Counted { count }) => Reply::KvCompacted { revision: count },
        Wire::KvLeaseGranted(v1::Counted { count }) => Reply::KvLeaseGranted {
            revision: Revision(count),
        },
        Wire::KvLeaseRevoked(v1::Counted { count }) => Reply::KvLeaseRevoked {
            revision: Revision(count),
        },
        Wire::KvAlarmSet(v1::KvAlarmSet { was_active }) => Reply::KvAlarmSet { was_active },
        Wire::PendingMemberChanged(v1::PendingMemberChanged { node, existed }) => {
            Reply::PendingMemberChanged {
                node: NodeId(node),
                existed,
            }
        }
        Wire::KvAuthChanged(v1::Counted { count }) => Reply::KvAuthChanged {
            revision: Revision(count),
        },
    })
}

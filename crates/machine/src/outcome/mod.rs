//! Encodes the outcome of a command, for the result cache and for forwarding between replicas.
//!
//! The bytes are replicated state, so they hold codes and names, never error texts. In the stored format, an
//! outcome is called `Answer`, and a rejection `Refusal`.

pub(crate) mod rejection;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use prost::Message;
use quorate_coordinator::CoordinatorReply;
use quorate_format::v1;
use quorate_format::v1::answer::Outcome as StoredOutcome;
use quorate_kv::KvReply;
use quorate_state::stored::Stored;
use quorate_state::stored_enum;

use crate::reply::{Outcome, Reply};

/// Encodes an outcome. The result is never empty.
pub fn encode_outcome(outcome: &Outcome) -> Bytes {
    let stored = match outcome {
        Ok(reply) => Stored::<StoredOutcome>::to_stored(reply),
        Err(rejection) => StoredOutcome::Refusal(rejection::to_stored(rejection)),
    };
    Bytes::from(
        v1::Answer {
            outcome: Some(stored),
        }
        .encode_to_vec(),
    )
}

/// Decodes an outcome. Returns `None` if the bytes are invalid, or a newer release wrote them.
pub fn decode_outcome(bytes: &[u8]) -> Option<Outcome> {
    Some(match v1::Answer::decode(bytes).ok()?.outcome? {
        StoredOutcome::Refusal(rejection) => Err(rejection::from_stored(rejection)?),
        reply => Ok(Reply::from_stored(reply).ok()?),
    })
}

stored_enum! {
    Reply <=> StoredOutcome {
        LeasesExpired { count } <=> LeasesExpired(v1::Counted { count });
        ClientRegistered <=> ClientRegistered;
        ClientsEvicted { count } <=> ClientsEvicted(v1::Counted { count });
        FeatureLevelRaised { level } <=> FeatureLevelRaised(v1::Counted { count: level });
    }
    in Kv(KvReply) {
        Txn(reply) <=> Kv(reply);
        Compacted { revision } <=> KvCompacted(v1::Counted { count: revision });
        LeaseGranted { revision } <=> KvLeaseGranted(v1::Counted { count: revision });
        LeaseRevoked { revision } <=> KvLeaseRevoked(v1::Counted { count: revision });
        AuthChanged { revision } <=> KvAuthChanged(v1::Counted { count: revision });
        AlarmSet { was_active } <=> KvAlarmSet(v1::KvAlarmSet { was_active });
        PendingMemberChanged { node, existed } <=> PendingMemberChanged(v1::PendingMemberChanged { node, existed });
    }
    in Coordinator(CoordinatorReply) {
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
        Work(reply) <=> Work(v1::WorkReply { reply });
        Query(reply) <=> Query(v1::QueryReply { reply });
        Data(reply) <=> Data(v1::DataReply { reply });
        Index(reply) <=> Index(v1::IndexReply { reply });
        TimestampsReserved { from_ms, until_ms } <=> TimestampsReserved(v1::TimestampsReserved { from_ms, until_ms });
        Role(status) <=> Role(status);
    }
    to_stored {
        Self::Kv(KvReply::LeasesExpired { count }) | Self::Coordinator(CoordinatorReply::LeasesExpired { count }) => {
            StoredOutcome::LeasesExpired(v1::Counted { count: *count })
        }
    }
    from_stored {
        StoredOutcome::Refusal(_) => return Err("a rejection instead of a reply"),
    }
}

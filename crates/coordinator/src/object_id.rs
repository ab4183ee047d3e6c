//! A distinct id type for each kind of object. All ids come from one counter, so no id is ever allocated
//! twice.

use std::fmt;

use quorate_format::v1;
use quorate_state::{FixedKey, stored_as_u64};

macro_rules! object_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        stored_as_u64!($name);

        impl From<u64> for $name {
            fn from(value: u64) -> Self {
                Self(value)
            }
        }

        impl FixedKey for $name {
            fn write(self, out: &mut Vec<u8>) {
                self.0.write(out);
            }

            fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
                let (number, rest) = u64::read(bytes)?;
                Some((Self(number), rest))
            }
        }
    };
}

object_id!(
    /// The id of a database.
    DatabaseId
);

object_id!(
    /// The id of a collection.
    CollectionId
);

object_id!(
    /// The id of a partition.
    PartitionId
);

object_id!(
    /// The id of a session's lease, which is also the id of the session.
    LeaseId
);

object_id!(
    /// The id of a worker that accepts assignments. It is the id of the worker's first session. A later
    /// session with the same name inherits the id if the previous session is still live.
    WorkerId
);

object_id!(
    /// The id of a segment: rows of one partition that arrived through one shard.
    SegmentId
);

object_id!(
    /// The id of a query replica: one served copy of a loaded collection. It is unrelated to Quorate's own
    /// replicas.
    QueryReplicaId
);

object_id!(
    /// The id of an index on a collection's field.
    IndexId
);

/// Implements the row encoding for ids that are stored as values, in the tables that map names to ids.
macro_rules! id_rows {
    ($($id:ident),+) => {$(
        impl<K> quorate_state::Value<K> for $id {
            fn encode(&self) -> Vec<u8> {
                prost::Message::encode_to_vec(&v1::IdRow { id: self.0 })
            }

            fn decode(_: K, bytes: &[u8]) -> Option<Self> {
                let row: v1::IdRow = prost::Message::decode(bytes).ok()?;
                Some(Self(row.id))
            }
        }
    )+};
}

id_rows!(DatabaseId, CollectionId, PartitionId, LeaseId);

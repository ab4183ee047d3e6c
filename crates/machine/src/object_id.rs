//! Ids of the machine's objects, each its own type. All come from one counter, so that no two objects share a number,
//! and no id is ever given twice.

use std::fmt;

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

        crate::stored::stored_as_u64!($name);

        impl From<u64> for $name {
            fn from(value: u64) -> Self {
                Self(value)
            }
        }

        impl crate::table::FixedKey for $name {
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
    /// A database.
    DatabaseId
);
object_id!(
    /// A collection.
    CollectionId
);
object_id!(
    /// A partition.
    PartitionId
);
object_id!(
    /// A lease. The id of a worker's session is the id of its lease.
    LeaseId
);
object_id!(
    /// A worker that takes work: the id of its first session, which later sessions of the same name inherit while the one
    /// before them lives.
    WorkerId
);
object_id!(
    /// A segment: rows of one partition that came through one shard.
    SegmentId
);
object_id!(
    /// One of the copies in which a loaded collection is served. Nothing to do with the replicas of Quorate itself.
    QueryReplicaId
);
object_id!(
    /// An index of a collection's field.
    IndexId
);

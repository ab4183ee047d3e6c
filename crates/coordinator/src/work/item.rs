//! The kinds of work item, and what identifies an item.

use quorate_state::{FixedKey, code_key, coded_enum};

use crate::object_id::{CollectionId, IndexId, QueryReplicaId, SegmentId};
use crate::session::WorkerKind;

coded_enum! {
    /// The kind of a work item.
    WorkKind {
        DataChannel = 1 => "data channel",
        QueryChannel = 2 => "query channel",
        QuerySegment = 3 => "query segment",
        IndexTask = 4 => "index task",
    }
}

impl WorkKind {
    /// The kind of worker that such items are assigned to.
    pub fn worker_kind(self) -> WorkerKind {
        match self {
            Self::DataChannel => WorkerKind::DataNode,
            Self::QueryChannel | Self::QuerySegment => WorkerKind::QueryNode,
            Self::IndexTask => WorkerKind::IndexNode,
        }
    }

    /// Whether such an item runs to completion and yields a result, instead of being served indefinitely.
    pub fn is_task(self) -> bool {
        self == Self::IndexTask
    }

    /// Whether such an item is the channel of a shard.
    pub fn is_channel(self) -> bool {
        matches!(self, Self::DataChannel | Self::QueryChannel)
    }

    /// Whether two workers must never hold such an item at once, even while it moves.
    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::DataChannel | Self::IndexTask)
    }
}

/// Identifies a work item: one thing that can be assigned to a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum WorkItemId {
    /// Consuming a shard's channel, and writing its rows into segments.
    DataChannel {
        collection: CollectionId,
        /// The index of the shard in the collection, from 0.
        shard: u32,
    },
    /// Leading a shard of a replica: serving its unflushed rows, and knowing which nodes serve the rest.
    QueryChannel {
        collection: CollectionId,
        replica: QueryReplicaId,
        /// The index of the shard in the collection, from 0.
        shard: u32,
    },
    /// Serving a segment in a replica.
    QuerySegment {
        collection: CollectionId,
        replica: QueryReplicaId,
        segment: SegmentId,
    },
    /// Building an index for a segment.
    IndexTask {
        collection: CollectionId,
        segment: SegmentId,
        index: IndexId,
    },
}

impl WorkItemId {
    /// The kind of the item.
    pub fn kind(&self) -> WorkKind {
        match self {
            Self::DataChannel { .. } => WorkKind::DataChannel,
            Self::QueryChannel { .. } => WorkKind::QueryChannel,
            Self::QuerySegment { .. } => WorkKind::QuerySegment,
            Self::IndexTask { .. } => WorkKind::IndexTask,
        }
    }

    /// The collection of the item.
    pub fn collection(&self) -> CollectionId {
        self.parts().0
    }

    /// The id of a query item's replica, or of an index task's segment. A data channel has 0.
    pub fn scope(&self) -> u64 {
        self.parts().1
    }

    /// The id within the scope: a channel's shard, a query segment's id, or an index task's index.
    pub fn local_id(&self) -> u64 {
        self.parts().2
    }

    /// The three numbers that identify the item in keys, log entries and the API: the collection, the scope
    /// (the served replica, the indexed segment, or 0), and the id within that scope (the shard, the segment
    /// or the index).
    pub fn parts(&self) -> (CollectionId, u64, u64) {
        match *self {
            Self::DataChannel { collection, shard } => (collection, 0, shard.into()),
            Self::QueryChannel {
                collection,
                replica,
                shard,
            } => (collection, replica.0, shard.into()),
            Self::QuerySegment {
                collection,
                replica,
                segment,
            } => (collection, replica.0, segment.0),
            Self::IndexTask {
                collection,
                segment,
                index,
            } => (collection, segment.0, index.0),
        }
    }

    /// The inverse of [`Self::parts`]. Returns `None` if the numbers are invalid for the kind.
    pub fn from_parts(kind: WorkKind, collection: CollectionId, scope: u64, local_id: u64) -> Option<Self> {
        Some(match kind {
            WorkKind::DataChannel => Self::DataChannel {
                collection,
                shard: (scope == 0).then(|| u32::try_from(local_id).ok()).flatten()?,
            },
            WorkKind::QueryChannel => Self::QueryChannel {
                collection,
                replica: QueryReplicaId(scope),
                shard: u32::try_from(local_id).ok()?,
            },
            WorkKind::QuerySegment => Self::QuerySegment {
                collection,
                replica: QueryReplicaId(scope),
                segment: SegmentId(local_id),
            },
            WorkKind::IndexTask => Self::IndexTask {
                collection,
                segment: SegmentId(scope),
                index: IndexId(local_id),
            },
        })
    }
}

impl std::fmt::Display for WorkItemId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::DataChannel { collection, shard } => {
                write!(f, "the channel of shard {shard} of collection {collection}")
            }
            Self::QueryChannel {
                collection,
                replica,
                shard,
            } => write!(f, "shard {shard} of replica {replica} of collection {collection}"),
            Self::QuerySegment {
                collection,
                replica,
                segment,
            } => write!(
                f,
                "segment {segment} in replica {replica} of collection {collection}"
            ),
            Self::IndexTask {
                collection,
                segment,
                index,
            } => write!(
                f,
                "index {index} for segment {segment} of collection {collection}"
            ),
        }
    }
}

code_key!(WorkKind);

/// The kind and the collection come first, so the items of one kind in a collection or replica are adjacent.
impl FixedKey for WorkItemId {
    fn write(self, out: &mut Vec<u8>) {
        let (collection, scope, local_id) = self.parts();
        (self.kind(), (collection, (scope, local_id))).write(out);
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ((kind, (collection, (scope, local_id))), rest) =
            <(WorkKind, (CollectionId, (u64, u64)))>::read(bytes)?;
        Some((Self::from_parts(kind, collection, scope, local_id)?, rest))
    }
}

//! Work items (channels, segments and index tasks), and their assignment to workers.
//!
//! An exclusive [`Work`] item goes to the next worker only after its holder has released it or is gone. Any
//! other item is taken from its holder only after the next worker has loaded it, so it is served without a
//! gap. A worker's report counts only under its live epoch. Unassigned items, each worker's assignments and
//! those left by departed workers all have indexes, so the planner scans nothing else and a new leader
//! rebuilds nothing.
//!
//! The domains create and change work items ([`ensure`], [`change`], [`retire`]). The planner on the leader
//! chooses their workers ([`assign`]), and this module only validates its moves. Workers report the outcome
//! ([`report`]).
//!
//! `holding` defines the state transitions, `board` maintains the derived rows, `worker` tracks each worker's
//! load, and `assign` and `report` handle commands.

mod assign;
mod audit;
mod board;
pub(crate) mod chore;
mod command;
mod holding;
pub(crate) mod leadership;
mod news;
mod report;
mod row;
mod served;
#[cfg(test)]
mod tests;
pub(crate) mod worker;

use quorate_types::LogTime;

use crate::codes::codes;
use crate::domain::session::WorkerKind;
use crate::object_id::{CollectionId, IndexId, QueryReplicaId, SegmentId};
use crate::refusal::Refusal;
use crate::table::{FixedKey, Rows};
use crate::txn::Txn;

pub(crate) use audit::WorkAudit;
pub(crate) use board::{change, ensure, retire};
pub use chore::{Chore, ChoreKind};
pub use command::{BuiltIndex, Said, WorkCommand, WorkMove, WorkReply, WorkReport};
pub use holding::Holding;
pub use leadership::ShardLeadership;
pub use news::WorkNews;
pub use row::Assignment;
pub(crate) use served::{LiveEpochs, has_reported_held, held_segments, replica_at, segments, segments_page};
pub use worker::{WorkLoad, WorkerState};

codes! {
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
    #[must_use]
    pub fn worker(self) -> WorkerKind {
        match self {
            Self::DataChannel => WorkerKind::DataNode,
            Self::QueryChannel | Self::QuerySegment => WorkerKind::QueryNode,
            Self::IndexTask => WorkerKind::IndexNode,
        }
    }

    /// Whether this is a task that runs to completion, so that holding it does not yet mean success.
    #[must_use]
    pub fn ends(self) -> bool {
        self == Self::IndexTask
    }

    /// Whether two workers must never hold such an item at once, even while it moves.
    #[must_use]
    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::DataChannel | Self::IndexTask)
    }
}

/// A work item: one thing that can be assigned to a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Work {
    /// Consuming a shard's channel, and writing its rows into segments.
    DataChannel {
        /// The collection.
        collection: CollectionId,
        /// The index of the shard in the collection, from 0.
        shard: u32,
    },
    /// Leading a shard of a replica: serving the rows that are not flushed yet, and knowing which nodes serve
    /// the rest.
    QueryChannel {
        /// The collection.
        collection: CollectionId,
        /// The replica.
        replica: QueryReplicaId,
        /// The index of the shard in the collection, from 0.
        shard: u32,
    },
    /// Serving a segment in a replica.
    QuerySegment {
        /// The collection.
        collection: CollectionId,
        /// The replica.
        replica: QueryReplicaId,
        /// The segment.
        segment: SegmentId,
    },
    /// Building an index for a segment.
    IndexTask {
        /// The collection.
        collection: CollectionId,
        /// The segment.
        segment: SegmentId,
        /// The index.
        index: IndexId,
    },
}

impl Work {
    /// The kind of the item.
    #[must_use]
    pub fn kind(&self) -> WorkKind {
        match self {
            Self::DataChannel { .. } => WorkKind::DataChannel,
            Self::QueryChannel { .. } => WorkKind::QueryChannel,
            Self::QuerySegment { .. } => WorkKind::QuerySegment,
            Self::IndexTask { .. } => WorkKind::IndexTask,
        }
    }

    /// The collection of the item.
    #[must_use]
    pub fn collection(&self) -> CollectionId {
        self.parts().0
    }

    /// The three numbers that identify the item in keys, log entries and the API: the collection, the scope
    /// (the served replica, the indexed segment, or 0), and the part (the shard, the segment or the index).
    #[must_use]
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
    #[must_use]
    pub fn from_parts(kind: WorkKind, collection: CollectionId, scope: u64, part: u64) -> Option<Self> {
        Some(match kind {
            WorkKind::DataChannel => Self::DataChannel {
                collection,
                shard: (scope == 0).then(|| u32::try_from(part).ok()).flatten()?,
            },
            WorkKind::QueryChannel => Self::QueryChannel {
                collection,
                replica: QueryReplicaId(scope),
                shard: u32::try_from(part).ok()?,
            },
            WorkKind::QuerySegment => Self::QuerySegment {
                collection,
                replica: QueryReplicaId(scope),
                segment: SegmentId(part),
            },
            WorkKind::IndexTask => Self::IndexTask {
                collection,
                segment: SegmentId(scope),
                index: IndexId(part),
            },
        })
    }
}

impl std::fmt::Display for Work {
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

impl FixedKey for WorkKind {
    fn write(self, out: &mut Vec<u8>) {
        out.push(self as u8);
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (&number, rest) = bytes.split_first()?;
        Some((Self::from_number(number.into())?, rest))
    }
}

/// The kind and the collection come first, so the items of one kind in a collection, or in a replica, form a
/// range.
impl FixedKey for Work {
    fn write(self, out: &mut Vec<u8>) {
        let (collection, scope, part) = self.parts();
        (self.kind(), (collection, (scope, part))).write(out);
    }

    fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ((kind, (collection, (scope, part))), rest) =
            <(WorkKind, (CollectionId, (u64, u64)))>::read(bytes)?;
        Some((Self::from_parts(kind, collection, scope, part)?, rest))
    }
}

/// Executes a command on assignments.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &WorkCommand) -> Result<WorkReply, Refusal> {
    match command {
        WorkCommand::Assign { moves } => Ok(assign::assign(txn, moves)),
        WorkCommand::Move(planned) => Ok(assign::move_manually(txn, planned)),
        WorkCommand::Report {
            session,
            epoch,
            reports,
        } => report::report(txn, *session, *epoch, reports),
        WorkCommand::Reclaim { worker } => Ok(assign::reclaim(txn, *worker)),
        WorkCommand::Drain { worker, draining } => {
            let exists = worker::drain(txn, *worker, *draining);
            exists
                .then_some(WorkReply::Drained)
                .ok_or(Refusal::WorkerNotFound { id: *worker })
        }
        WorkCommand::Step(chore) => Ok(WorkReply::Stepped {
            done: chore::step(txn, *chore),
        }),
    }
}

/// The assignment state of a work item; `None` if the item does not exist.
pub(crate) fn holding(rows: &impl Rows, work: Work) -> Option<Holding> {
    row::WORKS.get(rows, work)
}

/// All work items of a kind in a collection, in key order, each with its assignment state.
pub(crate) fn of_collection<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix((kind, collection)), None)
}

/// All work items of a kind, each with its assignment state.
pub(crate) fn of_kind<R: Rows>(
    rows: &R,
    kind: WorkKind,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix(kind), None)
}

/// Like [`of_collection`], for one scope of [`Work::parts`]: a replica, or a segment that is being indexed.
pub(crate) fn of_scope<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
    scope: u64,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix((kind, (collection, scope))), None)
}

/// The next work item of the same kind and collection.
pub(crate) fn next_after(rows: &impl Rows, work: Work) -> Option<Work> {
    let prefix = row::WORKS.prefix((work.kind(), work.collection()));
    let mut later = scan(rows, prefix, Some(&row::WORKS.key(work)));
    later.next().map(|(work, _)| work)
}

fn scan<'a, R: Rows>(
    rows: &'a R,
    prefix: Vec<u8>,
    after: Option<&[u8]>,
) -> impl Iterator<Item = (Work, Holding)> + use<'a, R> {
    row::WORKS.scan(rows, prefix, after).map(|(key, holding)| {
        let (work, _) = Work::read(&key[1..]).expect("a stored row decodes");
        (work, holding)
    })
}

/// An unassigned work item, and its position in the queue of its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeWork {
    /// Items with a higher priority come first.
    pub priority: u32,
    /// The log time at which it became unassigned, or at which its backoff ends.
    pub free_at: LogTime,
    /// The work item.
    pub work: Work,
}

/// The unassigned work items of a kind in placement order, after `after`. Items in backoff are included, with
/// a `free_at` in the future.
pub(crate) fn free<R: Rows>(
    rows: &R,
    kind: WorkKind,
    after: Option<FreeWork>,
) -> impl Iterator<Item = FreeWork> + use<'_, R> {
    let queue_key = |free: FreeWork| ((u32::MAX - free.priority, free.free_at.0), free.work);
    let after = after.map(|free| row::FREE.key((kind, queue_key(free))));
    rows.scan(row::FREE.prefix(kind), after.as_deref())
        .map(|(key, _)| {
            let ((_, ((inverted_priority, free_at), work)), _) =
                <(WorkKind, (row::QueueOrder, Work))>::read(&key[1..]).expect("a stored row decodes");
            FreeWork {
                priority: u32::MAX - inverted_priority,
                free_at: LogTime(free_at),
                work,
            }
        })
}

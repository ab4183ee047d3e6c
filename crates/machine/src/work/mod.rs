//! What workers are to hold, and who holds it: channels, segments, index tasks.
//!
//! Promises: a [`Work`] that only one may hold is given to the next worker after the one before has let go of it or is gone;
//! one that is served without a gap is taken away after the next worker has it. What a worker says counts under its live
//! epoch alone. Everything that a planner looks for is found by its key: what is free, what a worker was given, what a worker
//! that is gone has left; so a takeover rebuilds nothing and nobody scans.
//!
//! The domains say what there is to do ([`want`], [`change`], [`retire`]); a planner on the leader says who does it
//! ([`assign`]); workers say what came of it ([`report`]). Left out on purpose: who is the best for a work. That is the planner's
//! business; here stands what it may not do.
//!
//! Where things are: `holding` has the moves as a value, `board` keeps the rows of one move together, `worker` counts what
//! each was given, `assign` and `report` decide commands.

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
pub(crate) use board::{change, retire, want};
pub use chore::{Chore, ChoreKind};
pub use command::{BuiltIndex, Said, WorkCommand, WorkMove, WorkReply, WorkReport};
pub use holding::Holding;
pub use leadership::ShardLeadership;
pub use news::WorkNews;
pub use row::Assignment;
pub(crate) use served::{Living, has_said, held_segments, replica_at, segments, segments_page};
pub use worker::{WorkLoad, WorkerState};

codes! {
    /// What a worker holds.
    WorkKind {
        DataChannel = 1 => "data channel",
        QueryChannel = 2 => "query channel",
        QuerySegment = 3 => "query segment",
        IndexTask = 4 => "index task",
    }
}

impl WorkKind {
    /// The workers that hold it.
    #[must_use]
    pub fn worker(self) -> WorkerKind {
        match self {
            Self::DataChannel => WorkerKind::DataNode,
            Self::QueryChannel | Self::QuerySegment => WorkerKind::QueryNode,
            Self::IndexTask => WorkerKind::IndexNode,
        }
    }

    /// Whether it is done once, and over then: that somebody holds it is no success yet.
    #[must_use]
    pub fn ends(self) -> bool {
        self == Self::IndexTask
    }

    /// Whether two workers may never hold it at once, not even while it moves.
    #[must_use]
    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::DataChannel | Self::IndexTask)
    }
}

/// One thing that a worker holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Work {
    /// To write what comes through a shard's channel into segments.
    DataChannel {
        /// Whose.
        collection: CollectionId,
        /// Its place among the collection's shards, from 0.
        shard: u32,
    },
    /// To lead a shard of a replica: to serve what is not in flushed segments yet, and to know who has the rest.
    QueryChannel {
        /// Whose.
        collection: CollectionId,
        /// Which of the collection's replicas.
        replica: QueryReplicaId,
        /// Its place among the collection's shards, from 0.
        shard: u32,
    },
    /// To serve a segment for a replica.
    QuerySegment {
        /// Whose.
        collection: CollectionId,
        /// Which of the collection's replicas.
        replica: QueryReplicaId,
        /// Which.
        segment: SegmentId,
    },
    /// To build an index for a segment, once.
    IndexTask {
        /// Whose.
        collection: CollectionId,
        /// What is indexed.
        segment: SegmentId,
        /// How.
        index: IndexId,
    },
}

impl Work {
    /// What it is.
    #[must_use]
    pub fn kind(&self) -> WorkKind {
        match self {
            Self::DataChannel { .. } => WorkKind::DataChannel,
            Self::QueryChannel { .. } => WorkKind::QueryChannel,
            Self::QuerySegment { .. } => WorkKind::QuerySegment,
            Self::IndexTask { .. } => WorkKind::IndexTask,
        }
    }

    /// The collection that it is about.
    #[must_use]
    pub fn collection(&self) -> CollectionId {
        self.parts().0
    }

    /// Its three numbers, as keys, entries and the API have them: the collection, the scope (the replica that is served, the segment that is
    /// indexed, or 0), and the part (the shard, the segment or the index).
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

    /// Out of its kind and [`Self::parts`]; `None` when no work has such numbers.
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

/// Kind first, then the collection: all of a collection's works of a kind, or of one of its replicas, are a range.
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

/// Decides a command on who holds what.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &WorkCommand) -> Result<WorkReply, Refusal> {
    match command {
        WorkCommand::Assign { moves } => Ok(assign::assign(txn, moves)),
        WorkCommand::Move(planned) => Ok(assign::by_hand(txn, planned)),
        WorkCommand::Report {
            session,
            epoch,
            reports,
        } => report::report(txn, *session, *epoch, reports),
        WorkCommand::Reclaim { worker } => Ok(assign::reclaim(txn, *worker)),
        WorkCommand::Drain { worker, draining } => {
            let is_there = worker::drain(txn, *worker, *draining);
            is_there
                .then_some(WorkReply::Drained)
                .ok_or(Refusal::WorkerNotFound { id: *worker })
        }
        WorkCommand::Step(chore) => Ok(WorkReply::Stepped {
            done: chore::step(txn, *chore),
        }),
    }
}

/// Who holds a work; `None` when there is no such work.
pub(crate) fn holding(rows: &impl Rows, work: Work) -> Option<Holding> {
    row::WORKS.get(rows, work)
}

/// All works of a kind that are about a collection, by their numbers, with who holds each.
pub(crate) fn of_collection<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix((kind, collection)), None)
}

/// All works of a kind, with who holds each.
pub(crate) fn of_kind<R: Rows>(
    rows: &R,
    kind: WorkKind,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix(kind), None)
}

/// The same of one replica, or of one segment that is indexed: what [`Work::parts`] calls the scope.
pub(crate) fn of_scope<R: Rows>(
    rows: &R,
    kind: WorkKind,
    collection: CollectionId,
    scope: u64,
) -> impl Iterator<Item = (Work, Holding)> + use<'_, R> {
    scan(rows, row::WORKS.prefix((kind, (collection, scope))), None)
}

/// The work that comes after one, of the same kind and about the same collection.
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

/// A work that nobody holds, and its place in the queue of its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeWork {
    /// Larger ones come first.
    pub priority: u32,
    /// Log time since which it is free, or before which nobody is to take it.
    pub free_at: LogTime,
    /// What.
    pub work: Work,
}

/// Works of a kind that nobody holds, in the order in which they are to be placed, after `after` if it is given. One that rests
/// stands among them with the time until which it does.
pub(crate) fn free<R: Rows>(
    rows: &R,
    kind: WorkKind,
    after: Option<FreeWork>,
) -> impl Iterator<Item = FreeWork> + use<'_, R> {
    let place = |free: FreeWork| ((u32::MAX - free.priority, free.free_at.0), free.work);
    let after = after.map(|free| row::FREE.key((kind, place(free))));
    rows.scan(row::FREE.prefix(kind), after.as_deref())
        .map(|(key, _)| {
            let ((_, ((turn, free_at), work)), _) =
                <(WorkKind, (row::Turn, Work))>::read(&key[1..]).expect("a stored row decodes");
            FreeWork {
                priority: u32::MAX - turn,
                free_at: LogTime(free_at),
                work,
            }
        })
}

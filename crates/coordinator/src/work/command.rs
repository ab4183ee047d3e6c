//! The commands that assign work items (channels, segments and index tasks) to workers, their results, and
//! their encoding. The stored format calls a reported status `Said`, and a background job a `Chore`.

use quorate_format::v1;
use quorate_format::v1::work_command::Command as StoredCommand;
use quorate_format::v1::work_reply::Reply as StoredReply;
use quorate_format::v1::work_report::Said as StoredStatus;
use quorate_state::{feature, stored_enum, stored_required, stored_struct, stored_with};
use quorate_types::{Epoch, LogTime};

use super::copy::CopyAction;
use super::item::{WorkItemId, WorkKind};
use super::job::Job;
use crate::object_id::{CollectionId, LeaseId, WorkerId};

/// A change to which worker has which assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum WorkCommand {
    /// Assigns work items to workers. A move that is out of date is rejected, and the others still apply.
    Assign {
        /// The moves, which are applied in order.
        moves: Vec<WorkMove>,
    },
    /// Moves one work item at an operator's request. The balancer does not move it again for a while.
    Move(WorkMove),
    /// Records a worker's reports on its assignments.
    Report {
        session: LeaseId,
        epoch: Epoch,
        /// The reports, which are applied in order.
        reports: Vec<WorkReport>,
    },
    /// Reclaims a batch of assignments from a worker whose session has ended.
    Reclaim { worker: WorkerId },
    /// Starts or stops draining a worker.
    Drain {
        worker: WorkerId,
        /// True moves its assignments away, and false lets it accept work again.
        draining: bool,
    },
    /// Runs the next step of a background job.
    Step(Job),
    /// Cancels moves of query work that are still in flight. The reply is [`WorkReply::Assigned`].
    CancelMoves { moves: Vec<WorkMove> },
    /// Retries those of these index builds that count as failed. The reply is [`WorkReply::Retried`].
    RetryBuilds { items: Vec<WorkItemId> },
    /// Takes pending assignments from a worker that hangs. The reply is [`WorkReply::Reclaimed`].
    TimeOut {
        worker: WorkerId,
        /// The worker's last advance. The command does nothing if there was a later one.
        advanced_at: LogTime,
        items: Vec<WorkItemId>,
    },
    /// Retries a batch of the work that is set aside, in one collection or in all.
    Retry { collection: Option<CollectionId> },
    /// Forgets a batch of the failures that a lasting run has disproved. The reply is [`WorkReply::Stepped`].
    Review,
    /// Adds and removes copies. The reply is [`WorkReply::Assigned`].
    ChangeCopies { changes: Vec<CopyChange> },
    /// Gives the items of a disconnected owner to their ready copies. The reply is [`WorkReply::Assigned`].
    Promote { moves: Vec<WorkMove> },
    /// Lets that owner get items again. The reply is [`WorkReply::Stepped`].
    Reconnect(WorkerId),
    /// Stops an item that keeps crashing workers until `retry_at`. The reply is [`WorkReply::Stepped`].
    SetAside {
        work: WorkItemId,
        /// The crashes of its holders. The command does nothing if that count has changed.
        crashes: u32,
        retry_at: LogTime,
    },
    /// Forgets the failures of an item's copies. The reply is [`WorkReply::Stepped`].
    ForgetCopyCrashes(WorkItemId),
    /// Replaces promoted copies that have not taken their tokens. The reply is [`WorkReply::Assigned`].
    GiveWay { moves: Vec<WorkMove> },
    /// Stops owners that run an earlier payload. The reply is [`WorkReply::Assigned`].
    RestartOutdated { items: Vec<WorkItemId> },
}

impl WorkCommand {
    pub(crate) fn feature_level(&self) -> u32 {
        match self {
            Self::Assign { .. }
            | Self::Move(_)
            | Self::Report { .. }
            | Self::Reclaim { .. }
            | Self::Drain { .. }
            | Self::Step(_) => feature::WORK,
            Self::CancelMoves { .. } | Self::TimeOut { .. } | Self::Retry { .. } => feature::WORKER_HEALTH,
            Self::RetryBuilds { .. } => feature::BUILD_RETRIES,
            Self::Review => feature::LASTING_RUNS,
            Self::ChangeCopies { .. } | Self::Promote { .. } | Self::Reconnect(_) => feature::STANDBYS,
            Self::SetAside { .. } | Self::ForgetCopyCrashes(_) => feature::CRASH_COUNTS,
            Self::GiveWay { .. } | Self::RestartOutdated { .. } => feature::PREPARED_UPDATES,
        }
    }
}

/// A planned change to a worker's copy of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct CopyChange {
    pub work: WorkItemId,
    pub worker: WorkerId,
    pub action: CopyAction,
}

/// A planned assignment of a work item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkMove {
    pub work: WorkItemId,
    /// The worker that held the item when the move was planned. The move is rejected if that has changed.
    pub from: Option<WorkerId>,
    pub to: WorkerId,
}

/// A worker's report on one assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub struct WorkReport {
    pub work: WorkItemId,
    pub status: WorkStatus,
}

/// The status that a worker reports for an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkStatus {
    /// The worker holds the item.
    Held {
        /// The version of the item's content that the worker has loaded.
        generation: u32,
    },
    /// The worker has released the item.
    Released,
    /// The worker could not load the item, or has lost it.
    Failed {
        /// The error message, which is truncated if it is too long.
        why: String,
    },
    /// The worker has built an index.
    Built(BuiltIndex),
}

/// The output of an index task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BuiltIndex {
    /// The files, in the order in which they are read.
    pub files: Vec<String>,
    /// The total size of the files.
    pub bytes: u64,
}

/// The result of a [`WorkCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // The names are self-explanatory.
pub enum WorkReply {
    /// The numbers of moves that were applied and rejected.
    Assigned { done: u32, rejected: u32 },
    /// The positions, in the command, of the reports that were out of date and ignored.
    Reported { stale: Vec<u32> },
    /// The number of assignments reclaimed, and whether more remain.
    Reclaimed { done: u32, more: bool },
    /// The worker's draining flag was set.
    Drained,
    /// Whether the background job is finished.
    Stepped { done: bool },
    /// The number of items retried, and whether more remain.
    Retried { done: u32, more: bool },
}

stored_enum! {
    WorkCommand <=> StoredCommand {
        Assign { moves } <=> Assign(v1::AssignWork { moves });
        Move(planned) <=> Move(planned);
        Report { session, epoch, reports } <=> Report(v1::ReportWork { session_id: session, epoch, reports });
        Reclaim { worker } <=> Reclaim(v1::ReclaimWork { worker_id: worker });
        Drain { worker, draining } <=> Drain(v1::DrainWorker { worker_id: worker, draining });
        Review <=> Review;
        ChangeCopies { changes } <=> ChangeCopies(v1::ChangeCopies { changes });
        Promote { moves } <=> Promote(v1::AssignWork { moves });
        Reconnect(worker) <=> Reconnect(worker);
        SetAside { work, crashes, retry_at } <=> SetAside(v1::SetAsideItem { work, crashes, retry_at_ms: retry_at });
        ForgetCopyCrashes(work) <=> ForgetCopyCrashes(work);
        GiveWay { moves } <=> GiveWay(v1::AssignWork { moves });
        RestartOutdated { items } <=> RestartOutdated(v1::RestartOutdated { items });
        Step(job) <=> Step(job);
        CancelMoves { moves } <=> CancelMoves(v1::AssignWork { moves });
        RetryBuilds { items } <=> RetryBuilds(v1::RetryBuilds { items });
        TimeOut { worker, advanced_at, items }
            <=> TimeOut(v1::TimeOutWork { worker_id: worker, advanced_at_ms: advanced_at, items });
        Retry { collection } <=> Retry(v1::RetryWork { collection_id: collection });
    }
}

stored_enum! {
    WorkStatus <=> StoredStatus {
        Held { generation } <=> Held(generation);
        Released <=> Released;
        Failed { why } <=> Failed(why);
        Built(built) <=> Built(built);
    }
}

stored_enum! {
    WorkReply <=> StoredReply {
        Assigned { done, rejected } <=> Assigned(v1::WorkCounted { done, left: rejected });
        Reported { stale } <=> Reported(v1::WorkReported { stale });
        Reclaimed { done, more } <=> Reclaimed(v1::WorkCounted { done, left: more });
        Drained <=> Drained;
        Stepped { done } <=> Stepped(done);
        Retried { done, more } <=> Retried(v1::WorkCounted { done, left: more });
    }
}

stored_struct! {
    CopyChange <=> v1::CopyChange { work, worker, action }
    WorkMove <=> v1::WorkMove { work, from, to }
    WorkReport <=> v1::WorkReport { work; said: status }
    BuiltIndex <=> v1::BuiltIndex { files, bytes }
    Job <=> v1::StepChore { kind, part; collection_id: collection }
}

stored_with! {
    WorkItemId => v1::Work, "a kind of assignment",
        |work| {
            // `scope` is a replica or segment id, and `part` is the shard, segment or index within it.
            let (collection, scope, part) = work.parts();
            v1::Work { kind: work.kind().number(), collection_id: collection.0, scope, part }
        },
        |work| {
            let kind = WorkKind::from_number(work.kind)?;
            WorkItemId::from_parts(kind, CollectionId(work.collection_id), work.scope, work.part)
        };
}

stored_required!(WorkItemId <=> v1::Work);

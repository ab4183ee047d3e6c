//! The commands on assignments, their results, and the stored form of both.

use quorate_format::v1;
use quorate_format::v1::work_command::Command as StoredCommand;
use quorate_format::v1::work_reply::Reply as StoredReply;
use quorate_format::v1::work_report::Said as StoredSaid;
use quorate_types::Epoch;

use super::{Chore, Work, WorkKind};
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::stored::{stored_enum, stored_required, stored_struct, stored_with};

/// A change to which worker has which assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkCommand {
    /// Gives works to workers. Each move that does not fit the state any more is refused by itself.
    Assign {
        /// In their order.
        moves: Vec<WorkMove>,
    },
    /// The same for one work, by hand: the balancer leaves it there for a while.
    Move(WorkMove),
    /// What a worker says of what it was given.
    Report {
        /// Whose.
        session: LeaseId,
        /// Its epoch.
        epoch: Epoch,
        /// In their order.
        reports: Vec<WorkReport>,
    },
    /// Takes works back from a worker that is gone, some at a time.
    Reclaim {
        /// Which.
        worker: WorkerId,
    },
    /// Empties a worker, or lets it take work again.
    Drain {
        /// Which.
        worker: WorkerId,
        /// Whether it is to be emptied.
        draining: bool,
    },
    /// Does the next step of a chore.
    Step(Chore),
}

/// A work that is to change hands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkMove {
    /// What.
    pub work: Work,
    /// Who holds it, as the planner saw it.
    pub from: Option<WorkerId>,
    /// Who is to hold it.
    pub to: WorkerId,
}

/// What a worker says of one work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkReport {
    /// Of what.
    pub work: Work,
    /// What.
    pub said: Said,
}

/// See [`WorkReport`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Said {
    /// It holds it.
    Held {
        /// As it was in this generation.
        generation: u32,
    },
    /// It has let go of it.
    Released,
    /// It could not take it, or lost it.
    Failed {
        /// In words; what is too long is cut.
        why: String,
    },
    /// It has built an index.
    Built(BuiltIndex),
}

/// What came out of an index task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BuiltIndex {
    /// Its files, in the order in which they are read.
    pub files: Vec<String>,
    /// Their size.
    pub bytes: u64,
}

/// What a [`WorkCommand`] came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkReply {
    /// How many moves were made, and how many were not.
    #[allow(missing_docs)]
    Assigned { done: u32, refused: u32 },
    /// Which reports, by their place, came too late to count.
    #[allow(missing_docs)]
    Reported { stale: Vec<u32> },
    /// How many works were taken back, and whether there are more.
    #[allow(missing_docs)]
    Reclaimed { done: u32, more: bool },
    /// There is such a worker, and it knows.
    Drained,
    /// Whether the chore is done.
    #[allow(missing_docs)]
    Stepped { done: bool },
}

stored_enum! {
    WorkCommand <=> StoredCommand {
        Assign { moves } <=> Assign(v1::AssignWork { moves });
        Move(planned) <=> Move(planned);
        Report { session, epoch, reports } <=> Report(v1::ReportWork { session_id: session, epoch, reports });
        Reclaim { worker } <=> Reclaim(v1::ReclaimWork { worker_id: worker });
        Drain { worker, draining } <=> Drain(v1::DrainWorker { worker_id: worker, draining });
        Step(chore) <=> Step(chore);
    }
}

stored_enum! {
    Said <=> StoredSaid {
        Held { generation } <=> Held(generation);
        Released <=> Released;
        Failed { why } <=> Failed(why);
        Built(built) <=> Built(built);
    }
}

stored_enum! {
    WorkReply <=> StoredReply {
        Assigned { done, refused } <=> Assigned(v1::WorkCounted { done, left: refused });
        Reported { stale } <=> Reported(v1::WorkReported { stale });
        Reclaimed { done, more } <=> Reclaimed(v1::WorkCounted { done, left: more });
        Drained <=> Drained;
        Stepped { done } <=> Stepped(done);
    }
}

stored_struct! {
    WorkMove <=> v1::WorkMove { work, from, to }
    WorkReport <=> v1::WorkReport { work, said }
    BuiltIndex <=> v1::BuiltIndex { files, bytes }
    Chore <=> v1::StepChore { kind, part; collection_id: collection }
}

stored_with! {
    Work => v1::Work, "a kind of assignment",
        |work| {
            let (collection, scope, part) = work.parts();
            v1::Work { kind: work.kind().number(), collection_id: collection.0, scope, part }
        },
        |work| {
            let kind = WorkKind::from_number(work.kind)?;
            Work::from_parts(kind, CollectionId(work.collection_id), work.scope, work.part)
        };
}

stored_required!(Work <=> v1::Work);

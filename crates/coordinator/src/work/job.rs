//! Background jobs, which change many rows in small steps so that no single command blocks the others.
//!
//! Each step touches a bounded number of rows, and stores where it stopped, so any leader can continue. A
//! step that is proposed twice continues with the next rows, and repeats nothing. A handler only creates the
//! job, with [`start`]. The leader proposes the steps.

use quorate_format::v1;
use quorate_state::{FixedKey, Rows, Table, TableTag, code_key, coded_enum, stored_row};

use crate::object_id::CollectionId;
use crate::txn::Txn;

pub(crate) const JOBS: Table<(JobKind, (CollectionId, u64)), Progress> = Table::new(TableTag::Job);

coded_enum! {
    /// The kind of a background job, with a description of what the job processes.
    JobKind {
        BackfillChannels = 1 => "channels for collections from before feature level 5",
        BackfillWorkers = 2 => "work for sessions from before feature level 5",
        DropCollectionSegments = 10 => "segments of a dropped collection",
        DropPartitionSegments = 11 => "segments of a dropped partition",
        SealSegments = 12 => "the flush of a collection",
        FlushAll = 13 => "the flush of all collections",
        LoadReplicas = 20 => "the loading of a replica",
        ReleaseReplicas = 21 => "the release of a replica",
        BuildIndex = 30 => "index builds for existing segments",
        RemoveIndex = 31 => "build results of a dropped index",
    }
}

code_key!(JobKind);

/// Identifies a background job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Job {
    /// The kind of job.
    pub kind: JobKind,
    /// The collection; 0 if the job is not about one.
    pub collection: CollectionId,
    /// The id of the partition, replica or index, or the highest segment id to seal; 0 for other jobs.
    pub part: u64,
}

/// A job's next step continues after the id `cursor`. The stored format calls a job a chore.
pub(crate) struct Progress {
    pub(crate) cursor: u64,
}

stored_row! {
    Progress <=> v1::ChoreRow { ; after: cursor }
    key (JobKind, (CollectionId, u64)) = _ => [];
}

impl Job {
    pub(crate) fn key(self) -> (JobKind, (CollectionId, u64)) {
        (self.kind, (self.collection, self.part))
    }
}

/// Starts a job. A job that is already running restarts from the beginning.
pub(crate) fn start(txn: &mut Txn<'_>, kind: JobKind, collection: CollectionId, target_id: u64) {
    JOBS.put(txn, (kind, (collection, target_id)), &Progress { cursor: 0 });
}

/// Starts the jobs that create channels for existing collections, and worker rows for existing sessions.
/// They run once, when the cluster is upgraded from a version that assigned no work to workers.
pub(crate) fn start_backfill_jobs(txn: &mut Txn<'_>) {
    for kind in [JobKind::BackfillChannels, JobKind::BackfillWorkers] {
        start(txn, kind, CollectionId(0), 0); // These jobs have no collection and no target.
    }
}

/// Cancels a job, if it exists.
pub(crate) fn cancel(txn: &mut Txn<'_>, kind: JobKind, collection: CollectionId, target_id: u64) {
    let key = (kind, (collection, target_id));
    if JOBS.has(txn, key) {
        JOBS.delete(txn, key);
    }
}

pub(crate) fn cancel_all(txn: &mut Txn<'_>, kind: JobKind, collection: CollectionId) {
    let all: Vec<_> = all(txn)
        .filter(|job| (job.kind, job.collection) == (kind, collection))
        .collect();
    for job in all {
        JOBS.delete(txn, job.key());
    }
}

pub(crate) fn is_valid_row(key: &[u8], value: &[u8]) -> bool {
    JOBS.decode(key, value).is_some()
}

pub(crate) fn all<R: Rows>(rows: &R) -> impl Iterator<Item = Job> + use<'_, R> {
    rows.scan(JOBS.table_prefix(), None).map(|(key, _)| {
        let ((kind, (collection, target_id)), _) =
            <(JobKind, (CollectionId, u64))>::read(&key[1..]).expect("a stored row decodes");
        Job {
            kind,
            collection,
            part: target_id,
        }
    })
}

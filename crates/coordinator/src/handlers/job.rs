//! Runs the steps of background jobs. `job.target_id` names a query replica, a partition or an index, or is
//! the highest segment id to seal. The `Backfill` jobs run once, when a cluster reaches the feature level that
//! assigns work: they create channels for its existing collections, and workers for its existing sessions.

use quorate_types::limits::JOB_STEP_OBJECTS_MAX;

use super::{channel, drop_segments, load, session};
use crate::data::flush;
use crate::index::build;
use crate::object_id::{IndexId, PartitionId};
use crate::txn::Txn;
use crate::work::job::{JOBS, Job, JobKind, Progress};

/// Runs the next step. Returns whether the job is finished, or does not exist.
pub(crate) fn step(txn: &mut Txn<'_>, job: Job) -> bool {
    let Some(Progress { mut after }) = JOBS.get(txn, job.key()) else {
        return true;
    };
    for _ in 0..JOB_STEP_OBJECTS_MAX {
        let next = match job.kind {
            JobKind::BackfillChannels => channel::open_next_collection(txn, after),
            JobKind::BackfillWorkers => session::enroll_next_worker(txn, after),
            JobKind::LoadReplicas => load::reconcile_next(txn, job.collection, job.target_id, after),
            JobKind::ReleaseReplicas => load::release_next(txn, job.collection, job.target_id, after),
            JobKind::DropCollectionSegments => drop_segments::drop_next(txn, job.collection, None, after),
            JobKind::DropPartitionSegments => {
                let partition = Some(PartitionId(job.target_id));
                drop_segments::drop_next(txn, job.collection, partition, after)
            }
            JobKind::SealSegments => flush::seal_next(txn, job.collection, job.target_id, after),
            JobKind::FlushAll => flush::flush_next(txn, after),
            JobKind::BuildIndex => build::build_next(txn, job.collection, IndexId(job.target_id), after),
            JobKind::RemoveIndex => build::remove_next(txn, job.collection, IndexId(job.target_id), after),
        };
        let Some(next) = next else {
            JOBS.delete(txn, job.key());
            return true;
        };
        after = next;
    }
    JOBS.put(txn, job.key(), &Progress { after });
    false
}

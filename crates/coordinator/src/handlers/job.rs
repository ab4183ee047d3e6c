//! Runs the steps of background jobs. `job.part` is the id of a collection replica, a partition or an
//! index, or for `SealSegments` the highest segment id to seal. The `Backfill` jobs run once, after an
//! upgrade from a version that assigned no work to workers. They create the channels of the existing
//! collections, and register the existing sessions as workers.

use quorate_types::limits::JOB_STEP_OBJECTS_MAX;

use super::session;
use super::vector::{channel, drop_segments, load};
use crate::object_id::{IndexId, PartitionId};
use crate::txn::Txn;
use crate::vector::data::flush;
use crate::vector::index::build;
use crate::work::job::{JOBS, Job, JobKind, Progress};

/// Runs the next step. Returns whether the job is finished, or does not exist.
pub(crate) fn step(txn: &mut Txn<'_>, job: Job) -> bool {
    let Some(Progress { mut cursor }) = JOBS.get(txn, job.key()) else {
        return true;
    };
    let target_id = job.part;
    for _ in 0..JOB_STEP_OBJECTS_MAX {
        let next = match job.kind {
            JobKind::BackfillChannels => channel::create_channels_of_next_collection(txn, cursor),
            JobKind::BackfillWorkers => session::register_next_worker(txn, cursor),
            JobKind::LoadReplicas => load::reconcile_next(txn, job.collection, target_id, cursor),
            JobKind::ReleaseReplicas => load::release_next(txn, job.collection, target_id, cursor),
            JobKind::DropCollectionSegments => drop_segments::drop_next(txn, job.collection, None, cursor),
            JobKind::DropPartitionSegments => {
                let partition = Some(PartitionId(target_id));
                drop_segments::drop_next(txn, job.collection, partition, cursor)
            }
            JobKind::SealSegments => flush::seal_next(txn, job.collection, target_id, cursor),
            JobKind::FlushAll => flush::flush_next(txn, cursor),
            JobKind::BuildIndex => build::build_next(txn, job.collection, IndexId(target_id), cursor),
            JobKind::RemoveIndex => build::remove_next(txn, job.collection, IndexId(target_id), cursor),
        };
        let Some(next) = next else {
            JOBS.delete(txn, job.key());
            return true;
        };
        cursor = next;
    }
    JOBS.put(txn, job.key(), &Progress { cursor });
    false
}

//! The key under which a worker tracks an assignment: a channel, a segment or an index task (a `v1::Work`).

use quorate_api::v1;

/// The fields of a [`v1::Work`], in order: kind, collection, shard, replica, segment and index.
pub(crate) type WorkKey = (i32, u64, u32, u64, u64, u64);

pub(crate) fn work_key(work: &v1::Work) -> WorkKey {
    (
        work.kind,
        work.collection_id,
        work.shard,
        work.replica_id,
        work.segment_id,
        work.index_id,
    )
}

//! Creates and retires one work item for each channel of a collection; the planner assigns it to a data node.

use quorate_state::feature;

use super::drop_segments;
use crate::object_id::{CollectionId, PartitionId};
use crate::txn::Txn;
use crate::vector::catalog::collection::{self, Collection};
use crate::vector::data::checkpoint;
use crate::vector::data::flush::CHANNEL_WEIGHT;
use crate::work;
use crate::work::item::WorkItemId;
use crate::work::job::{self, JobKind};

fn channels(collection: &Collection) -> impl Iterator<Item = WorkItemId> + use<> {
    let id = collection.id;
    let shards = 0..collection.shards.len() as u32;
    shards.map(move |shard| WorkItemId::DataChannel {
        collection: id,
        shard,
    })
}

/// Creates the work items for a new collection's channels, if the feature level supports assigning work.
pub(crate) fn create_channels(txn: &mut Txn<'_>, collection: &Collection) {
    if txn.counters.feature_level >= feature::WORK {
        for channel in channels(collection) {
            work::create_or_update(txn, channel, CHANNEL_WEIGHT, /* priority */ 0);
        }
    }
}

/// Retires the channels of a dropped collection, cancels its segment jobs, and starts a job to drop its
/// segments.
pub(crate) fn retire_channels(txn: &mut Txn<'_>, collection: &Collection) {
    for channel in channels(collection) {
        work::retire(txn, channel);
    }
    checkpoint::remove(txn, collection.id, collection.shards.len() as u32);
    for kind in [JobKind::DropPartitionSegments, JobKind::SealSegments] {
        job::cancel_all(txn, kind, collection.id);
    }
    drop_segments::start_job(txn, collection.id, None);
}

pub(crate) fn drop_partition(txn: &mut Txn<'_>, collection: CollectionId, partition: PartitionId) {
    drop_segments::start_job(txn, collection, Some(partition));
}

/// A step of the `BackfillChannels` job, for the first collection whose id is above `cursor`. Returns that
/// id, or `None` at the end.
pub(crate) fn create_channels_of_next_collection(txn: &mut Txn<'_>, cursor: u64) -> Option<u64> {
    let collection = collection::next_after(txn, CollectionId(cursor))?;
    create_channels(txn, &collection);
    Some(collection.id.0)
}

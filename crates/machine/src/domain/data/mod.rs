//! The data coordinator: segments, and the channels that their rows arrive through.
//!
//! From feature level 5 on, the channel of every shard is either assigned to one data node or waiting for
//! one. Each reported row is in exactly one segment, and is counted once. No operation scans all segments:
//! open, growing and dropped segments have indexes, and background jobs do bulk changes in steps.
//!
//! `segment` defines the state transitions, and `board` maintains the derived tables. `assign`, `flush`,
//! `save`, `checkpoint`, `compact` and `drop` handle commands, and `read` serves reads.

mod assign;
mod audit;
mod binlog;
mod board;
mod checkpoint;
mod command;
mod compact;
pub(crate) mod drop;
pub(crate) mod flush;
pub(crate) mod read;
mod row;
mod save;
pub(crate) mod segment;
#[cfg(test)]
mod tests;
mod wire;

use crate::domain::root::{Collection, collection};
use crate::feature;
use crate::object_id::{CollectionId, PartitionId};
use crate::refusal::{ParameterRule, Refusal};
use crate::table::Rows;
use crate::txn::Txn;
use crate::work::chore::{self, ChoreKind};
use crate::work::{self, Work};

pub(crate) use audit::DataAudit;
pub use binlog::{Binlog, BinlogFile, BinlogKind};
pub use board::DataSize;
pub use checkpoint::Checkpoint;
pub use command::{
    AssignedRows, CompactedSegment, CompleteCompaction, DataCommand, DataReply, MovedCheckpoint,
    SaveBinlogPaths, SavedSegment, WantedRows,
};
pub use read::{Channel, ChannelState, ChannelWorker, SegmentFilter};
pub use segment::{Segment, SegmentState};

/// The weight of a channel on a data node. All channels weigh the same.
const CHANNEL_WEIGHT: u64 = 1;

/// Executes a command on segments and channels.
pub(crate) fn decide(txn: &mut Txn<'_>, command: &DataCommand) -> Result<DataReply, Refusal> {
    match command {
        DataCommand::AssignSegment { wanted } => assign::assign(txn, wanted),
        DataCommand::Flush { collection, segments } => flush::flush(txn, *collection, segments),
        DataCommand::FlushAll => Ok(flush::flush_all(txn)),
        DataCommand::SealSegments { segments } => flush::seal_due(txn, segments),
        DataCommand::SaveBinlogPaths(saved) => save::save(txn, saved),
        DataCommand::UpdateChannelCheckpoint {
            session,
            epoch,
            channels,
        } => checkpoint::update(txn, *session, *epoch, channels),
        DataCommand::CompleteCompaction(compaction) => compact::complete(txn, compaction),
        DataCommand::DropSegments { collection, segments } => drop::drop_segments(txn, *collection, segments),
        DataCommand::ForgetSegments => Ok(drop::purge(txn)),
    }
}

fn check_count(parameter: &str, count: usize, max: usize) -> Result<(), Refusal> {
    if count > max {
        let max = max as u64;
        return Err(Refusal::parameter(parameter, ParameterRule::TooMany { max }));
    }
    Ok(())
}

/// Checks that the collection exists. The segments of a dropped collection may still have rows.
fn check_exists(rows: &impl Rows, id: CollectionId) -> Result<(), Refusal> {
    if !collection::exists(rows, id) {
        return Err(Refusal::CollectionIdNotFound { id });
    }
    Ok(())
}

fn channels(collection: &Collection) -> impl Iterator<Item = Work> + use<> {
    let id = collection.id;
    let shards = 0..collection.shards.len() as u32;
    shards.map(move |shard| Work::DataChannel {
        collection: id,
        shard,
    })
}

/// Creates the work items for the channels of a new collection.
pub(crate) fn open_channels(txn: &mut Txn<'_>, collection: &Collection) {
    if txn.head.feature_level >= feature::WORK {
        for channel in channels(collection) {
            work::ensure(txn, channel, CHANNEL_WEIGHT, 0);
        }
    }
}

/// Retires the channels of a dropped collection, cancels its background jobs on segments, and starts one that
/// drops them.
pub(crate) fn close_channels(txn: &mut Txn<'_>, collection: &Collection) {
    for channel in channels(collection) {
        work::retire(txn, channel);
    }
    checkpoint::remove(txn, collection.id, collection.shards.len() as u32);
    for kind in [ChoreKind::DropPartitionSegments, ChoreKind::SealSegments] {
        chore::end_all(txn, kind, collection.id);
    }
    drop::begin(txn, collection.id, None);
}

/// Starts dropping the segments of a dropped partition.
pub(crate) fn drop_partition(txn: &mut Txn<'_>, collection: CollectionId, partition: PartitionId) {
    drop::begin(txn, collection, Some(partition));
}

/// Opens the channels of the first collection after `after`. Returns its id, or `None` at the end.
pub(crate) fn adopt_next(txn: &mut Txn<'_>, after: u64) -> Option<u64> {
    let collection = collection::next_after(txn, CollectionId(after))?;
    open_channels(txn, &collection);
    Some(collection.id.0)
}

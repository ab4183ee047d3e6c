//! Up to where each channel was consumed: where a data node goes on that takes a channel over.
//!
//! Promises: a checkpoint only moves forward, and only the worker that the channel was given to moves it. Left out on purpose:
//! whether everything before it is in files. Only its data node can know.

use bytes::Bytes;
use quorate_format::v1;
use quorate_types::limits::{CHANNELS_PER_REQUEST_MAX, MESSAGE_ID_BYTES_MAX};
use quorate_types::{Epoch, LogTime};

use super::check_count;
use super::command::{DataReply, MovedCheckpoint};
use super::save::{consumes, speaker};
use crate::object_id::{CollectionId, LeaseId};
use crate::refusal::{ParameterRule, Refusal};
use crate::stored::stored_row;
use crate::table::{Rows, Table, TableTag};
use crate::txn::Txn;

pub(super) const CHECKPOINTS: Table<(CollectionId, u32), Checkpoint> = Table::new(TableTag::Checkpoint);

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Everything up to this timestamp is in files, or is known to be of no use.
    pub timestamp: u64,
    /// Where to go on reading, as the message queue names it.
    pub message_id: Bytes,
    /// Log time of its last move.
    pub moved_at: LogTime,
}

stored_row! {
    Checkpoint <=> v1::CheckpointRow { timestamp, message_id; moved_at_ms: moved_at }
    key (CollectionId, u32) = _ => [];
}

/// Moves checkpoints of the channels that a worker consumes.
pub(super) fn update(
    txn: &mut Txn<'_>,
    session: LeaseId,
    epoch: Epoch,
    channels: &[MovedCheckpoint],
) -> Result<DataReply, Refusal> {
    check_count("channels", channels.len(), CHANNELS_PER_REQUEST_MAX)?;
    let mut ids = channels.iter().map(|moved| moved.message_id.len());
    if ids.any(|bytes| bytes > MESSAGE_ID_BYTES_MAX) {
        let max = MESSAGE_ID_BYTES_MAX as u64;
        let rule = ParameterRule::TooLong { max };
        return Err(Refusal::parameter("channels.message_id", rule));
    }
    let worker = speaker(txn, session, epoch)?;
    let mut stale = Vec::new();
    for (place, moved) in (0..).zip(channels) {
        if !consumes(txn, worker, moved.collection, moved.shard) {
            stale.push(place);
            continue;
        }
        let channel = (moved.collection, moved.shard);
        let is_ahead = get(txn, channel).is_none_or(|known| moved.timestamp > known.timestamp);
        if is_ahead {
            let checkpoint = Checkpoint {
                timestamp: moved.timestamp,
                message_id: moved.message_id.clone(),
                moved_at: txn.log_time,
            };
            CHECKPOINTS.put(txn, channel, &checkpoint);
        }
    }
    Ok(DataReply::Moved { stale })
}

/// Where to go on with a channel; `None`: from its beginning.
pub(super) fn get(rows: &impl Rows, channel: (CollectionId, u32)) -> Option<Checkpoint> {
    CHECKPOINTS.get(rows, channel)
}

/// A collection is no more, and neither are its channels.
pub(super) fn remove(txn: &mut Txn<'_>, collection: CollectionId, shards: u32) {
    for shard in 0..shards {
        if CHECKPOINTS.has(txn, (collection, shard)) {
            CHECKPOINTS.delete(txn, (collection, shard));
        }
    }
}

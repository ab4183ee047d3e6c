//! Channel checkpoints: the position from which a data node resumes when it takes over a channel.
//!
//! A checkpoint only moves forward, and only the channel's assigned worker can move it. Only that worker
//! knows whether everything before the checkpoint is in files, so this is not checked.

use bytes::Bytes;
use quorate_format::v1;
use quorate_types::limits::{CHANNELS_PER_REQUEST_MAX, MESSAGE_ID_BYTES_MAX};
use quorate_types::{Epoch, LogTime};

use super::check_count;
use super::command::{DataReply, MovedCheckpoint};
use super::save::{consumes, reporting_worker};
use crate::object_id::{CollectionId, LeaseId};
use crate::refusal::{ParameterRule, Refusal};
use crate::stored::stored_row;
use crate::table::{Rows, Table, TableTag};
use crate::txn::Txn;

pub(super) const CHECKPOINTS: Table<(CollectionId, u32), Checkpoint> = Table::new(TableTag::Checkpoint);

/// The position up to which a channel has been consumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Everything up to this timestamp is in files, or is no longer needed.
    pub timestamp: u64,
    /// The message queue's id of the position to resume from.
    pub message_id: Bytes,
    /// The log time at which the checkpoint last moved.
    pub moved_at: LogTime,
}

stored_row! {
    Checkpoint <=> v1::CheckpointRow { timestamp, message_id; moved_at_ms: moved_at }
    key (CollectionId, u32) = _ => [];
}

/// Advances the checkpoints of channels that a worker consumes.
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
    let worker = reporting_worker(txn, session, epoch)?;
    let mut stale = Vec::new();
    for (position, moved) in (0..).zip(channels) {
        if !consumes(txn, worker, moved.collection, moved.shard) {
            stale.push(position);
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

/// The checkpoint of a channel. `None` means that it is read from the beginning.
pub(super) fn get(rows: &impl Rows, channel: (CollectionId, u32)) -> Option<Checkpoint> {
    CHECKPOINTS.get(rows, channel)
}

/// Deletes the checkpoints of a dropped collection.
pub(super) fn remove(txn: &mut Txn<'_>, collection: CollectionId, shards: u32) {
    for shard in 0..shards {
        if CHECKPOINTS.has(txn, (collection, shard)) {
            CHECKPOINTS.delete(txn, (collection, shard));
        }
    }
}

//! Channel checkpoints: the position from which a data node resumes when it takes over a channel.
//!
//! A checkpoint only moves forward, and only the channel's assigned worker can move it. The coordinator
//! trusts that worker to have written everything before the checkpoint to binlog files.

use bytes::Bytes;
use quorate_format::v1;
use quorate_state::{Rows, Table, TableTag, check_count, check_length, stored_row};
use quorate_types::limits::{CHANNELS_PER_REQUEST_MAX, MESSAGE_ID_BYTES_MAX};
use quorate_types::{Epoch, LogTime};

use super::command::{CheckpointUpdate, DataReply};
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::txn::Txn;
use crate::work::item::WorkItemId;
use crate::{session, work};

pub(crate) const CHECKPOINTS: Table<(CollectionId, u32), Checkpoint> = Table::new(TableTag::Checkpoint);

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
pub(crate) fn update(
    txn: &mut Txn<'_>,
    session: LeaseId,
    epoch: Epoch,
    channels: &[CheckpointUpdate],
) -> Result<DataReply, Rejection> {
    check_count("channels", channels.len(), CHANNELS_PER_REQUEST_MAX)?;
    for update in channels {
        check_length(
            "channels.message_id",
            update.message_id.len(),
            MESSAGE_ID_BYTES_MAX,
        )?;
    }
    let worker = reporting_worker(txn, session, epoch)?;
    let mut not_assigned = Vec::new();
    for (position, update) in (0..).zip(channels) {
        if !consumes_channel(txn, worker, update.collection, update.shard) {
            not_assigned.push(position);
            continue;
        }
        let channel = (update.collection, update.shard);
        let is_ahead = get(txn, channel).is_none_or(|known| update.timestamp > known.timestamp);
        if is_ahead {
            let checkpoint = Checkpoint {
                timestamp: update.timestamp,
                message_id: update.message_id.clone(),
                moved_at: txn.log_time,
            };
            CHECKPOINTS.put(txn, channel, &checkpoint);
        }
    }
    Ok(DataReply::CheckpointsUpdated { not_assigned })
}

/// The checkpoint of a channel. `None` means that it is read from the beginning.
pub(crate) fn get(rows: &impl Rows, channel: (CollectionId, u32)) -> Option<Checkpoint> {
    CHECKPOINTS.get(rows, channel)
}

pub(crate) fn remove(txn: &mut Txn<'_>, collection: CollectionId, shards: u32) {
    for shard in 0..shards {
        if CHECKPOINTS.has(txn, (collection, shard)) {
            CHECKPOINTS.delete(txn, (collection, shard));
        }
    }
}

/// The worker id of the reporting session, which must be live. `None` if it accepts no work.
pub(crate) fn reporting_worker(
    rows: &impl Rows,
    session: LeaseId,
    epoch: Epoch,
) -> Result<Option<WorkerId>, Rejection> {
    session::require_live(rows, session, epoch).map(|session| session.work_as)
}

/// While a channel is moving, its old worker still consumes it.
pub(crate) fn consumes_channel(
    rows: &impl Rows,
    worker: Option<WorkerId>,
    collection: CollectionId,
    shard: u32,
) -> bool {
    let work_state = work::work_state(rows, WorkItemId::DataChannel { collection, shard });
    worker.is_some() && work_state.is_some_and(|work_state| work_state.holder == worker)
}

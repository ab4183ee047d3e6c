//! Records the binlogs and segment states that data nodes report.
//!
//! Only the channel's assigned worker, under its live epoch, can report on the channel's segments. A report
//! is atomic and idempotent.

use quorate_types::Epoch;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::command::{DataReply, SaveBinlogPaths};
use super::segment::{self, SegmentState};
use super::{binlog, check_count, check_exists, drop, flush};
use crate::domain::follow::{self, SegmentEvent};
use crate::domain::session;
use crate::object_id::{CollectionId, LeaseId, WorkerId};
use crate::refusal::Refusal;
use crate::table::Rows;
use crate::txn::Txn;
use crate::work::{self, Work};

/// The worker id of the reporting session, which must be live.
pub(super) fn reporting_worker(
    rows: &impl Rows,
    session: LeaseId,
    epoch: Epoch,
) -> Result<Option<WorkerId>, Refusal> {
    session::require_live(rows, session, epoch).map(|session| session.work_as)
}

/// Whether a worker consumes a channel. While the channel is moving, its old holder still does.
pub(super) fn consumes(
    rows: &impl Rows,
    worker: Option<WorkerId>,
    collection: CollectionId,
    shard: u32,
) -> bool {
    let holding = work::holding(rows, Work::DataChannel { collection, shard });
    worker.is_some() && holding.is_some_and(|holding| holding.holder == worker)
}

pub(super) fn save(txn: &mut Txn<'_>, command: &SaveBinlogPaths) -> Result<DataReply, Refusal> {
    let &SaveBinlogPaths {
        session,
        epoch,
        collection,
        shard,
        ref segments,
    } = command;
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    for saved in segments {
        binlog::check("segments.binlogs", &saved.binlogs)?;
    }
    let worker = reporting_worker(txn, session, epoch)?;
    check_exists(txn, collection)?;
    if !consumes(txn, worker, collection, shard) {
        return Err(Refusal::ChannelNotHeld { collection, shard });
    }
    let mut gone = Vec::new();
    for saved in segments {
        let known = segment::get(txn, collection, saved.segment)
            .filter(|segment| segment.shard == shard && segment.state != SegmentState::Dropped);
        let Some(mut segment) = known else {
            gone.push(saved.segment);
            continue;
        };
        let before = segment.state;
        segment.save(saved, txn.log_time)?;
        segment::put(txn, &segment);
        let is_flushed = segment.state == SegmentState::Flushed && before != segment.state;
        if segment.state == SegmentState::Growing && segment.is_full() {
            flush::seal(txn, segment);
        } else if is_flushed && segment.rows == 0 {
            // An empty segment needs no loading or indexing.
            drop::drop_one(txn, &segment);
        } else if is_flushed {
            follow::dispatch(txn, SegmentEvent::Flushed(&segment));
        }
    }
    Ok(DataReply::Saved { gone })
}

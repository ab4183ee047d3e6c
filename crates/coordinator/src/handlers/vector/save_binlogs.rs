//! Records the binlogs and segment states that data nodes report.
//!
//! Only the channel's assigned worker, under its live epoch, can report on the channel's segments. A report
//! is atomic and idempotent.

use quorate_state::check_count;
use quorate_types::limits::SEGMENTS_PER_COMMAND_MAX;

use super::{drop_segments, segment_event};
use crate::rejection::CoordinatorRejection as Rejection;
use crate::segment_state::SegmentState;
use crate::txn::Txn;
use crate::vector::catalog::collection::check_exists;
use crate::vector::data::checkpoint::{consumes_channel, reporting_worker};
use crate::vector::data::command::{DataReply, SaveBinlogPaths};
use crate::vector::data::event::SegmentEvent;
use crate::vector::data::{self, binlog, flush, segment};

pub(crate) fn save(txn: &mut Txn<'_>, command: &SaveBinlogPaths) -> Result<DataReply, Rejection> {
    let &SaveBinlogPaths {
        session,
        epoch,
        collection,
        shard,
        ref segments,
    } = command;
    check_count("segments", segments.len(), SEGMENTS_PER_COMMAND_MAX)?;
    for report in segments {
        binlog::check("segments.binlogs", &report.binlogs)?;
    }
    let worker = reporting_worker(txn, session, epoch)?;
    check_exists(txn, collection)?;
    if !consumes_channel(txn, worker, collection, shard) {
        return Err(Rejection::ChannelNotAssigned { collection, shard });
    }
    let mut missing = Vec::new();
    for report in segments {
        let known = segment::get(txn, collection, report.segment)
            .filter(|segment| segment.shard == shard && segment.state != SegmentState::Dropped);
        let Some(mut segment) = known else {
            missing.push(report.segment);
            continue;
        };
        let before = segment.state;
        segment.apply_report(report, txn.log_time)?;
        data::segment_tables::put(txn, &segment);
        let became_flushed = segment.state == SegmentState::Flushed && before != segment.state;
        if segment.state == SegmentState::Growing && segment.is_full() {
            flush::seal(txn, segment);
        } else if became_flushed && segment.rows == 0 {
            // An empty segment needs no loading or indexing.
            drop_segments::drop_segment(txn, &segment);
        } else if became_flushed {
            segment_event::publish(txn, SegmentEvent::Flushed(&segment));
        }
    }
    Ok(DataReply::Saved { missing })
}

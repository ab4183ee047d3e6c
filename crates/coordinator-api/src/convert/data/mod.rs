//! Converts segments and channels to and from messages.

mod read;
mod write;

use quorate_api::v1;
use quorate_replica::machine::{
    Binlog, BinlogFile, BinlogKind, Channel, ChannelState, Checkpoint, Segment, SegmentId, SegmentState,
};

use super::{Malformed, count};

fn state_to_proto(state: SegmentState) -> v1::SegmentState {
    match state {
        SegmentState::Growing => v1::SegmentState::Growing,
        SegmentState::Sealed => v1::SegmentState::Sealed,
        SegmentState::Flushing => v1::SegmentState::Flushing,
        SegmentState::Flushed => v1::SegmentState::Flushed,
        SegmentState::Dropped => v1::SegmentState::Dropped,
    }
}

/// Parses a segment state. Returns `None` if it is unspecified.
fn state(field: &str, number: i32) -> Result<Option<SegmentState>, Malformed> {
    let known = v1::SegmentState::try_from(number).map_err(|_| Malformed::unknown(field, number))?;
    let mut all = SegmentState::ALL.iter().copied();
    Ok(all.find(|state| state_to_proto(*state) == known))
}

fn kind_to_proto(kind: BinlogKind) -> v1::BinlogKind {
    match kind {
        BinlogKind::Insert => v1::BinlogKind::Insert,
        BinlogKind::Delete => v1::BinlogKind::Delete,
        BinlogKind::Statistics => v1::BinlogKind::Statistics,
    }
}

fn channel_state(state: ChannelState) -> v1::ChannelState {
    match state {
        ChannelState::ToWatch => v1::ChannelState::ToWatch,
        ChannelState::Watched => v1::ChannelState::Watched,
        ChannelState::ToRelease => v1::ChannelState::ToRelease,
    }
}

/// The path of a binlog file, relative to the cluster's root in object storage. It follows Milvus's layout,
/// so that Milvus's files are found. `ids` are those of the collection, partition and segment.
fn path(ids: [u64; 3], log: &Binlog, file: BinlogFile) -> String {
    let kind = match log.kind {
        BinlogKind::Insert => "insert_log",
        BinlogKind::Delete => "delta_log",
        BinlogKind::Statistics => "stats_log",
    };
    let [collection, partition, segment] = ids;
    let folder = format!("{kind}/{collection}/{partition}/{segment}");
    match (log.kind, file.field) {
        // A delete applies to whole rows, so its path has no field id.
        (BinlogKind::Delete, 0) => format!("{folder}/{}", log.id),
        (_, field) => format!("{folder}/{field}/{}", log.id),
    }
}

fn binlog_to_proto(ids: [u64; 3], log: &Binlog) -> v1::Binlog {
    let file = |file: &BinlogFile| v1::BinlogFile {
        field_id: file.field,
        bytes: file.bytes,
        path: path(ids, log, *file),
    };
    v1::Binlog {
        id: log.id,
        kind: kind_to_proto(log.kind).into(),
        rows: log.rows,
        files: log.files.iter().map(file).collect(),
    }
}

/// Converts binlogs. The state machine validates their number and contents.
fn binlogs(logs: Vec<v1::Binlog>) -> Result<Vec<Binlog>, Malformed> {
    let binlog = |(index, log): (usize, v1::Binlog)| {
        let known = v1::BinlogKind::try_from(log.kind).ok();
        let mut all = BinlogKind::ALL.iter().copied();
        let kind = all
            .find(|kind| Some(kind_to_proto(*kind)) == known)
            .ok_or_else(|| Malformed::unknown(format!("binlogs[{index}].kind"), log.kind))?;
        let file = |file: v1::BinlogFile| BinlogFile {
            field: file.field_id,
            bytes: file.bytes,
        };
        Ok(Binlog {
            id: log.id,
            kind,
            rows: log.rows,
            files: log.files.into_iter().map(file).collect(),
        })
    };
    logs.into_iter().enumerate().map(binlog).collect()
}

fn segment_ids(field: &str, ids: Vec<u64>) -> Result<Vec<SegmentId>, Malformed> {
    count(field, ids.len(), quorate_types::limits::SEGMENTS_PER_COMMAND_MAX)?;
    Ok(ids.into_iter().map(SegmentId).collect())
}

/// Converts a segment, including its binlogs.
fn segment(segment: Segment) -> v1::Segment {
    let deleted_rows = segment.deleted_rows();
    let ids = [segment.collection.0, segment.partition.0, segment.id.0];
    v1::Segment {
        id: segment.id.0,
        collection_id: segment.collection.0,
        partition_id: segment.partition.0,
        shard: segment.shard,
        state: state_to_proto(segment.state).into(),
        rows: segment.rows,
        bytes: segment.bytes,
        deleted_rows,
        version: segment.version,
        created_at_ms: segment.created_at.0,
        since_ms: segment.since.0,
        rows_max: segment.rows_max,
        rows_assigned: segment.rows_assigned,
        assigned_until_ms: segment.assigned_until.0,
        checkpoint: segment.checkpoint,
        compacted_from: segment.compacted_from.iter().map(|id| id.0).collect(),
        binlogs: segment
            .binlogs
            .iter()
            .map(|log| binlog_to_proto(ids, log))
            .collect(),
    }
}

pub(super) fn checkpoint(checkpoint: Checkpoint) -> v1::Checkpoint {
    v1::Checkpoint {
        timestamp: checkpoint.timestamp,
        message_id: checkpoint.message_id.to_vec(),
        moved_at_ms: checkpoint.moved_at.0,
    }
}

fn channel(channel: Channel) -> v1::Channel {
    let worker = channel.worker;
    v1::Channel {
        collection_id: channel.collection.0,
        shard: channel.shard,
        name: channel.name,
        state: channel_state(channel.state).into(),
        worker_id: worker.as_ref().map_or(0, |worker| worker.id.0),
        worker_name: worker
            .as_ref()
            .map_or_else(String::new, |worker| worker.name.clone()),
        worker_address: worker.map_or_else(String::new, |worker| worker.address),
        checkpoint: channel.checkpoint.map(checkpoint),
    }
}

#[cfg(test)]
mod tests;

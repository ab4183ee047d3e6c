//! Converts segments and channels to protobuf messages.

use quorate_api::v1;
use quorate_coordinator::{
    AssignedRows, Binlog, BinlogFile, BinlogKind, Channel, ChannelState, Checkpoint, Segment, SegmentState,
};

use crate::convert::Malformed;
use crate::convert::proto::{IntoProto, proto_enums, proto_messages};

proto_enums! {
    SegmentState <=> v1::SegmentState { Growing, Sealed, Flushing, Flushed, Dropped }
    BinlogKind <=> v1::BinlogKind { Insert, Delete, Statistics }
    ChannelState <=> v1::ChannelState { ToWatch, Watched, ToRelease }
}

proto_messages! {
    self; // Names the converted value. Fields before a `;` are copied under the same name.

    Segment => v1::Segment {
        id, shard, state, rows, bytes, version, rows_max, rows_assigned, checkpoint, compacted_from;
        collection_id: self.collection,
        partition_id: self.partition,
        deleted_rows: self.deleted_rows(),
        created_at_ms: self.created_at,
        since_ms: self.since,
        assigned_until_ms: self.assigned_until,
        binlogs: binlogs(&self),
    }
    Segment => v1::SegmentDetails { shard, rows, bytes; partition_id: self.partition }
    AssignedRows => v1::AssignedRows { rows; wanted: self.request_index, segment_id: self.segment }
    Checkpoint => v1::Checkpoint {
        timestamp;
        message_id: self.message_id.to_vec(), moved_at_ms: self.moved_at,
    }
    Channel => v1::Channel {
        shard, name, state, checkpoint;
        collection_id: self.collection,
        worker_id: self.worker.as_ref().map_or(0, |worker| worker.id.0),
        worker_name: self.worker.as_ref().map_or_else(String::new, |worker| worker.name.clone()),
        worker_address: self.worker.map_or_else(String::new, |worker| worker.address),
    }
}

fn binlogs(segment: &Segment) -> Vec<v1::Binlog> {
    let ids = [segment.collection.0, segment.partition.0, segment.id.0];
    let binlog = |log: &Binlog| {
        let file = |file: &BinlogFile| v1::BinlogFile {
            field_id: file.field,
            bytes: file.bytes,
            path: path(ids, log, *file),
        };
        v1::Binlog {
            id: log.id,
            kind: log.kind.into_proto(),
            rows: log.rows,
            files: log.files.iter().map(file).collect(),
        }
    };
    segment.binlogs.iter().map(binlog).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binlog_paths_follow_the_milvus_layout() {
        let cases = [
            (BinlogKind::Insert, 100, "insert_log/2/3/12/100/50"),
            // Field 0 is the row id column.
            (BinlogKind::Insert, 0, "insert_log/2/3/12/0/50"),
            (BinlogKind::Statistics, 100, "stats_log/2/3/12/100/50"),
            (BinlogKind::Delete, 0, "delta_log/2/3/12/50"),
        ];
        for (kind, field, want) in cases {
            let file = BinlogFile { field, bytes: 8 };
            let log = Binlog {
                id: 50,
                kind,
                rows: 1,
                files: vec![file],
            };
            assert_eq!(path([2, 3, 12], &log, file), want, "{kind:?}");
        }
    }
}

//! Helpers for tests that act as a data node or query node: its session and its flush reports.

use std::time::Duration;

use quorate_client::{Client, Session, v1};

pub(crate) async fn open_session(client: &Client, kind: v1::WorkerKind, name: &str) -> Session {
    let worker = v1::Worker {
        kind: kind.into(),
        name: name.to_owned(),
        address: "127.0.0.1:1".to_owned(),
        ..Default::default()
    };
    let session = client.session(worker, Duration::from_secs(60));
    session.open().await.unwrap()
}

/// A data node's report that it has flushed ten rows of a segment in shard 0.
pub(crate) fn flush_report(
    session: &Session,
    collection_id: u64,
    segment_id: u64,
) -> v1::SaveBinlogPathsRequest {
    let binlog = v1::Binlog {
        id: 1 << 40,
        kind: v1::BinlogKind::Insert.into(),
        rows: 10,
        files: vec![v1::BinlogFile {
            field_id: 100,
            bytes: 80,
            ..Default::default()
        }],
    };
    let mut segment = v1::SavedSegment {
        segment_id,
        checkpoint: 7,
        binlogs: vec![binlog],
        ..Default::default()
    };
    segment.set_state(v1::SegmentState::Flushed);
    v1::SaveBinlogPathsRequest {
        request: None,
        session_id: session.id(),
        epoch: session.epoch().0,
        collection_id,
        shard: 0,
        segments: vec![segment],
    }
}

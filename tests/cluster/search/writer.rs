//! The search test's writer, which inserts rows, flushes them and compacts segments.

use std::sync::Arc;
use std::time::Instant;

use futures_util::TryStreamExt;
use quorate_client::{Client, Worker, v1};
use tokio::time::sleep;

use super::nodes::QueryNodes;
use super::{COLLECTION, POLL_INTERVAL, REPLICAS, SHARDS};
use crate::support::{LONG_TIMEOUT, create_collection};

const ROWS_PER_INSERT: u64 = 1_000;

pub(super) struct Writer {
    client: Client,
    nodes: Arc<QueryNodes>,
    collection: u64,
    partition: u64,
}

impl Writer {
    pub(super) async fn new(client: &Client, nodes: &Arc<QueryNodes>) -> Self {
        let (collection, partition) = create_collection(client, COLLECTION, SHARDS).await;
        Self {
            client: client.clone(),
            nodes: Arc::clone(nodes),
            collection,
            partition,
        }
    }

    /// Inserts rows into every shard. They are in the channel long before a data node reports their binlogs.
    pub(super) async fn insert(&self) {
        let wanted = (0..SHARDS).map(|shard| v1::WantedRows {
            collection_id: self.collection,
            partition_id: self.partition,
            shard,
            rows: ROWS_PER_INSERT,
        });
        let wanted = wanted.collect();
        let request = v1::AssignSegmentRequest {
            wanted,
            ..Default::default()
        };
        let assigned = self.client.data().assign_segment(request).await.unwrap().assigned;
        let mut states = self.nodes.states();
        for assigned in assigned {
            // `assigned.wanted` is an index into the request's list, which has one item per shard.
            let channel = states.channels.entry(assigned.wanted).or_default();
            *channel.entry(assigned.segment_id).or_default() += assigned.rows;
        }
    }

    pub(super) async fn flush(&self) {
        let request = v1::FlushRequest {
            collection_id: self.collection,
            ..Default::default()
        };
        self.client.data().flush(request).await.unwrap();
    }

    pub(super) async fn segments(&self, shard: u32, state: v1::SegmentState) -> Vec<v1::Segment> {
        let request = v1::ListSegmentsRequest {
            collection_id: self.collection,
            states: vec![state.into()],
            shard: Some(shard),
            ..Default::default()
        };
        let segments = self.client.data().list_segments_all(request);
        segments.try_collect().await.unwrap()
    }

    /// Waits until each shard has exactly `segments` flushed segments.
    pub(super) async fn wait_until_flushed(&self, segments: usize) {
        let begun = Instant::now();
        for shard in 0..SHARDS {
            while self.segments(shard, v1::SegmentState::Flushed).await.len() != segments {
                assert!(begun.elapsed() < LONG_TIMEOUT, "the flush timed out");
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub(super) async fn compact(&self) {
        for shard in 0..SHARDS {
            let inputs = self.segments(shard, v1::SegmentState::Flushed).await;
            let id = self.client.ids().allocate(2).await.unwrap();
            let binlog = v1::Binlog {
                id: id.start,
                kind: v1::BinlogKind::Insert.into(),
                rows: inputs.iter().map(|input| input.rows).sum(),
                files: Vec::new(),
            };
            let input = |input: &v1::Segment| v1::CompactionInput {
                segment_id: input.id,
                version: input.version,
            };
            let request = v1::CompleteCompactionRequest {
                collection_id: self.collection,
                inputs: inputs.iter().map(input).collect(),
                outputs: vec![v1::CompactionOutput {
                    segment_id: id.start + 1,
                    binlogs: vec![binlog],
                }],
                ..Default::default()
            };
            self.client.data().complete_compaction(request).await.unwrap();
        }
    }

    pub(super) async fn drain(&self, name: &str, worker: Worker) {
        let left = worker.drain(LONG_TIMEOUT).await.unwrap();
        assert_eq!(left, 0, "{name} still has assignments after its drain");
    }

    pub(super) async fn load(&self) {
        let load = v1::LoadCollectionRequest {
            collection: COLLECTION.to_owned(),
            replicas: REPLICAS,
            ..Default::default()
        };
        self.client.query().load_collection(load).await.unwrap();
    }
}

//! Simulates inserts into the demo collections, so that there are segments to index and serve.
//!
//! Like a Milvus proxy, it reserves space for rows in segments; no actual rows exist. It flushes
//! periodically, and drops the oldest segments to keep their number bounded.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use quorate_client::{Client, Error, v1};
use quorate_host::entropy;
use tokio::time::{MissedTickBehavior, interval};

use super::catalog::{DATABASE, collections};
use crate::dev::event::{Event, Style};
use crate::dev::poll::{EventSender, emit};

const INTERVAL: Duration = Duration::from_millis(500);
const FLUSH_EVERY: usize = 10; // Batches between two flushes.
const ROWS_PER_BATCH: u64 = 20_000;
/// The most flushed segments per collection. Older ones are dropped.
const SEGMENTS_MAX: usize = 12;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct InsertTarget {
    id: u64,
    shards: u32,
    partitions: Vec<u64>,
}

/// Inserts rows until the event receiver is gone.
pub(in crate::dev) async fn run(client: Client, events: EventSender) {
    let client = client.with_deadline(REQUEST_TIMEOUT);
    let targets = match prepare(&client).await {
        Ok(targets) => targets,
        Err(error) => {
            let text = format!("cannot index and load the demo collections: {error}");
            // Ignore the result: sending the event fails only during shutdown.
            emit(&events, Event::Message(Style::Warn, text)).await;
            return;
        }
    };
    let text = "the demo collections are indexed and loaded; simulated inserts are running".to_owned();
    if !emit(&events, Event::Message(Style::Dim, text)).await {
        return;
    }
    let mut ticker = interval(INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for batch in 0.. {
        ticker.tick().await;
        let target = &targets[batch % targets.len()];
        let mut result = insert_batch(&client, target).await;
        if batch % FLUSH_EVERY == FLUSH_EVERY - 1 {
            result = result.and(flush_and_trim(&client, &targets[batch / FLUSH_EVERY % targets.len()]).await);
        }
        if let Err(error) = result
            && !emit(
                &events,
                Event::Message(Style::Warn, format!("a simulated insert failed: {error}")),
            )
            .await
        {
            return;
        }
    }
}

/// Indexes and loads the collections, and looks up their shards and partitions.
async fn prepare(client: &Client) -> Result<Vec<InsertTarget>, Error> {
    let mut targets = Vec::new();
    for name in collections() {
        let (database, collection) = (DATABASE.to_owned(), name.to_owned());
        let index = v1::CreateIndexRequest {
            database: database.clone(),
            collection: collection.clone(),
            field: "embedding".to_owned(),
            index_type: "HNSW".to_owned(),
            ..Default::default()
        };
        client.indexes().create_index(index).await?;
        let load = v1::LoadCollectionRequest {
            database: database.clone(),
            collection: collection.clone(),
            ..Default::default()
        };
        client.query().load_collection(load).await?;
        let describe = v1::DescribeCollectionRequest {
            database: database.clone(),
            name: collection.clone(),
            collection_id: 0,
        };
        let described = client.root().describe_collection(describe).await?;
        let described = described.collection.unwrap_or_default();
        let partitions = client.root().list_partitions_all(&database, &collection);
        let partitions = partitions.map_ok(|partition| partition.id);
        targets.push(InsertTarget {
            id: described.id,
            shards: u32::try_from(described.shards.len()).unwrap_or(1).max(1),
            // Use only the first two partitions, because the write workload creates and drops later ones.
            partitions: partitions.take(2).try_collect().await?,
        });
    }
    Ok(targets)
}

/// Reserves space for a batch of rows, which the shard's data node then writes.
async fn insert_batch(client: &Client, target: &InsertTarget) -> Result<(), Error> {
    let random = entropy::random_u64();
    let index = usize::try_from(random >> 32).unwrap_or_default() % target.partitions.len().max(1);
    let reservation = v1::WantedRows {
        collection_id: target.id,
        partition_id: target.partitions.get(index).copied().unwrap_or_default(),
        shard: (random as u32) % target.shards,
        rows: ROWS_PER_BATCH,
    };
    let request = v1::AssignSegmentRequest {
        request: None,
        wanted: vec![reservation],
    };
    client.data().assign_segment(request).await.map(drop)
}

/// Flushes the growing segments, and drops the oldest flushed ones.
async fn flush_and_trim(client: &Client, target: &InsertTarget) -> Result<(), Error> {
    let flush = v1::FlushRequest {
        collection_id: target.id,
        ..Default::default()
    };
    client.data().flush(flush).await?;
    let list = v1::ListSegmentsRequest {
        collection_id: target.id,
        states: vec![v1::SegmentState::Flushed.into()],
        ..Default::default()
    };
    let flushed: Vec<v1::Segment> = client.data().list_segments_all(list).try_collect().await?;
    let excess = flushed.len().saturating_sub(SEGMENTS_MAX);
    if excess == 0 {
        return Ok(());
    }
    let drop_old = v1::DropSegmentsRequest {
        collection_id: target.id,
        segment_ids: flushed.iter().take(excess).map(|segment| segment.id).collect(),
        request: None,
    };
    client.data().drop_segments(drop_old).await.map(drop)
}

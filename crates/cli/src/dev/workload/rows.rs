//! Rows for the demo collections, as proxies would bring them: room for them is asked for, and now and then what has come is
//! flushed, so that there are segments to be indexed and served.
//!
//! Promises: the number of segments stays bounded: the oldest make room for new ones. Left out on purpose: the rows.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use quorate_client::{Client, Error, v1};
use quorate_host::entropy;
use tokio::time::{MissedTickBehavior, interval};

use super::super::event::{Event, Tone};
use super::super::poll::{Events, tell};
use super::catalog::{DATABASE, collections};

/// Between two batches of rows.
const EVERY: Duration = Duration::from_millis(500);
/// After so many batches one collection is flushed.
const FLUSH_EVERY: usize = 10;
/// Rows of a batch.
const ROWS: u64 = 20_000;
/// Flushed segments of a collection; older ones are dropped.
const SEGMENTS_MAX: usize = 12;
/// A call is given up after this.
const PATIENCE: Duration = Duration::from_secs(30);

/// A collection to write to.
struct Sink {
    id: u64,
    shards: u32,
    partitions: Vec<u64>,
}

/// Brings rows until nobody listens.
pub(in super::super) async fn run(client: Client, events: Events) {
    let client = client.with_deadline(PATIENCE);
    let sinks = match prepare(&client).await {
        Ok(sinks) => sinks,
        Err(error) => {
            let text = format!("cannot index and load the demo collections: {error}");
            // Nobody listens when the end has begun.
            tell(&events, Event::Said(Tone::Warn, text)).await;
            return;
        }
    };
    let text = "the demo collections are indexed and loaded; simulated inserts are running".to_owned();
    if !tell(&events, Event::Said(Tone::Dim, text)).await {
        return;
    }
    let mut turns = interval(EVERY);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for turn in 0.. {
        turns.tick().await;
        let sink = &sinks[turn % sinks.len()];
        let mut brought = bring(&client, sink).await;
        if turn % FLUSH_EVERY == FLUSH_EVERY - 1 {
            brought = brought.and(turn_over(&client, &sinks[turn / FLUSH_EVERY % sinks.len()]).await);
        }
        if let Err(error) = brought
            && !tell(
                &events,
                Event::Said(Tone::Warn, format!("a simulated insert failed: {error}")),
            )
            .await
        {
            return;
        }
    }
}

/// Has the collections indexed and loaded, and finds out where rows may go.
async fn prepare(client: &Client) -> Result<Vec<Sink>, Error> {
    let mut sinks = Vec::new();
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
        sinks.push(Sink {
            id: described.id,
            shards: u32::try_from(described.shards.len()).unwrap_or(1).max(1),
            // Others come and go.
            partitions: partitions.take(2).try_collect().await?,
        });
    }
    Ok(sinks)
}

/// Asks for room for a batch of rows; the data node of the shard writes them.
async fn bring(client: &Client, sink: &Sink) -> Result<(), Error> {
    let random = entropy::random_u64();
    let place = usize::try_from(random >> 32).unwrap_or_default() % sink.partitions.len().max(1);
    let wanted = v1::WantedRows {
        collection_id: sink.id,
        partition_id: sink.partitions.get(place).copied().unwrap_or_default(),
        shard: (random as u32) % sink.shards,
        rows: ROWS,
    };
    let request = v1::AssignSegmentRequest {
        request: None,
        wanted: vec![wanted],
    };
    client.data().assign_segment(request).await.map(drop)
}

/// Has what is growing flushed, and drops the oldest of what was.
async fn turn_over(client: &Client, sink: &Sink) -> Result<(), Error> {
    let flush = v1::FlushRequest {
        collection_id: sink.id,
        ..Default::default()
    };
    client.data().flush(flush).await?;
    let list = v1::ListSegmentsRequest {
        collection_id: sink.id,
        states: vec![v1::SegmentState::Flushed.into()],
        ..Default::default()
    };
    let flushed: Vec<v1::Segment> = client.data().list_segments_all(list).try_collect().await?;
    let old = flushed.len().saturating_sub(SEGMENTS_MAX);
    if old == 0 {
        return Ok(());
    }
    let drop_old = v1::DropSegmentsRequest {
        collection_id: sink.id,
        segment_ids: flushed.iter().take(old).map(|segment| segment.id).collect(),
        request: None,
    };
    client.data().drop_segments(drop_old).await.map(drop)
}

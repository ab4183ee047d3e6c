//! Creates thousands of collections, each with flushed segments that are indexed and served.
//!
//! Everything uses the public API, as proxies, data nodes and operators would. Space for rows is reserved in
//! one segment per collection, and simulated data nodes write and flush it. A compaction then splits that
//! segment into many, so a million segments take minutes instead of hours. Finally each collection is indexed
//! and loaded, which the planner and the workers carry out.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Error, v1};
use quorate_types::limits::{INDEX_ROWS_MIN, ROW_ASSIGNMENTS_PER_REQUEST_MAX, ROWS_PER_ASSIGNMENT_MAX};
use tokio::time::{Instant, sleep};

use crate::error::BenchError;
use crate::progress::{Progress, ProgressMeter};
use crate::quorate::{create_database, small_collection};

const DATABASE: &str = "scale";
const INDEXED_FIELD: &str = "vector";
const IN_FLIGHT: usize = 64;
/// Rows per segment: the minimum for which an index is built.
const ROWS: u64 = INDEX_ROWS_MIN;
const FILE_BYTES: u64 = 500_000;
/// The ids of the two system fields and of a small collection's two fields.
const FIELDS: [u64; 4] = [0, 1, 100, 101];
const FLUSH_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A collection with a single segment that holds all its rows, to be split into `segments` segments.
#[derive(Debug, Clone)]
struct UnsplitCollection {
    name: String,
    collection: u64,
    segments: u64,
    segment: u64,
}

/// Creates `collections` collections, with `segments` segments spread evenly over them.
pub(super) async fn fill(
    client: &Client,
    collections: u64,
    segments: u64,
    progress: &Progress,
) -> Result<(), BenchError> {
    create_database(client, DATABASE).await?;
    let meter = ProgressMeter::new(progress, "creating collections", collections);
    let segment_count = |number: u64| segments * (number + 1) / collections - segments * number / collections;
    let created = run_concurrently(0..collections, &meter, |number| {
        create_unsplit(client, number, segment_count(number))
    });
    let unsplit = created.await.map_err(BenchError::call("create collections"))?;
    flush(client).await?;
    let meter = ProgressMeter::new(progress, "splitting segments", collections);
    let split = run_concurrently(unsplit.iter(), &meter, |item| split(client, item));
    split.await.map_err(BenchError::call("split segments"))?;
    let meter = ProgressMeter::new(progress, "indexing and loading collections", collections);
    let requested = run_concurrently(unsplit.iter(), &meter, |item| index_and_load(client, &item.name));
    requested
        .await
        .map(drop)
        .map_err(BenchError::call("load collections"))
}

/// Alters a property of the first collection. `iteration` makes each new value differ.
pub(super) async fn alter_property(client: &Client, iteration: u64) -> Result<(), BenchError> {
    let request = v1::AlterCollectionRequest {
        database: DATABASE.to_owned(),
        name: "c0".to_owned(),
        set: [("turn".to_owned(), iteration.to_string())].into(),
        ..Default::default()
    };
    let altered = client.root().alter_collection(request).await;
    altered.map(drop).map_err(BenchError::call("change a collection"))
}

async fn run_concurrently<T, R, F>(
    items: impl IntoIterator<Item = T>,
    meter: &ProgressMeter<'_>,
    call: impl Fn(T) -> F,
) -> Result<Vec<R>, Error>
where
    F: Future<Output = Result<R, Error>>,
{
    let calls = stream::iter(items).map(call).buffer_unordered(IN_FLIGHT);
    let mut done = 0;
    let counted = calls.inspect_ok(|_| {
        done += 1;
        meter.update(done);
    });
    counted.try_collect().await
}

/// Creates a collection, and reserves space for all its rows in one growing segment.
async fn create_unsplit(client: &Client, number: u64, segments: u64) -> Result<UnsplitCollection, Error> {
    let name = format!("c{number}");
    let request = small_collection(DATABASE, name.clone());
    let collection = client.root().create_collection(request).await?.collection_id;
    let partitions = client.root().list_partitions_all(DATABASE, &name);
    let partitions: Vec<v1::Partition> = partitions.try_collect().await?;
    let rows = segments * ROWS;
    let mut wanted = Vec::new();
    let mut left = rows;
    while left > 0 {
        let chunk = left.min(ROWS_PER_ASSIGNMENT_MAX);
        left -= chunk;
        wanted.push(v1::WantedRows {
            collection_id: collection,
            partition_id: partitions.first().map_or(0, |partition| partition.id),
            shard: 0,
            rows: chunk,
        });
    }
    debug_assert!(
        wanted.len() <= ROW_ASSIGNMENTS_PER_REQUEST_MAX,
        "the rows fit in one request"
    );
    let request = v1::AssignSegmentRequest {
        request: None,
        wanted,
    };
    let assigned = client.data().assign_segment(request).await?.assigned;
    Ok(UnsplitCollection {
        name,
        collection,
        segments,
        segment: assigned.first().map_or(0, |rows| rows.segment_id),
    })
}

async fn flush(client: &Client) -> Result<(), BenchError> {
    const ACTION: &str = "flush all collections";
    let flushing = client
        .data()
        .flush_all(v1::FlushAllRequest { request: None })
        .await;
    let until_segment_id = flushing.map_err(BenchError::call(ACTION))?.until_segment_id;
    let started = Instant::now();
    loop {
        let request = v1::GetFlushStateRequest {
            until_segment_id,
            ..Default::default()
        };
        let state = client.data().get_flush_state(request).await;
        if state.map_err(BenchError::call(ACTION))?.flushed {
            return Ok(());
        }
        if started.elapsed() > FLUSH_TIMEOUT {
            return Err(BenchError::not_ready(
                "the data nodes",
                FLUSH_TIMEOUT,
                "some segments are not flushed",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Replaces the collection's single segment with many segments, through a compaction.
async fn split(client: &Client, unsplit: &UnsplitCollection) -> Result<(), Error> {
    if unsplit.segments == 0 {
        return Ok(());
    }
    let request = v1::GetSegmentInfoRequest {
        collection_id: unsplit.collection,
        segment_ids: vec![unsplit.segment],
    };
    let segments = client.data().get_segment_info(request).await?.segments;
    let version = segments.first().map_or(0, |segment| segment.version);
    let ids = client.ids().allocate(unsplit.segments).await?;
    let request = v1::CompleteCompactionRequest {
        request: None,
        collection_id: unsplit.collection,
        inputs: vec![v1::CompactionInput {
            segment_id: unsplit.segment,
            version,
        }],
        outputs: ids.map(compaction_output).collect(),
    };
    client.data().complete_compaction(request).await.map(drop)
}

/// A segment produced by a compaction: one file per field, and statistics for the primary key.
fn compaction_output(id: u64) -> v1::CompactionOutput {
    let binlog = |id, kind: v1::BinlogKind, fields: &[u64]| v1::Binlog {
        id,
        kind: kind.into(),
        rows: ROWS,
        files: fields
            .iter()
            .map(|&field_id| v1::BinlogFile {
                field_id,
                bytes: FILE_BYTES,
                ..Default::default()
            })
            .collect(),
    };
    v1::CompactionOutput {
        segment_id: id,
        binlogs: vec![
            binlog(id, v1::BinlogKind::Insert, &FIELDS),
            binlog(id + 1, v1::BinlogKind::Statistics, &FIELDS[2..3]),
        ],
    }
}

async fn index_and_load(client: &Client, name: &str) -> Result<(), Error> {
    let (database, collection) = (DATABASE.to_owned(), name.to_owned());
    let index = v1::CreateIndexRequest {
        database: database.clone(),
        collection: collection.clone(),
        field: INDEXED_FIELD.to_owned(),
        index_type: "HNSW".to_owned(),
        ..Default::default()
    };
    client.indexes().create_index(index).await?;
    let load = v1::LoadCollectionRequest {
        database,
        collection,
        ..Default::default()
    };
    client.query().load_collection(load).await.map(drop)
}

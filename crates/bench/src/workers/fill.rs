//! Thousands of collections, each with flushed segments that are indexed and served.
//!
//! Promises: everything goes through the public API, as proxies, data nodes and operators would do it: rows are promised, written by the
//! simulated data nodes and flushed; one compaction puts many segments in the place of one, so that a million of them take minutes
//! and not hours. Then the index and the load are asked for, and the planner and the workers do the rest.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_client::{Client, Error, v1};
use quorate_types::limits::{ASSIGNMENTS_PER_REQUEST_MAX, INDEX_ROWS_MIN, ROWS_PER_ASSIGNMENT_MAX};
use tokio::time::{Instant, sleep};

use crate::error::BenchError;
use crate::progress::{Progress, Share};
use crate::quorate::{create_database, small_collection};

const DATABASE: &str = "scale";
/// The field that is indexed.
const FIELD: &str = "vector";
/// Calls under way at once.
const UNDER_WAY: usize = 64;
/// Rows of a segment: the fewest that are worth an index.
const ROWS: u64 = INDEX_ROWS_MIN;
/// Bytes of a file of a segment.
const FILE_BYTES: u64 = 500_000;
/// The fields of a small collection, and the system's own two.
const FIELDS: [u64; 4] = [0, 1, 100, 101];
/// Until all data nodes have written down what was promised.
const FLUSH_PATIENCE: Duration = Duration::from_secs(600);
/// Between two questions whether they have.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A collection with one flushed segment that has the rows of all that are to come.
#[derive(Debug, Clone)]
struct Seed {
    name: String,
    collection: u64,
    segments: u64,
    segment: u64,
}

/// Makes `collections` with `segments` in all, spread evenly.
pub(super) async fn fill(
    client: &Client,
    collections: u64,
    segments: u64,
    progress: &Progress,
) -> Result<(), BenchError> {
    create_database(client, DATABASE).await?;
    let share = Share::new(progress, "creating collections", collections);
    let of = |number: u64| segments * (number + 1) / collections - segments * number / collections;
    let sown = all(0..collections, &share, |number| sow(client, number, of(number)));
    let seeds = sown.await.map_err(BenchError::call("create collections"))?;
    flush(client).await?;
    let share = Share::new(progress, "splitting segments", collections);
    let split = all(seeds.iter(), &share, |seed| split(client, seed));
    split.await.map_err(BenchError::call("split segments"))?;
    let share = Share::new(progress, "indexing and loading collections", collections);
    let asked = all(seeds.iter(), &share, |seed| index_and_load(client, &seed.name));
    asked
        .await
        .map(drop)
        .map_err(BenchError::call("load collections"))
}

/// Changes one of the collections; `turn` makes each change another one.
pub(super) async fn change(client: &Client, turn: u64) -> Result<(), BenchError> {
    let request = v1::AlterCollectionRequest {
        database: DATABASE.to_owned(),
        name: "c0".to_owned(),
        set: [("turn".to_owned(), turn.to_string())].into(),
        ..Default::default()
    };
    let altered = client.root().alter_collection(request).await;
    altered.map(drop).map_err(BenchError::call("change a collection"))
}

/// Does something for each, some at once.
async fn all<T, R, F>(
    each: impl IntoIterator<Item = T>,
    share: &Share<'_>,
    act: impl Fn(T) -> F,
) -> Result<Vec<R>, Error>
where
    F: Future<Output = Result<R, Error>>,
{
    let acts = stream::iter(each).map(act).buffer_unordered(UNDER_WAY);
    let mut done = 0;
    let counted = acts.inspect_ok(|_| {
        done += 1;
        share.show(done);
    });
    counted.try_collect().await
}

/// Creates a collection and has room promised for its rows.
async fn sow(client: &Client, number: u64, segments: u64) -> Result<Seed, Error> {
    let name = format!("c{number}");
    let request = small_collection(DATABASE, name.clone());
    let collection = client.root().create_collection(request).await?.collection_id;
    let partitions = client.root().list_partitions_all(DATABASE, &name);
    let partitions: Vec<v1::Partition> = partitions.try_collect().await?;
    let rows = segments * ROWS;
    let mut wanted = Vec::new();
    let mut left = rows;
    while left > 0 {
        let some = left.min(ROWS_PER_ASSIGNMENT_MAX);
        left -= some;
        wanted.push(v1::WantedRows {
            collection_id: collection,
            partition_id: partitions.first().map_or(0, |partition| partition.id),
            shard: 0,
            rows: some,
        });
    }
    debug_assert!(
        wanted.len() <= ASSIGNMENTS_PER_REQUEST_MAX,
        "a segment has room for them"
    );
    let request = v1::AssignSegmentRequest {
        request: None,
        wanted,
    };
    let assigned = client.data().assign_segment(request).await?.assigned;
    Ok(Seed {
        name,
        collection,
        segments,
        segment: assigned.first().map_or(0, |rows| rows.segment_id),
    })
}

/// Has all that was promised written down.
async fn flush(client: &Client) -> Result<(), BenchError> {
    const WHAT: &str = "flush all collections";
    let flushing = client
        .data()
        .flush_all(v1::FlushAllRequest { request: None })
        .await;
    let until_segment_id = flushing.map_err(BenchError::call(WHAT))?.until_segment_id;
    let begun = Instant::now();
    loop {
        let question = v1::GetFlushStateRequest {
            until_segment_id,
            ..Default::default()
        };
        let state = client.data().get_flush_state(question).await;
        if state.map_err(BenchError::call(WHAT))?.flushed {
            return Ok(());
        }
        if begun.elapsed() > FLUSH_PATIENCE {
            return Err(BenchError::Unsettled {
                system: "the data nodes".to_owned(),
                after_s: FLUSH_PATIENCE.as_secs(),
                why: "some segments are not flushed".to_owned(),
            });
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Puts many segments in the place of the first one.
async fn split(client: &Client, seed: &Seed) -> Result<(), Error> {
    if seed.segments == 0 {
        return Ok(());
    }
    let question = v1::GetSegmentInfoRequest {
        collection_id: seed.collection,
        segment_ids: vec![seed.segment],
    };
    let segments = client.data().get_segment_info(question).await?.segments;
    let version = segments.first().map_or(0, |segment| segment.version);
    let ids = client.ids().allocate(seed.segments).await?;
    let request = v1::CompleteCompactionRequest {
        request: None,
        collection_id: seed.collection,
        inputs: vec![v1::CompactionInput {
            segment_id: seed.segment,
            version,
        }],
        outputs: ids.map(output).collect(),
    };
    client.data().complete_compaction(request).await.map(drop)
}

/// A segment as a compaction leaves it: a file for each field, and statistics of the key.
fn output(id: u64) -> v1::CompactionOutput {
    let log = |id, kind: v1::BinlogKind, fields: &[u64]| v1::Binlog {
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
            log(id, v1::BinlogKind::Insert, &FIELDS),
            log(id + 1, v1::BinlogKind::Statistics, &FIELDS[2..3]),
        ],
    }
}

async fn index_and_load(client: &Client, name: &str) -> Result<(), Error> {
    let (database, collection) = (DATABASE.to_owned(), name.to_owned());
    let index = v1::CreateIndexRequest {
        database: database.clone(),
        collection: collection.clone(),
        field: FIELD.to_owned(),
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

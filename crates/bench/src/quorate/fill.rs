//! Preloads the catalog before the first round, with many small objects or with large ones (ballast).
//!
//! All writes use the public API, so the replicas store these objects exactly as they would in production.
//! Nothing is deleted afterwards, because the data directory is only used for this run.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_client::{Client, v1};
use quorate_types::limits::{PROPERTIES_MAX, PROPERTY_VALUE_BYTES_MAX};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::catalog::{create_database, small_collection};
use super::cluster::QuorateCluster;
use crate::error::BenchError;
use crate::progress::{Progress, ProgressMeter};

const OBJECTS_DATABASE: &str = "objects";
const BALLAST_DATABASE: &str = "ballast";
/// The number of concurrent small writes: half of what one write stream allows.
const SMALL_IN_FLIGHT: usize = 512;
/// The number of concurrent large writes, which stay far below a replica's limit on bytes in flight.
const LARGE_IN_FLIGHT: usize = 16;
/// The size of each property value in the ballast, which is the largest allowed.
const VALUE_BYTES: u64 = PROPERTY_VALUE_BYTES_MAX as u64;

/// Creates `objects` objects: half of them collections, the other half their default partitions.
pub(crate) async fn create_objects(
    cluster: &QuorateCluster,
    objects: u64,
    progress: &Progress,
) -> Result<(), BenchError> {
    let collections = objects.div_ceil(2);
    let make_request = |number: u64| small_collection(OBJECTS_DATABASE, format!("c{number}"));
    let meter = ProgressMeter::new(progress, "preloading objects", objects);
    fill(
        cluster.control_client(),
        OBJECTS_DATABASE,
        collections,
        SMALL_IN_FLIGHT,
        make_request,
        |done| meter.update(2 * done),
    )
    .await
}

/// Creates collections with `megabytes` of properties.
pub(crate) async fn create_ballast(
    cluster: &QuorateCluster,
    megabytes: u64,
    progress: &Progress,
) -> Result<(), BenchError> {
    let collections = ballast_collections(megabytes);
    let meter = ProgressMeter::new(progress, "loading ballast, MB", megabytes);
    let report_progress = |done: u64| meter.update(megabytes * done / collections);
    fill(
        cluster.control_client(),
        BALLAST_DATABASE,
        collections,
        LARGE_IN_FLIGHT,
        large_collection,
        report_progress,
    )
    .await
}

/// The number of properties in a ballast collection. It cycles from 1 to the limit, so that the memory used
/// per gigabyte does not depend on one allocation size.
fn property_count(number: u64) -> u64 {
    1 + number % PROPERTIES_MAX as u64
}

/// The number of ballast collections whose property values add up to `megabytes`.
fn ballast_collections(megabytes: u64) -> u64 {
    let (mut bytes, mut collections) = (0, 0);
    while bytes < megabytes << 20 {
        bytes += property_count(collections) * VALUE_BYTES;
        collections += 1;
    }
    collections
}

/// A ballast collection. All values differ, so that they cannot be shared or deduplicated.
fn large_collection(number: u64) -> v1::CreateCollectionRequest {
    let value = |property: u64| {
        let mut value = format!("{number:016x}{property:04x}");
        value.extend((value.len()..PROPERTY_VALUE_BYTES_MAX).map(|_| '.'));
        value
    };
    let properties: BTreeMap<String, String> = (0..property_count(number))
        .map(|property| (format!("ballast.{property}"), value(property)))
        .collect();
    v1::CreateCollectionRequest {
        properties,
        ..small_collection(BALLAST_DATABASE, format!("c{number}"))
    }
}

/// Creates a database and `count` collections in it through one write stream, `in_flight` at a time.
async fn fill(
    client: &Client,
    database: &str,
    count: u64,
    in_flight: usize,
    make_request: impl Fn(u64) -> v1::CreateCollectionRequest,
    mut on_progress: impl FnMut(u64),
) -> Result<(), BenchError> {
    const ACTION: &str = "fill the catalog";
    create_database(client, database).await?;
    let (writes, permits) = (client.writes(), Arc::new(Semaphore::new(in_flight)));
    let mut responses: JoinSet<Result<(), quorate_client::Error>> = JoinSet::new();
    let mut done = 0;
    for number in 0..count {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let permit = permit
            .map_err(|_| BenchError::Internal("the semaphore that limits writes was closed".to_owned()))?;
        let response = writes
            .send(make_request(number))
            .await
            .map_err(BenchError::call(ACTION))?;
        responses.spawn(async move {
            let result = response.await.map(drop);
            drop(permit);
            result
        });
        while let Some(result) = responses.try_join_next() {
            result?.map_err(BenchError::call(ACTION))?;
            done += 1;
            on_progress(done);
        }
    }
    while let Some(result) = responses.join_next().await {
        result?.map_err(BenchError::call(ACTION))?;
        done += 1;
        on_progress(done);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;
    use quorate_types::limits::COMMAND_BYTES_MAX;

    use super::*;

    #[test]
    fn ballast_has_the_requested_size_and_distinct_values() {
        for (megabytes, collections) in [(0, 0), (1, 23), (1_024, 8_075)] {
            assert_eq!(ballast_collections(megabytes), collections);
        }
        let mut values: BTreeSet<String> = BTreeSet::new();
        for number in [0, 1, 63, 64] {
            let request = large_collection(number);
            let bytes = property_count(number) * VALUE_BYTES;
            assert!(request.encoded_len() as u64 >= bytes && request.encoded_len() < COMMAND_BYTES_MAX);
            values.extend(request.properties.into_values());
        }
        assert_eq!(values.len(), 1 + 2 + PROPERTIES_MAX + 1);
    }
}

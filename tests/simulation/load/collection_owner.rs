//! A simulated client that inserts into one collection, flushes, compacts, indexes and loads it, and creates
//! and drops other collections. Long after the faults, the collection must be flushed, indexed and loaded,
//! with every row counted once. The `Oracle` collects the simulation's trace and invariant violations.

use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_client::{Client, Error, v1};
use quorate_host::entropy;
use quorate_testkit::invariant::rows::ReportedRows;
use tokio::time::sleep;

use super::channel::binlog;
use super::{CALL_TIMEOUT, ClientContext, catalog, error_line, now, random_ms};
use crate::oracle::Oracle;
use crate::phases;

const COLLECTION: &str = "rows";
const SHARDS: u32 = 2;
const PARTITIONS_MAX: usize = 3;
/// How long the owner keeps making changes after the faults have ended.
const CHANGES_AFTER_FAULTS: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Fewer binlog reports from data nodes than this mean that the run tested too little.
const REPORTS_MIN: usize = 10;

struct Owner {
    client: Client,
    oracle: Oracle,
    collection: u64,
    partitions: Vec<u64>,
    temp_collection: Option<String>,
    serial: u64,
}

pub(super) async fn run(context: &ClientContext) -> Result<(), Error> {
    let mut owner = Owner {
        client: context.client(CALL_TIMEOUT)?,
        oracle: context.oracle.clone(),
        collection: 0,
        partitions: Vec::new(),
        temp_collection: None,
        serial: 0,
    };
    while let Err(error) = owner.set_up().await {
        owner.trace(&format!("setup failed: {}", error_line(&error)));
        sleep(POLL_INTERVAL).await;
    }
    while now() < phases::faults_end() + CHANGES_AFTER_FAULTS {
        let (what, outcome) = owner.random_change().await;
        let outcome = outcome.map_or_else(
            |error| format!(" failed: {}", error_line(&error)),
            |()| String::new(),
        );
        owner.trace(&format!("{what}{outcome}"));
        sleep(random_ms(20, 120)).await;
    }
    let mut unfinished = "no replica responds".to_owned();
    while now() < phases::load_end() {
        match owner.find_unfinished_work().await {
            Ok(None) => {
                owner.trace("the collection is flushed, indexed and loaded");
                owner.client.close().await;
                return Ok(());
            }
            Ok(Some(what)) => unfinished = what,
            Err(error) => unfinished = error_line(&error),
        }
        sleep(POLL_INTERVAL).await;
    }
    owner.oracle.violation(format!(
        "long after the faults the collection is not ready: {unfinished}"
    ));
    owner.client.close().await;
    Ok(())
}

impl Owner {
    fn trace(&self, what: &str) {
        self.oracle.trace(now(), &format!("owner: {what}"));
    }

    async fn set_up(&mut self) -> Result<(), Error> {
        if self.collection == 0 {
            let request = v1::CreateCollectionRequest {
                shards: SHARDS,
                ..catalog::create_request(COLLECTION.to_owned())
            };
            self.collection = self.client.root().create_collection(request).await?.collection_id;
        }
        let partitions = self.client.root().list_partitions_all("", COLLECTION);
        let partitions: Vec<v1::Partition> = partitions.try_collect().await?;
        self.partitions = partitions.iter().map(|partition| partition.id).collect();
        self.load(1).await?;
        let request = v1::CreateIndexRequest {
            collection: COLLECTION.to_owned(),
            field: "vector".to_owned(),
            index_type: "AUTOINDEX".to_owned(),
            ..Default::default()
        };
        self.client.indexes().create_index(request).await?;
        Ok(())
    }

    async fn random_change(&mut self) -> (&'static str, Result<(), Error>) {
        match entropy::random_u64() % 100 {
            0..=59 => ("allocates rows", self.allocate_rows().await),
            60..=69 => ("flushes", self.flush().await),
            70..=81 => ("compacts", self.compact().await),
            82..=87 => {
                let replicas = 1 + u32::from(entropy::random_u64().is_multiple_of(2));
                ("loads", self.load(replicas).await)
            }
            88..=91 => ("creates a partition", self.create_partition().await),
            _ => ("toggles the temporary collection", self.toggle_temporary().await),
        }
    }

    async fn allocate_rows(&self) -> Result<(), Error> {
        let draw = entropy::random_u64();
        let index = usize::try_from(draw % self.partitions.len() as u64).unwrap_or(0);
        let wanted = v1::WantedRows {
            collection_id: self.collection,
            partition_id: self.partitions[index],
            shard: u32::from(draw % 7 < 3),
            rows: 100 + draw % 2_000,
        };
        let request = v1::AssignSegmentRequest {
            request: None,
            wanted: vec![wanted],
        };
        self.client.data().assign_segment(request).await.map(drop)
    }

    async fn flush(&self) -> Result<(), Error> {
        let request = v1::FlushRequest {
            collection_id: self.collection,
            ..Default::default()
        };
        self.client.data().flush(request).await.map(drop)
    }

    async fn load(&self, replicas: u32) -> Result<(), Error> {
        let request = v1::LoadCollectionRequest {
            collection: COLLECTION.to_owned(),
            replicas,
            ..Default::default()
        };
        self.client.query().load_collection(request).await.map(drop)
    }

    async fn create_partition(&mut self) -> Result<(), Error> {
        if self.partitions.len() >= PARTITIONS_MAX {
            return Ok(());
        }
        self.serial += 1;
        let request = v1::CreatePartitionRequest {
            collection: COLLECTION.to_owned(),
            name: format!("p{}", self.serial),
            ..Default::default()
        };
        let created = self.client.root().create_partition(request).await?;
        self.partitions.push(created.partition_id);
        Ok(())
    }

    /// Creates and loads the temporary collection, or releases and drops it if it exists.
    async fn toggle_temporary(&mut self) -> Result<(), Error> {
        if let Some(name) = self.temp_collection.take() {
            let release = v1::ReleaseCollectionRequest {
                collection: name.clone(),
                ..Default::default()
            };
            self.client.query().release_collection(release).await?;
            let request = v1::DropCollectionRequest {
                name,
                ..Default::default()
            };
            return self.client.root().drop_collection(request).await.map(drop);
        }
        self.serial += 1;
        let name = format!("passing{}", self.serial);
        let request = catalog::create_request(name.clone());
        self.client.root().create_collection(request).await?;
        let load = v1::LoadCollectionRequest {
            collection: name.clone(),
            ..Default::default()
        };
        self.temp_collection = Some(name);
        self.client.query().load_collection(load).await.map(drop)
    }

    async fn compact(&self) -> Result<(), Error> {
        let flushed = self.segments(&[v1::SegmentState::Flushed]).await?;
        let Some(first) = flushed.first() else {
            return Ok(());
        };
        let is_same_shard = |segment: &&v1::Segment| {
            (segment.partition_id, segment.shard) == (first.partition_id, first.shard)
        };
        let inputs: Vec<&v1::Segment> = flushed.iter().filter(is_same_shard).take(2).collect();
        let new = self.client.ids().allocate(2).await?;
        let (segment, binlog_id) = (new.start, new.start + 1);
        let logs = || inputs.iter().flat_map(|input| &input.binlogs);
        let rows = logs().map(|log| log.rows).sum();
        let merged = logs().map(|log| log.id).collect();
        self.with_tracker(|tracker| tracker.merged(binlog_id, merged));
        let input = |input: &&v1::Segment| v1::CompactionInput {
            segment_id: input.id,
            version: input.version,
        };
        let request = v1::CompleteCompactionRequest {
            request: None,
            collection_id: self.collection,
            inputs: inputs.iter().map(input).collect(),
            outputs: vec![v1::CompactionOutput {
                segment_id: segment,
                binlogs: vec![binlog(binlog_id, rows)],
            }],
        };
        self.client.data().complete_compaction(request).await.map(drop)
    }

    /// The segments in these states, with their binlogs.
    async fn segments(&self, states: &[v1::SegmentState]) -> Result<Vec<v1::Segment>, Error> {
        let request = v1::ListSegmentsRequest {
            collection_id: self.collection,
            states: states.iter().map(|state| i32::from(*state)).collect(),
            ..Default::default()
        };
        let listed = self.client.data().list_segments_all(request);
        let listed: Vec<v1::Segment> = listed.try_collect().await?;
        let ids: Vec<u64> = listed.iter().map(|segment| segment.id).collect();
        let mut segments = Vec::new();
        for segment_ids in ids.chunks(256) {
            let request = v1::GetSegmentInfoRequest {
                collection_id: self.collection,
                segment_ids: segment_ids.to_vec(),
            };
            segments.extend(self.client.data().get_segment_info(request).await?.segments);
        }
        Ok(segments)
    }

    fn with_tracker<T>(&self, access: impl FnOnce(&mut ReportedRows) -> T) -> T {
        self.oracle
            .invariants(|checks| access(checks.rows.entry(self.collection).or_default()))
    }

    /// Describes what is still unfinished. If everything is finished, checks the rows and returns `None`.
    async fn find_unfinished_work(&self) -> Result<Option<String>, Error> {
        use v1::SegmentState::{Flushed, Flushing, Growing, Sealed};
        self.flush().await?;
        let unflushed = self.segments(&[Growing, Sealed, Flushing]).await?;
        if !unflushed.is_empty() {
            return Ok(Some(format!("{} segments are not flushed", unflushed.len())));
        }
        let request = v1::GetLoadStateRequest {
            collection: COLLECTION.to_owned(),
            ..Default::default()
        };
        let load = self.client.query().get_load_state(request).await?;
        let load = load.progress.unwrap_or_default();
        if load.state() != v1::LoadState::Loaded {
            return Ok(Some(format!("the collection is not loaded: {load:?}")));
        }
        let request = v1::GetIndexStatisticsRequest {
            collection: COLLECTION.to_owned(),
            ..Default::default()
        };
        let statistics = self.client.indexes().get_index_statistics(request).await?;
        let unbuilt = statistics
            .indexes
            .iter()
            .find(|index| index.state() != v1::IndexState::Finished);
        if let Some(unbuilt) = unbuilt {
            return Ok(Some(format!("the collection is not indexed: {unbuilt:?}")));
        }
        self.check_rows(&self.segments(&[Flushed]).await?).await?;
        Ok(None)
    }

    async fn check_rows(&self, segments: &[v1::Segment]) -> Result<(), Error> {
        let logs = segments.iter().flat_map(|segment| &segment.binlogs);
        let listed: Vec<(u64, u64)> = logs.map(|log| (log.id, log.rows)).collect();
        let rows: u64 = listed.iter().map(|(_, rows)| rows).sum();
        let request = v1::GetCollectionStatisticsRequest {
            collection_id: self.collection,
            ..Default::default()
        };
        let counted = self.client.data().get_collection_statistics(request).await?.rows;
        let (reports, mut violations) =
            self.with_tracker(|tracker| (tracker.count(), tracker.check(&listed)));
        if counted != rows {
            violations.push(format!(
                "the collection counts {counted} rows; its segments have {rows}"
            ));
        }
        if reports < REPORTS_MIN {
            violations.push(format!(
                "only {reports} row reports were accepted: the run tested too little"
            ));
        }
        self.trace(&format!(
            "{rows} rows of {reports} reports in {} segments",
            segments.len()
        ));
        self.oracle.violations(violations);
        Ok(())
    }
}

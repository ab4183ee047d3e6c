//! Observes a collection as a proxy or an operator would: whether its rows are flushed, indexed and served.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt};
use quorate_client::v1::explanation::Standing;
use quorate_client::{Client, Error, v1};
use tokio::time::sleep;

use crate::support::{
    LONG_TIMEOUT, TestCluster, WAIT, binlog_row_counts, create_collection, create_index, insert_and_flush,
    list_segments,
};
use crate::worker_logs::reported_rows;
use crate::worker_process::{WorkerLog, now_ns, time_between};

const COLLECTION: &str = "books";
const INDEX: &str = "by_vector";
const SHARDS: u32 = 2;
const REPLICAS: u32 = 2;
/// Enough rows for a large segment, because small ones need no index.
const ROWS_PER_SEGMENT: u64 = 50_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Equals a worker's session TTL, so its broken connection must trigger the recovery. That normally takes 1 s
/// for the worker to reconnect, 2 s in which allocated rows may still arrive, and a data node's 0.5 s poll.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ObservedCollection {
    pub(super) client: Client,
    collection_id: u64,
    partition_id: u64,
    inserted_rows: u64,
}

impl ObservedCollection {
    /// Creates and loads a collection with an index, two shards and two replicas.
    pub(super) async fn create(cluster: &TestCluster) -> Self {
        let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
        let (collection_id, partition_id) = create_collection(&client, COLLECTION, SHARDS).await;
        create_index(&client, COLLECTION, INDEX).await;
        let mut created = Self {
            client,
            collection_id,
            partition_id,
            inserted_rows: 0,
        };
        created.insert().await;
        let load = v1::LoadCollectionRequest {
            collection: COLLECTION.to_owned(),
            replicas: REPLICAS,
            ..Default::default()
        };
        created.client.query().load_collection(load).await.unwrap();
        created
    }

    /// Inserts rows into every shard and flushes them.
    pub(super) async fn insert(&mut self) {
        let ids = (self.collection_id, self.partition_id);
        self.inserted_rows += insert_and_flush(&self.client, ids, SHARDS, ROWS_PER_SEGMENT).await;
    }

    /// Describes what is not yet flushed, indexed or served, if anything.
    async fn describe_missing(&self) -> Result<Option<String>, Error> {
        let channels = self.client.data().list_channels_all(self.collection_id);
        let channels: Vec<v1::Channel> = channels.try_collect().await?;
        assert_eq!(channels.len(), SHARDS as usize);
        let is_watched = |channel: &v1::Channel| channel.state() == v1::ChannelState::Watched;
        if !channels.iter().all(is_watched) {
            return Ok(Some(format!("{channels:?}")));
        }
        let request = v1::GetCollectionStatisticsRequest {
            collection_id: self.collection_id,
            ..Default::default()
        };
        let statistics = self.client.data().get_collection_statistics(request).await?;
        assert!(
            statistics.rows <= self.inserted_rows,
            "rows were counted twice: {statistics:?}, but {} were inserted",
            self.inserted_rows
        );
        if statistics.rows < self.inserted_rows {
            return Ok(Some(format!(
                "{} of {} rows are flushed",
                statistics.rows, self.inserted_rows
            )));
        }
        let request = v1::GetIndexBuildProgressRequest {
            collection: COLLECTION.to_owned(),
            name: INDEX.to_owned(),
            ..Default::default()
        };
        let built = self.client.indexes().get_index_build_progress(request).await?;
        let progress = built.progress.unwrap_or_default();
        if progress.indexed_rows < self.inserted_rows {
            return Ok(Some(format!(
                "{} of {} rows are indexed",
                progress.indexed_rows, self.inserted_rows
            )));
        }
        self.describe_unserved().await
    }

    async fn describe_unserved(&self) -> Result<Option<String>, Error> {
        let (collection, database) = (COLLECTION.to_owned(), String::new());
        let state = v1::GetLoadStateRequest {
            database,
            collection,
            partitions: Vec::new(),
        };
        let loaded = self.client.query().get_load_state(state).await?;
        let progress = loaded.progress.unwrap_or_default();
        if progress.state() != v1::LoadState::Loaded {
            return Ok(Some(format!("{progress:?}")));
        }
        let leaders = v1::GetShardLeadersRequest {
            collection: COLLECTION.to_owned(),
            ..Default::default()
        };
        let shards = self.client.query().get_shard_leaders(leaders).await?.shards;
        assert_eq!(shards.len(), SHARDS as usize);
        for shard in &shards {
            let replicas: BTreeSet<_> = shard.leaders.iter().map(|leader| leader.replica_id).collect();
            let nodes: BTreeSet<_> = shard
                .leaders
                .iter()
                .filter_map(|leader| Some(leader.node.as_ref()?.worker_id))
                .collect();
            if replicas.len() < REPLICAS as usize {
                return Ok(Some(format!("{shard:?}")));
            }
            assert_eq!(replicas.len(), nodes.len(), "two replicas on one node: {shard:?}");
        }
        Ok(None)
    }

    /// Waits until everything is flushed, indexed and served after `event`, which happened at `event_ns`.
    pub(super) async fn wait_until_served(&self, event: &str, event_ns: u64) {
        loop {
            let missing = self.describe_missing().await.unwrap();
            let took = time_between(event_ns, now_ns());
            assert!(
                took < RECOVERY_TIMEOUT,
                "{event}, and after {took:?} this is still missing: {missing:?}\n{:#?}",
                self.explain(v1::Work::default()).await
            );
            if missing.is_none() {
                println!("{event}: everything is written, indexed and served after {took:?}");
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the cluster has removed a worker. Until then, everything still looks served.
    pub(super) async fn wait_until_removed(&self, name: &str) {
        let begun = Instant::now();
        let has_name = |info: &v1::WorkerInfo| {
            let worker = info.session.as_ref().and_then(|session| session.worker.as_ref());
            worker.is_some_and(|worker| worker.name == name)
        };
        loop {
            let workers: Vec<v1::WorkerInfo> = self.client.workers().list_all().try_collect().await.unwrap();
            if !workers.iter().any(has_name) {
                break;
            }
            assert!(begun.elapsed() < LONG_TIMEOUT, "{name} is still listed");
            sleep(POLL_INTERVAL).await;
        }
        println!("{name} was removed after {:?}", begun.elapsed());
    }

    /// Asks the cluster to explain the placement of a segment or a shard's channel.
    async fn explain(&self, work: v1::Work) -> Result<v1::ExplainResponse, Error> {
        let request = v1::ExplainRequest {
            work: Some(v1::WhichWork {
                collection: COLLECTION.to_owned(),
                segment_id: work.segment_id,
                shard: (work.segment_id == 0).then_some(work.shard),
                ..Default::default()
            }),
        };
        self.client.workers().explain(request).await
    }

    /// Waits until the balancer is moving an assignment from another query node to this one.
    pub(super) async fn wait_for_move_to(&self, name: &str) {
        let is_incoming = |work: &v1::Explanation| work.standing() == Standing::Moving && work.next == name;
        WAIT.until("the work is done", async || {
            let assignments = self.client.workers().assignments_all(&query_node(name));
            let assignments: Vec<v1::WorkAssignment> = assignments.try_collect().await.unwrap();
            for work in assignments.into_iter().filter_map(|assignment| assignment.work) {
                let explained = self.explain(work).await.unwrap();
                if explained.explanations.iter().any(is_incoming) {
                    return true;
                }
            }
            false
        })
        .await;
    }

    /// Returns whether, within each replica, the nodes' loads differ by less than two segments.
    pub(super) async fn is_balanced(&self) -> bool {
        let query = self.client.query();
        let request = v1::GetReplicasRequest {
            collection: COLLECTION.to_owned(),
            ..Default::default()
        };
        for replica in query.get_replicas(request).await.unwrap().replicas {
            let names = replica.nodes.into_iter().map(|node| node.name);
            let mut rows: BTreeMap<String, u64> = names.map(|name| (name, 0)).collect();
            let request = v1::ListLoadedSegmentsRequest {
                collection: COLLECTION.to_owned(),
                replica_id: replica.replica_id,
                ..Default::default()
            };
            for segment in query.list_loaded_segments(request).await.unwrap().segments {
                *rows.entry(segment.node.unwrap_or_default().name).or_default() += segment.rows;
            }
            let range = rows.values().min().zip(rows.values().max());
            if range.is_some_and(|(least, most)| most - least >= 2 * ROWS_PER_SEGMENT) {
                return false;
            }
        }
        true
    }

    /// Checks that each data node's report was counted once, and that the total is the inserted rows.
    pub(super) async fn assert_rows_counted_once(&self, worker_logs: &[WorkerLog]) {
        let listed = binlog_row_counts(&list_segments(&self.client, self.collection_id).await);
        let mut reports = reported_rows(worker_logs);
        assert!(reports.count() > 0, "no data node has reported a binlog");
        // A killed node may have reported a binlog without logging it.
        for (binlog, rows) in &listed {
            reports.reported(*binlog, *rows);
        }
        assert_eq!(reports.check(&listed), Vec::<String>::new());
        let listed_rows: u64 = listed.iter().map(|(_, rows)| rows).sum();
        assert_eq!(listed_rows, self.inserted_rows);
    }

    /// Drains a query node, and checks at every poll that everything is still served.
    pub(super) async fn drain_while_serving(&self, name: &str) {
        let worker = query_node(name);
        let request = v1::DrainRequest {
            worker: Some(worker.clone()),
        };
        self.client.workers().drain(request).await.unwrap();
        let begun = Instant::now();
        let mut polls = 0;
        loop {
            assert_eq!(
                self.describe_unserved().await.unwrap(),
                None,
                "after {polls} polls while {name} is draining"
            );
            polls += 1;
            let left = self.client.workers().assignments_all(&worker);
            if left.count().await == 0 {
                break;
            }
            assert!(
                begun.elapsed() < LONG_TIMEOUT,
                "{name} is not empty: {:#?}",
                self.explain(v1::Work::default()).await
            );
            sleep(POLL_INTERVAL).await;
        }
        println!(
            "{name} was drained in {:?}, and served at each of {polls} polls",
            begun.elapsed()
        );
    }
}

fn query_node(name: &str) -> v1::WhichWorker {
    v1::WhichWorker {
        name: name.to_owned(),
        kind: v1::WorkerKind::QueryNode.into(),
        ..Default::default()
    }
}

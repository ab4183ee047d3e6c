//! Observes a collection as a proxy or an operator would: whether its rows are flushed, indexed and served.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt};
use quorate_client::v1::explanation::Standing;
use quorate_client::{Client, Error, v1};
use tokio::time::sleep;

use crate::support::{
    LONG_TIMEOUT, TestCluster, binlogs, create_collection, create_index, insert, segments, until,
};
use crate::worker_logs::reported;
use crate::worker_process::{WorkerLog, between, now_ns};

const BOOKS: &str = "books";
const INDEX: &str = "by_vector";
const SHARDS: u32 = 2;
const REPLICAS: u32 = 2;
/// Enough rows for a large segment, because small ones need no index.
const ROWS: u64 = 50_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Equals a worker's session TTL, so recovery must be triggered by the broken connection. It normally takes
/// the 1 s grace period, 2 s in which allocated rows may still arrive, and a data node's 0.5 s poll interval.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Collection {
    pub(super) client: Client,
    collection: u64,
    partition: u64,
    /// The number of rows inserted so far.
    rows: u64,
}

impl Collection {
    /// Creates and loads a collection with an index, two shards and two replicas.
    pub(super) async fn create(cluster: &TestCluster) -> Self {
        let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
        let (collection, partition) = create_collection(&client, BOOKS, SHARDS).await;
        create_index(&client, BOOKS, INDEX).await;
        let mut created = Self {
            client,
            collection,
            partition,
            rows: 0,
        };
        created.insert().await;
        let load = v1::LoadCollectionRequest {
            collection: BOOKS.to_owned(),
            replicas: REPLICAS,
            ..Default::default()
        };
        created.client.query().load_collection(load).await.unwrap();
        created
    }

    /// Inserts rows into every shard and flushes them.
    pub(super) async fn insert(&mut self) {
        let ids = (self.collection, self.partition);
        self.rows += insert(&self.client, ids, SHARDS, ROWS).await;
    }

    /// Describes what is not yet flushed, indexed or served, if anything.
    async fn missing(&self) -> Result<Option<String>, Error> {
        let channels = self.client.data().list_channels_all(self.collection);
        let channels: Vec<v1::Channel> = channels.try_collect().await?;
        assert_eq!(channels.len(), SHARDS as usize);
        let is_watched = |channel: &v1::Channel| channel.state() == v1::ChannelState::Watched;
        if !channels.iter().all(is_watched) {
            return Ok(Some(format!("{channels:?}")));
        }
        let request = v1::GetCollectionStatisticsRequest {
            collection_id: self.collection,
            ..Default::default()
        };
        let statistics = self.client.data().get_collection_statistics(request).await?;
        assert!(
            statistics.rows <= self.rows,
            "rows were counted twice: {statistics:?}, but {} were inserted",
            self.rows
        );
        if statistics.rows < self.rows {
            return Ok(Some(format!(
                "{} of {} rows are flushed",
                statistics.rows, self.rows
            )));
        }
        let request = v1::GetIndexBuildProgressRequest {
            collection: BOOKS.to_owned(),
            name: INDEX.to_owned(),
            ..Default::default()
        };
        let built = self.client.indexes().get_index_build_progress(request).await?;
        let progress = built.progress.unwrap_or_default();
        if progress.indexed_rows < self.rows {
            return Ok(Some(format!(
                "{} of {} rows are indexed",
                progress.indexed_rows, self.rows
            )));
        }
        self.not_served().await
    }

    /// Describes what is not served in both replicas, if anything.
    async fn not_served(&self) -> Result<Option<String>, Error> {
        let (collection, database) = (BOOKS.to_owned(), String::new());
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
            collection: BOOKS.to_owned(),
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

    /// Waits until everything is flushed, indexed and served after the event at `since_ns`.
    pub(super) async fn wait_until_served(&self, when: &str, since_ns: u64) {
        loop {
            let missing = self.missing().await.unwrap();
            let took = between(since_ns, now_ns());
            assert!(
                took < RECOVERY_TIMEOUT,
                "{when}, and after {took:?} this is still missing: {missing:?}\n{:#?}",
                self.explain(v1::Work::default()).await
            );
            if missing.is_none() {
                println!("{when}: everything is written, indexed and served after {took:?}");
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
                collection: BOOKS.to_owned(),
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
        until(async || {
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
            collection: BOOKS.to_owned(),
            ..Default::default()
        };
        for replica in query.get_replicas(request).await.unwrap().replicas {
            let names = replica.nodes.into_iter().map(|node| node.name);
            let mut rows: BTreeMap<String, u64> = names.map(|name| (name, 0)).collect();
            let request = v1::ListLoadedSegmentsRequest {
                collection: BOOKS.to_owned(),
                replica_id: replica.replica_id,
                ..Default::default()
            };
            for segment in query.list_loaded_segments(request).await.unwrap().segments {
                *rows.entry(segment.node.unwrap_or_default().name).or_default() += segment.rows;
            }
            let range = rows.values().min().zip(rows.values().max());
            if range.is_some_and(|(least, most)| most - least >= 2 * ROWS) {
                return false;
            }
        }
        true
    }

    /// Checks that each data node's report was counted once, and that the total is the inserted rows.
    pub(super) async fn assert_rows_counted_once(&self, worker_logs: &[WorkerLog]) {
        let listed = binlogs(&segments(&self.client, self.collection).await);
        let mut reports = reported(worker_logs);
        assert!(reports.count() > 0, "no data node has reported a binlog");
        // A killed node may have reported a binlog without logging it.
        for (binlog, rows) in &listed {
            reports.reported(*binlog, *rows);
        }
        assert_eq!(reports.check(&listed), Vec::<String>::new());
        assert_eq!(listed.iter().map(|(_, rows)| rows).sum::<u64>(), self.rows);
    }

    /// Drains a query node, and checks at every poll that everything is still served.
    pub(super) async fn drain_while_serving(&self, name: &str) {
        let which = query_node(name);
        let request = v1::DrainRequest {
            worker: Some(which.clone()),
        };
        self.client.workers().drain(request).await.unwrap();
        let begun = Instant::now();
        let mut polls = 0;
        loop {
            assert_eq!(
                self.not_served().await.unwrap(),
                None,
                "after {polls} polls while {name} is draining"
            );
            polls += 1;
            let left = self.client.workers().assignments_all(&which);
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

//! A pool of workers that keeps changing during an upgrade.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};

use quorate_client::{Client, ItemCopy, PoolWorker, Worker, v1};

use crate::support::{LONG_TIMEOUT, TestCluster, WAIT};

const POOL: &str = "upgraded";
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];

/// One ownership of an item, as its handler saw it.
#[derive(Debug)]
struct Run {
    worker: &'static str,
    token: u64,
    is_running: bool,
    overlapped: bool,
}

/// The runs of each item, in the order of their starts.
type Runs = Arc<Mutex<BTreeMap<String, Vec<Run>>>>;

/// Ends its run when the handler is cancelled.
struct RunGuard {
    runs: Runs,
    key: String,
    index: usize,
}

impl RunGuard {
    fn begin(runs: &Runs, key: &str, worker: &'static str, token: u64) -> Self {
        let mut all = runs.lock().unwrap();
        let of_item = all.entry(key.to_owned()).or_default();
        let overlapped = of_item.iter().any(|run| run.is_running);
        of_item.push(Run {
            worker,
            token,
            is_running: true,
            overlapped,
        });
        Self {
            runs: Arc::clone(runs),
            key: key.to_owned(),
            index: of_item.len() - 1,
        }
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        self.runs.lock().unwrap().get_mut(&self.key).unwrap()[self.index].is_running = false;
    }
}

pub(crate) struct PoolTraffic {
    client: Client,
    workers: Vec<PoolWorker>,
    runs: Runs,
}

impl PoolTraffic {
    pub(crate) async fn start(cluster: &TestCluster) -> Self {
        let (client, runs) = (cluster.client().unwrap(), Runs::default());
        let policy = v1::PoolPolicy {
            standbys: Some(1),
            ..Default::default()
        };
        client.pool(POOL).set_policy(policy).await.unwrap();
        let mut workers = Vec::new();
        for name in WORKERS {
            let runs = Arc::clone(&runs);
            let handler = move |copy: ItemCopy| {
                let runs = Arc::clone(&runs);
                async move {
                    let item = copy.ownership().await?;
                    let _run = RunGuard::begin(&runs, &item.key, name, item.token);
                    item.ready();
                    pending().await
                }
            };
            let worker = Worker::pool(&client, POOL, name).ttl(LONG_TIMEOUT);
            workers.push(worker.start_prepared(handler).await.unwrap());
        }
        Self {
            client,
            workers,
            runs,
        }
    }

    /// Adds an item, and then drains its owner, so that the current leader places and moves items.
    pub(crate) async fn progress(&self) {
        let pool = self.client.pool(POOL);
        let key = format!("item-{}", self.runs.lock().unwrap().len());
        pool.put(&key, "payload", 1).await.unwrap();
        self.wait_until_all_run(None).await;
        let owner = self.runs.lock().unwrap()[&key].last().unwrap().worker;
        pool.drain(owner).await.unwrap();
        self.wait_until_all_run(Some(owner)).await;
        pool.resume(owner).await.unwrap();
    }

    /// Waits until no item is missing, and each runs on the worker that the leader names.
    async fn wait_until_all_run(&self, drained: Option<&str>) {
        WAIT.until("all items are served", async || {
            let items = self.client.pool(POOL).list().await.unwrap();
            let runs = self.runs.lock().unwrap();
            let is_served = |item: &v1::PoolItem| {
                let last = runs.get(&item.key).and_then(|runs| runs.last());
                last.is_some_and(|run| {
                    run.is_running && run.worker == item.owner && Some(run.worker) != drained
                })
            };
            items.len() == runs.len() && items.iter().all(is_served)
        })
        .await;
    }

    pub(crate) async fn check(self) {
        for worker in self.workers {
            worker.close().await.unwrap();
        }
        self.client.close().await;
        for (key, runs) in &*self.runs.lock().unwrap() {
            assert!(runs.len() >= 2, "{key} never moved");
            assert!(
                runs.iter().all(|run| !run.overlapped),
                "{key} had two owners: {runs:?}"
            );
            assert!(runs.is_sorted_by(|a, b| a.token < b.token), "{key}: {runs:?}");
        }
    }
}

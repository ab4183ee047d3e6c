//! Simulated data nodes that check exclusive ownership of a collection's channels.
//!
//! When a node takes a channel that another node has not released, the overlap is recorded. An overlap is a
//! violation unless the earlier holder's session has ended by the end of the run. One node is killed
//! repeatedly, so that the cluster always has channels to reassign. The nodes do nothing with their channels.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::{Client, Taken, Worker, WorkerState, v1};
use tokio::task::JoinSet;
use tokio::time::{self, sleep};

use crate::error::KitError;
use crate::invariant::holders::{Fence, HolderStatus, Holders};
use crate::load::schema;

/// The lifetime of each process of the node that is killed repeatedly.
const KILL_INTERVAL: Duration = Duration::from_secs(3);
/// The interval between attempts to open a session, and between polls of a condition.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const SESSION_TTL: Duration = Duration::from_secs(5);

/// A set of simulated data nodes. Dropping it kills them.
#[derive(Debug)]
pub struct DataNodes {
    client: Client,
    collection: Collection,
    tracker: Arc<Mutex<HolderTracker>>,
    /// Held only so that dropping it aborts the nodes.
    _nodes: JoinSet<()>,
}

#[derive(Debug, Clone)]
struct Collection {
    id: u64,
    name: String,
    shards: u32,
}

#[derive(Debug, Default)]
struct HolderTracker {
    holders: Holders<u32>,
    /// The holders of each shard's channel. A `Fence` is a session id and its epoch.
    held: BTreeMap<u32, BTreeSet<Fence>>,
    /// Sessions whose simulated process has ended. Their late callbacks are ignored.
    ended: BTreeSet<Fence>,
    acquisitions: u64,
}

impl HolderTracker {
    fn take(&mut self, shard: u32, holder: Fence) {
        if self.ended.contains(&holder) {
            return;
        }
        self.holders.take(&shard, holder);
        self.held.entry(shard).or_default().insert(holder);
        self.acquisitions += 1;
    }

    fn release(&mut self, shard: u32, holder: Fence) {
        self.holders.release(&shard, holder);
        self.held.entry(shard).or_default().remove(&holder);
    }

    fn process_ended(&mut self, holder: Fence) {
        self.ended.insert(holder);
        self.holders.release_all(holder);
        for held in self.held.values_mut() {
            held.remove(&holder);
        }
    }
}

fn lock(tracker: &Mutex<HolderTracker>) -> MutexGuard<'_, HolderTracker> {
    tracker.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DataNodes {
    /// Creates collection `name` with `shards` shards, and starts `nodes` nodes that use `clients` in turn.
    pub async fn start(clients: &[Client], name: &str, shards: u32, nodes: usize) -> Result<Self, KitError> {
        let client = clients[0].clone();
        let request = v1::CreateCollectionRequest {
            name: name.to_owned(),
            schema: Some(schema()),
            shards,
            ..Default::default()
        };
        let created = client.root().create_collection(request).await?;
        let collection = Collection {
            id: created.collection_id,
            name: name.to_owned(),
            shards,
        };
        let tracker = Arc::<Mutex<HolderTracker>>::default();
        let mut tasks = JoinSet::new();
        for (number, client) in (0..nodes).zip(clients.iter().cycle()) {
            let lifetime = if number == 0 { KILL_INTERVAL } else { Duration::MAX };
            let name = format!("{name}-{number}");
            tasks.spawn(run_node(
                client.clone(),
                name,
                lifetime,
                collection.id,
                Arc::clone(&tracker),
            ));
        }
        Ok(Self {
            client,
            collection,
            tracker,
            _nodes: tasks,
        })
    }

    /// Waits until each channel has exactly one holder.
    pub async fn wait_until_assigned(&self, timeout: Duration) -> Result<(), KitError> {
        let all_held = || {
            let tracker = lock(&self.tracker);
            (0..self.collection.shards)
                .all(|shard| tracker.held.get(&shard).is_some_and(|held| held.len() == 1))
        };
        let waiting = async {
            while !all_held() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        time::timeout(timeout, waiting).await.map_err(|_| {
            let held = format!("{:?}", lock(&self.tracker).held);
            KitError::timed_out("each channel has exactly one holder", timeout, held)
        })
    }

    /// Stops the nodes. Returns how many times a channel was taken, and a description of each violation.
    pub async fn finish(self) -> Result<(u64, Vec<String>), KitError> {
        let mut live_sessions = BTreeSet::new();
        let mut request = v1::ListSessionsRequest::default();
        loop {
            let page = self.client.sessions().list(request.clone()).await?;
            live_sessions.extend(
                page.sessions
                    .iter()
                    .map(|session| (session.session_id, session.epoch)),
            );
            if page.next_token.is_empty() {
                break;
            }
            request.page = Some(v1::Page {
                token: page.next_token,
                ..Default::default()
            });
        }
        // A session that the list lacks counts as ended. The nodes still run, so this also excuses a session
        // that was opened after the list was read.
        let status = |_: &u32, holder| {
            if live_sessions.contains(&holder) {
                HolderStatus::Holds
            } else {
                HolderStatus::Absent
            }
        };
        let result = {
            let mut tracker = lock(&self.tracker);
            (tracker.acquisitions, tracker.holders.check(status))
        };
        let request = v1::DropCollectionRequest {
            name: self.collection.name,
            ..Default::default()
        };
        self.client.root().drop_collection(request).await?;
        Ok(result)
    }
}

async fn run_node(
    client: Client,
    name: String,
    lifetime: Duration,
    collection: u64,
    tracker: Arc<Mutex<HolderTracker>>,
) {
    loop {
        let current_fence = Arc::new(Mutex::new(None::<Fence>));
        let (tracker_on_assign, tracker_on_revoke) = (Arc::clone(&tracker), Arc::clone(&tracker));
        let (fence_on_assign, fence_on_revoke) = (Arc::clone(&current_fence), Arc::clone(&current_fence));
        let is_ours = move |work: &v1::Work| {
            work.kind() == v1::WorkKind::DataChannel && work.collection_id == collection
        };
        let started = Worker::builder(&client, v1::WorkerKind::DataNode, &name, format!("{name}:1"))
            .ttl(SESSION_TTL)
            .allow_overlap()
            .on_assign(move |assignment, fence| {
                let work = assignment.work.unwrap_or_default();
                let holder = (fence.session_id, fence.epoch.0);
                if is_ours(&work) {
                    *fence_on_assign.lock().unwrap_or_else(PoisonError::into_inner) = Some(holder);
                    lock(&tracker_on_assign).take(work.shard, holder);
                }
                async { Ok(Taken::Held) }
            })
            .on_revoke(move |assignment| {
                let work = assignment.work.unwrap_or_default();
                if let Some(holder) = *fence_on_revoke.lock().unwrap_or_else(PoisonError::into_inner)
                    && is_ours(&work)
                {
                    lock(&tracker_on_revoke).release(work.shard, holder);
                }
                async {}
            })
            .start()
            .await;
        let Ok(worker) = started else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        let mut state = worker.state();
        let session_ended = state.wait_for(|state: &WorkerState| state.is_over());
        // The process ends when its session ends or its lifetime has passed.
        let _ = time::timeout(lifetime, session_ended).await;
        let holder = (worker.session().id(), worker.session().epoch().0);
        drop(worker);
        lock(&tracker).process_ended(holder);
    }
}

//! Simulated query nodes, and a proxy that searches them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use quorate_client::{Client, Place, Shard, ShardView, Worker, v1};
use tokio::time::sleep;

use super::{COLLECTION, POLL_INTERVAL, REPLICAS, SHARDS};
use crate::support::LONG_TIMEOUT;

const SEGMENT_LOAD_TIME: Duration = Duration::from_millis(10);

/// All query nodes, and the rows that arrived through the channels.
#[derive(Default)]
pub(super) struct QueryNodes {
    states: Mutex<NodeStates>,
    /// Whether a node has died and its assignments are not fully restored yet.
    pub(super) is_degraded: AtomicBool,
    pub(super) complete_searches: AtomicU64,
}

#[derive(Default)]
pub(super) struct NodeStates {
    /// The row count of each segment, by shard.
    pub(super) channels: BTreeMap<u32, BTreeMap<u64, u64>>,
    /// The loaded segments, as pairs of node name and segment id.
    loaded: BTreeSet<(String, u64)>,
    pub(super) shard_leaders: BTreeMap<LeaderKey, Shard>,
    dead: BTreeSet<String>,
}

/// A shard leader: the node's name, the replica id and the shard.
pub(super) type LeaderKey = (String, u64, u32);

#[derive(Debug)]
struct SearchResult {
    rows: u64,
    /// Segments that have no node, or whose node has not loaded them.
    missing: Vec<u64>,
}

#[derive(Debug)]
struct IncompleteSearch {
    /// `None` if the node does not lead the shard.
    found: Option<SearchResult>,
    segment_map: Option<Arc<ShardView>>,
    /// The number of rows that the search should have found.
    expected: u64,
    /// Whether the nodes were degraded when the search began.
    was_degraded: bool,
}

impl NodeStates {
    /// Searches a shard through its leader's segment map. The leader has consumed the whole channel, so it
    /// has all rows of the segments that it serves itself.
    fn search(&self, shard: u32, leader: &Shard) -> (SearchResult, Arc<ShardView>) {
        let segment_map = leader.view();
        let channel = self.channels.get(&shard).into_iter().flatten();
        let rows_at_leader = channel
            .filter(|(id, _)| segment_map.is_searched_on_leader(**id))
            .map(|(_, rows)| rows)
            .sum();
        let mut found = SearchResult {
            rows: rows_at_leader,
            missing: Vec::new(),
        };
        for segment in segment_map.segments() {
            match segment.place {
                Place::Growing | Place::Leader => {}
                Place::Node(node) if self.loaded.contains(&(node.name.clone(), segment.id)) => {
                    found.rows += segment.rows;
                }
                Place::Node(_) | Place::Nobody => found.missing.push(segment.id),
            }
        }
        (found, segment_map)
    }
}

impl QueryNodes {
    pub(super) fn states(&self) -> MutexGuard<'_, NodeStates> {
        self.states.lock().unwrap()
    }

    pub(super) async fn start(self: &Arc<Self>, client: &Client, name: &str) -> Worker {
        let (assign_nodes, lead_nodes, revoke_nodes) = (Arc::clone(self), Arc::clone(self), Arc::clone(self));
        let (assign_name, lead_name, revoke_name) = (name.to_owned(), name.to_owned(), name.to_owned());
        let worker = Worker::builder(client, v1::WorkerKind::QueryNode, name, format!("{name}:21123"));
        let worker = worker
            .on_assign(move |assignment, _| {
                let (nodes, name) = (Arc::clone(&assign_nodes), assign_name.clone());
                async move {
                    sleep(SEGMENT_LOAD_TIME).await;
                    let segment = assignment.work.unwrap_or_default().segment_id;
                    let mut states = nodes.states();
                    if !states.dead.contains(&name) {
                        states.loaded.insert((name, segment));
                    }
                    Ok(())
                }
            })
            .on_lead(move |shard, _| {
                let (nodes, name) = (Arc::clone(&lead_nodes), lead_name.clone());
                async move {
                    sleep(SEGMENT_LOAD_TIME).await;
                    let work = shard.assignment().work.unwrap_or_default();
                    let mut states = nodes.states();
                    if !states.dead.contains(&name) {
                        states
                            .shard_leaders
                            .insert((name, work.replica_id, work.shard), shard);
                    }
                    Ok(())
                }
            })
            .on_revoke(move |assignment| {
                let work = assignment.work.unwrap_or_default();
                let mut states = revoke_nodes.states();
                if work.kind() == v1::WorkKind::QuerySegment {
                    states.loaded.remove(&(revoke_name.clone(), work.segment_id));
                } else {
                    states
                        .shard_leaders
                        .remove(&(revoke_name.clone(), work.replica_id, work.shard));
                }
                async {}
            });
        worker.start().await.unwrap()
    }

    /// Simulates the crash of a node, which loses its memory and its connection.
    pub(super) fn kill(&self, name: &str, worker: Worker) {
        self.is_degraded.store(true, Ordering::SeqCst);
        let mut states = self.states();
        states.dead.insert(name.to_owned());
        states.loaded.retain(|(node, _)| node != name);
        states.shard_leaders.retain(|(node, _, _), _| node != name);
        drop(states);
        drop(worker);
    }

    async fn leaders(&self, client: &Client) -> BTreeSet<LeaderKey> {
        let request = v1::GetShardLeadersRequest {
            collection: COLLECTION.to_owned(),
            ..Default::default()
        };
        let shards = client.query().get_shard_leaders(request).await.unwrap().shards;
        let leaders = (0u32..).zip(&shards).flat_map(|(shard, leaders)| {
            let name = |leader: &v1::ShardLeader| leader.node.as_ref().unwrap().name.clone();
            leaders
                .leaders
                .iter()
                .map(move |leader| (name(leader), leader.replica_id, shard))
        });
        leaders.collect()
    }

    /// Searches every shard in every replica, as a proxy does. Returns a description of what is missing, if
    /// anything. Panics if a row is found twice, or if one is missing although no node has died.
    pub(super) async fn search_all_shards(&self, client: &Client) -> Option<String> {
        let leaders = self.leaders(client).await;
        let has_all_leaders = leaders.len() == (SHARDS * REPLICAS) as usize;
        let mut missing = (!has_all_leaders).then(|| format!("the only leaders are {leaders:?}"));
        for leader in leaders {
            let mut previous_map = None;
            while let Err(incomplete) = self.search(&leader) {
                let is_same_map = previous_map == Some(incomplete.segment_map.clone());
                assert!(
                    !is_same_map || incomplete.was_degraded,
                    "rows are missed by {leader:?}: {incomplete:#?}"
                );
                // A node may have just unloaded a segment. Retry with the new map if the leader is the same.
                if is_same_map
                    || incomplete.segment_map.is_none()
                    || !self.leaders(client).await.contains(&leader)
                {
                    missing = Some(format!("{leader:?}: {incomplete:?}"));
                    break;
                }
                previous_map = Some(incomplete.segment_map);
            }
        }
        missing
    }

    fn search(&self, leader: &LeaderKey) -> Result<(), IncompleteSearch> {
        let was_degraded = self.is_degraded.load(Ordering::SeqCst);
        let states = self.states();
        let mut incomplete = IncompleteSearch {
            found: None,
            expected: states
                .channels
                .get(&leader.2)
                .into_iter()
                .flat_map(|rows| rows.values())
                .sum(),
            segment_map: None,
            was_degraded,
        };
        if let Some(shard) = states.shard_leaders.get(leader) {
            let (found, segment_map) = states.search(leader.2, shard);
            assert!(
                found.rows <= incomplete.expected,
                "{leader:?} finds rows twice: {found:?} {incomplete:?} {segment_map:#?}"
            );
            if found.rows == incomplete.expected && found.missing.is_empty() {
                self.complete_searches.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            (incomplete.found, incomplete.segment_map) = (Some(found), Some(segment_map));
        }
        Err(incomplete)
    }

    /// Waits until other nodes have taken over everything from the killed ones.
    pub(super) async fn wait_until_recovered(&self, client: &Client, when: &str) {
        let begun = Instant::now();
        while let Some(missing) = self.search_all_shards(client).await {
            assert!(begun.elapsed() < LONG_TIMEOUT, "{when}: {missing}");
            sleep(POLL_INTERVAL).await;
        }
        self.is_degraded.store(false, Ordering::SeqCst);
        println!("{when}: every row is found again after {:?}", begun.elapsed());
    }
}

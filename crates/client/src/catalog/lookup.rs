//! The maps behind catalog lookups, updated by watch events.
//!
//! The events of one revision, or of the initial state, may arrive in any order. A collection that a lookup
//! has returned never changes. An event costs time in proportion to the collections that it affects.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use quorate_api::v1;
use quorate_api::v1::resource::Kind;

use super::collection::CatalogCollection;

#[derive(Debug, Default)]
pub(super) struct CatalogLookup {
    /// Database ids by name.
    databases: HashMap<String, u64>,
    /// Collection ids by database id, then by name or alias.
    names: HashMap<u64, HashMap<String, u64>>,
    collections: HashMap<u64, Entry>,
    /// Query nodes by the epoch of their session, which is unique in the cluster.
    nodes: HashMap<u64, Node>,
}

/// A collection, and which query nodes lead its shards. Events for its partitions, indexes and leaders may
/// arrive before it is created or after it is dropped; the id in `cached` is 0 then.
#[derive(Debug, Default)]
struct Entry {
    cached: Arc<CatalogCollection>,
    leaderships: Vec<v1::ShardLeadership>,
}

#[derive(Debug, Default)]
struct Node {
    /// `None` if the session has ended or its event has not arrived yet.
    worker: Option<v1::Worker>,
    /// The collections in which the node leads a shard.
    led_collections: BTreeSet<u64>,
}

impl CatalogLookup {
    /// A collection by its name or an alias; an empty database name stands for the default one.
    pub(super) fn find(&self, database: &str, name: &str) -> Option<Arc<CatalogCollection>> {
        let database = if database.is_empty() { "default" } else { database };
        let names = self.names.get(self.databases.get(database)?)?;
        self.get(*names.get(name)?)
    }

    pub(super) fn get(&self, id: u64) -> Option<Arc<CatalogCollection>> {
        let cached = &self.collections.get(&id)?.cached;
        (cached.collection.id == id).then(|| Arc::clone(cached))
    }

    /// Applies the events of whole revisions, or a part of the initial state.
    pub(super) fn apply(&mut self, events: Vec<v1::Event>) {
        // The collections whose shard leaders may have changed.
        let mut touched = BTreeSet::new();
        for event in events {
            if let Some(before) = event.before.and_then(|before| before.kind) {
                self.remove_resource(before, &mut touched);
            }
            if let Some(after) = event.after.and_then(|after| after.kind) {
                self.insert_resource(after, &mut touched);
            }
        }
        for id in touched {
            self.refresh(id);
        }
    }

    fn insert_resource(&mut self, resource: Kind, touched: &mut BTreeSet<u64>) {
        match resource {
            Kind::Database(database) => {
                self.databases.insert(database.name, database.id);
            }
            Kind::Collection(collection) => {
                let names = self.names.entry(collection.database_id).or_default();
                for name in names_of(&collection) {
                    names.insert(name.clone(), collection.id);
                }
                touched.insert(collection.id);
                let cached = self.collection_mut(collection.id);
                cached.collection = collection;
            }
            Kind::Partition(partition) => {
                let cached = self.collection_mut(partition.collection_id);
                cached.partitions.insert(partition.name, partition.id);
            }
            Kind::Index(index) => {
                let cached = self.collection_mut(index.collection_id);
                cached.indexes.insert(index.name.clone(), index);
            }
            Kind::Load(load) => {
                touched.insert(load.collection_id);
                let cached = self.collection_mut(load.collection_id);
                cached.load = Some(load);
            }
            Kind::ShardLeadership(leadership) => {
                touched.insert(leadership.collection_id);
                let node = self.nodes.entry(leadership.epoch).or_default();
                node.led_collections.insert(leadership.collection_id);
                self.collections
                    .entry(leadership.collection_id)
                    .or_default()
                    .leaderships
                    .push(leadership);
            }
            Kind::Session(session) => {
                let worker = session
                    .worker
                    .filter(|worker| worker.kind() == v1::WorkerKind::QueryNode);
                if worker.is_some() {
                    let node = self.nodes.entry(session.epoch).or_default();
                    node.worker = worker;
                    touched.extend(&node.led_collections);
                }
            }
            // Each collection lists its own aliases.
            Kind::Alias(_) => {}
        }
    }

    fn remove_resource(&mut self, resource: Kind, touched: &mut BTreeSet<u64>) {
        match resource {
            Kind::Database(database) => {
                self.databases.remove(&database.name);
                // An altered database keeps its collections, and only an empty database can be dropped.
                if self.names.get(&database.id).is_some_and(HashMap::is_empty) {
                    self.names.remove(&database.id);
                }
            }
            Kind::Collection(collection) => {
                if let Some(names) = self.names.get_mut(&collection.database_id) {
                    // An alias may have moved to another collection in the same revision.
                    let is_own = |name: &String| names.get(name) == Some(&collection.id);
                    let own_names: Vec<_> = names_of(&collection).filter(|name| is_own(name)).collect();
                    for name in own_names {
                        names.remove(name);
                    }
                }
                touched.insert(collection.id);
                self.collection_mut(collection.id).collection = v1::Collection::default();
            }
            Kind::Partition(partition) => {
                touched.insert(partition.collection_id);
                let cached = self.collection_mut(partition.collection_id);
                cached.partitions.remove(&partition.name);
            }
            Kind::Index(index) => {
                touched.insert(index.collection_id);
                self.collection_mut(index.collection_id)
                    .indexes
                    .remove(&index.name);
            }
            Kind::Load(load) => {
                touched.insert(load.collection_id);
                self.collection_mut(load.collection_id).load = None;
            }
            Kind::ShardLeadership(leadership) => {
                touched.insert(leadership.collection_id);
                let entry = self.collections.entry(leadership.collection_id).or_default();
                let identity = |leadership: &v1::ShardLeadership| {
                    (leadership.shard, leadership.replica_id, leadership.worker_id)
                };
                entry
                    .leaderships
                    .retain(|other| identity(other) != identity(&leadership));
                let still_leads = entry
                    .leaderships
                    .iter()
                    .any(|other| other.epoch == leadership.epoch);
                if let Some(node) = self.nodes.get_mut(&leadership.epoch).filter(|_| !still_leads) {
                    node.led_collections.remove(&leadership.collection_id);
                    if node.is_empty() {
                        self.nodes.remove(&leadership.epoch);
                    }
                }
            }
            Kind::Session(session) => {
                if let Some(node) = self.nodes.get_mut(&session.epoch) {
                    touched.extend(&node.led_collections);
                    node.worker = None;
                    if node.is_empty() {
                        self.nodes.remove(&session.epoch);
                    }
                }
            }
            Kind::Alias(_) => {}
        }
    }

    /// Copies on write, so that the results of earlier lookups do not change.
    fn collection_mut(&mut self, id: u64) -> &mut CatalogCollection {
        Arc::make_mut(&mut self.collections.entry(id).or_default().cached)
    }

    /// Recomputes the shard leaders of a collection, or removes its entry if that is empty.
    fn refresh(&mut self, id: u64) {
        let Some(entry) = self.collections.get(&id) else {
            return;
        };
        if entry.is_empty() {
            self.collections.remove(&id);
            return;
        }
        let leaders = self.shard_leaders(entry);
        if leaders != entry.cached.shard_leaders {
            self.collection_mut(id).shard_leaders = leaders;
        }
    }

    fn shard_leaders(&self, entry: &Entry) -> Vec<v1::ShardLeaders> {
        let Some(load) = &entry.cached.load else {
            return Vec::new();
        };
        let leader = |shard: u32, replica_id: u64| {
            let shard_leaderships = entry
                .leaderships
                .iter()
                .filter(|leadership| (leadership.shard, leadership.replica_id) == (shard, replica_id));
            let live = shard_leaderships.filter_map(|leadership| {
                Some((leadership, self.nodes.get(&leadership.epoch)?.worker.as_ref()?))
            });
            // During a handover, prefer the successor to the leader that is leaving.
            let (leadership, worker) = live.min_by_key(|(leadership, _)| leadership.leaving)?;
            let node = Some(v1::QueryNode {
                worker_id: leadership.worker_id,
                name: worker.name.clone(),
                address: worker.address.clone(),
                zone: worker.zone.clone(),
            });
            Some(v1::ShardLeader { replica_id, node })
        };
        let shards = (0..).zip(&entry.cached.collection.shards);
        let shards = shards.map(|(number, shard)| v1::ShardLeaders {
            channel: shard.virtual_channel.clone(),
            leaders: load
                .replicas
                .iter()
                .filter_map(|replica| leader(number, replica.replica_id))
                .collect(),
        });
        shards.collect()
    }
}

fn names_of(collection: &v1::Collection) -> impl Iterator<Item = &String> {
    std::iter::once(&collection.name).chain(&collection.aliases)
}

impl Entry {
    fn is_empty(&self) -> bool {
        let cached = &self.cached;
        cached.collection.id == 0
            && cached.load.is_none()
            && self.leaderships.is_empty()
            && cached.partitions.is_empty()
            && cached.indexes.is_empty()
    }
}

impl Node {
    fn is_empty(&self) -> bool {
        self.worker.is_none() && self.led_collections.is_empty()
    }
}

#[cfg(test)]
#[path = "lookup_tests.rs"]
mod tests;

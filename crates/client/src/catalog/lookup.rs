//! The maps behind catalog lookups, updated by watch events.
//!
//! The events of one revision, or of the initial state, may arrive in any order. A collection that a lookup
//! has returned never changes. An event costs time in proportion to the collections that it affects.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use quorate_api::v1;
use quorate_api::v1::resource::Kind;

use super::collection::CatalogCollection;

/// Collections by id, name and alias.
#[derive(Debug, Default)]
pub(super) struct CatalogLookup {
    /// By name.
    databases: HashMap<String, u64>,
    /// By database and name or alias.
    names: HashMap<u64, HashMap<String, u64>>,
    collections: HashMap<u64, Entry>,
    /// Live query nodes by the epoch of their session.
    nodes: HashMap<u64, Node>,
}

/// A collection, or what came of it before the collection itself, or is left after it.
#[derive(Debug, Default)]
struct Entry {
    known: Arc<CatalogCollection>,
    led: Vec<v1::ShardLeadership>,
}

#[derive(Debug, Default)]
struct Node {
    /// `None`: its session is over, or has not been heard of yet.
    worker: Option<v1::Worker>,
    /// Collections of which it said that it leads shards.
    leads: BTreeSet<u64>,
}

impl CatalogLookup {
    /// A collection by its name or an alias; an empty database name stands for the default one.
    pub(super) fn find(&self, database: &str, name: &str) -> Option<Arc<CatalogCollection>> {
        let database = if database.is_empty() { "default" } else { database };
        let names = self.names.get(self.databases.get(database)?)?;
        self.get(*names.get(name)?)
    }

    /// A collection by its id.
    pub(super) fn get(&self, id: u64) -> Option<Arc<CatalogCollection>> {
        let known = &self.collections.get(&id)?.known;
        (known.collection.id == id).then(|| Arc::clone(known))
    }

    /// Takes the events of whole revisions, or a part of the state.
    pub(super) fn take(&mut self, events: Vec<v1::Event>) {
        // Whose shard leaders may have changed.
        let mut touched = BTreeSet::new();
        for event in events {
            if let Some(before) = event.before.and_then(|before| before.kind) {
                self.forget(before, &mut touched);
            }
            if let Some(after) = event.after.and_then(|after| after.kind) {
                self.learn(after, &mut touched);
            }
        }
        for id in touched {
            self.settle(id);
        }
    }

    fn learn(&mut self, resource: Kind, touched: &mut BTreeSet<u64>) {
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
                let known = self.change(collection.id);
                known.collection = collection;
            }
            Kind::Partition(partition) => {
                let known = self.change(partition.collection_id);
                known.partitions.insert(partition.name, partition.id);
            }
            Kind::Index(index) => {
                let known = self.change(index.collection_id);
                known.indexes.insert(index.name.clone(), index);
            }
            Kind::Load(load) => {
                touched.insert(load.collection_id);
                let known = self.change(load.collection_id);
                known.load = Some(load);
            }
            Kind::ShardLeadership(led) => {
                touched.insert(led.collection_id);
                let node = self.nodes.entry(led.epoch).or_default();
                node.leads.insert(led.collection_id);
                self.collections
                    .entry(led.collection_id)
                    .or_default()
                    .led
                    .push(led);
            }
            Kind::Session(session) => {
                let worker = session
                    .worker
                    .filter(|worker| worker.kind() == v1::WorkerKind::QueryNode);
                if worker.is_some() {
                    let node = self.nodes.entry(session.epoch).or_default();
                    node.worker = worker;
                    touched.extend(&node.leads);
                }
            }
            // Collections name their aliases.
            Kind::Alias(_) => {}
        }
    }

    fn forget(&mut self, resource: Kind, touched: &mut BTreeSet<u64>) {
        match resource {
            Kind::Database(database) => {
                self.databases.remove(&database.name);
                // One that is only altered keeps its collections; no other is dropped with some.
                if self.names.get(&database.id).is_some_and(HashMap::is_empty) {
                    self.names.remove(&database.id);
                }
            }
            Kind::Collection(collection) => {
                if let Some(names) = self.names.get_mut(&collection.database_id) {
                    // An alias may be another collection's in the same revision.
                    let is_own = |name: &String| names.get(name) == Some(&collection.id);
                    let own: Vec<_> = names_of(&collection).filter(|name| is_own(name)).collect();
                    for name in own {
                        names.remove(name);
                    }
                }
                touched.insert(collection.id);
                self.change(collection.id).collection = v1::Collection::default();
            }
            Kind::Partition(partition) => {
                touched.insert(partition.collection_id);
                let known = self.change(partition.collection_id);
                known.partitions.remove(&partition.name);
            }
            Kind::Index(index) => {
                touched.insert(index.collection_id);
                self.change(index.collection_id).indexes.remove(&index.name);
            }
            Kind::Load(load) => {
                touched.insert(load.collection_id);
                self.change(load.collection_id).load = None;
            }
            Kind::ShardLeadership(led) => {
                touched.insert(led.collection_id);
                let entry = self.collections.entry(led.collection_id).or_default();
                let place = |led: &v1::ShardLeadership| (led.shard, led.replica_id, led.worker_id);
                entry.led.retain(|other| place(other) != place(&led));
                let leads_more = entry.led.iter().any(|other| other.epoch == led.epoch);
                if let Some(node) = self.nodes.get_mut(&led.epoch).filter(|_| !leads_more) {
                    node.leads.remove(&led.collection_id);
                    if node.is_forgotten() {
                        self.nodes.remove(&led.epoch);
                    }
                }
            }
            Kind::Session(session) => {
                if let Some(node) = self.nodes.get_mut(&session.epoch) {
                    touched.extend(&node.leads);
                    node.worker = None;
                    if node.is_forgotten() {
                        self.nodes.remove(&session.epoch);
                    }
                }
            }
            Kind::Alias(_) => {}
        }
    }

    /// A collection, to be changed. Who has looked it up keeps what it has.
    fn change(&mut self, id: u64) -> &mut CatalogCollection {
        Arc::make_mut(&mut self.collections.entry(id).or_default().known)
    }

    /// Finds the shard leaders of a collection anew, and forgets one of which nothing is left.
    fn settle(&mut self, id: u64) {
        let Some(entry) = self.collections.get(&id) else {
            return;
        };
        if entry.is_forgotten() {
            self.collections.remove(&id);
            return;
        }
        let leaders = self.shard_leaders(entry);
        if leaders != entry.known.shard_leaders {
            self.change(id).shard_leaders = leaders;
        }
    }

    fn shard_leaders(&self, entry: &Entry) -> Vec<v1::ShardLeaders> {
        let Some(load) = &entry.known.load else {
            return Vec::new();
        };
        let leader = |shard: u32, replica_id: u64| {
            let of_shard = entry
                .led
                .iter()
                .filter(|led| (led.shard, led.replica_id) == (shard, replica_id));
            let live = of_shard.filter_map(|led| Some((led, self.nodes.get(&led.epoch)?.worker.as_ref()?)));
            let (led, worker) = live.min_by_key(|(led, _)| led.leaving)?;
            let node = Some(v1::QueryNode {
                worker_id: led.worker_id,
                name: worker.name.clone(),
                address: worker.address.clone(),
                zone: worker.zone.clone(),
            });
            Some(v1::ShardLeader { replica_id, node })
        };
        let shards = (0..).zip(&entry.known.collection.shards);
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
    fn is_forgotten(&self) -> bool {
        let known = &self.known;
        known.collection.id == 0
            && known.load.is_none()
            && self.led.is_empty()
            && known.partitions.is_empty()
            && known.indexes.is_empty()
    }
}

impl Node {
    fn is_forgotten(&self) -> bool {
        self.worker.is_none() && self.leads.is_empty()
    }
}

#[cfg(test)]
#[path = "lookup_tests.rs"]
mod tests;

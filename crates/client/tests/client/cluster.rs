//! A cluster of scripted replicas on an in-memory network.

use std::ops::{Deref, Range};
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_client::{Client, Error, v1};
use quorate_test_network::TestNetwork;
use tokio::task::JoinHandle;

use crate::model::{Model, address};
use crate::replica::Replica;

pub(crate) struct Cluster {
    pub(crate) network: TestNetwork,
    model: Arc<Mutex<Model>>,
    replicas: Vec<Replica>,
}

impl Cluster {
    /// Starts replicas 1 to `nodes`, none of which leads.
    pub(crate) async fn leaderless(nodes: u64) -> Self {
        let model = Arc::new(Mutex::new(Model::default()));
        model.lock().unwrap().result_cache_size = 1024;
        let network = TestNetwork::new();
        let replicas: Vec<Replica> = (1..=nodes)
            .map(|node| Replica::new(node, nodes, Arc::clone(&model)))
            .collect();
        for (node, replica) in (1..).zip(&replicas) {
            replica.serve(&network, &address(node)).await;
        }
        Self {
            network,
            model,
            replicas,
        }
    }

    /// Starts three replicas; the first leads in term 1.
    pub(crate) async fn of_three() -> Self {
        let cluster = Self::leaderless(3).await;
        cluster.elect(1, 1);
        cluster
    }

    /// Makes all replicas report that `leader` leads in `term`.
    pub(crate) fn elect(&self, leader: u64, term: u64) {
        // The leader knows first, as in Raft.
        self[leader].set_leader(term, Some(leader));
        for replica in &self.replicas {
            replica.set_leader(term, Some(leader));
        }
    }

    /// Kills a replica: its connections break, and new ones are refused.
    pub(crate) fn kill(&self, node: u64) {
        self.network.kill(&address(node));
    }

    pub(crate) async fn restart(&self, node: u64) {
        self[node].serve(&self.network, &address(node)).await;
    }

    pub(crate) fn kill_all(&self) {
        (1..=3).for_each(|node| self.kill(node));
    }

    pub(crate) async fn restart_all(&self) {
        for node in 1..=3 {
            self.restart(node).await;
        }
    }

    pub(crate) async fn start_unlisted_replica(&self, node: u64) -> Replica {
        let replica = Replica::new(node, 3, Arc::clone(&self.model));
        replica.serve(&self.network, &address(node)).await;
        replica
    }

    pub(crate) fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        self.client_with_seeds(&[1, 2, 3])
    }

    pub(crate) fn client_with_seeds(&self, seeds: &[u64]) -> Client {
        let seeds = seeds.iter().map(|node| address(*node));
        Client::builder(seeds)
            .network(Arc::new(self.network.clone()))
            .connect()
            .expect("good seeds")
    }
}

impl std::ops::Index<u64> for Cluster {
    type Output = Replica;

    fn index(&self, node: u64) -> &Replica {
        self.replicas
            .get(usize::try_from(node - 1).expect("a small id"))
            .expect("a replica")
    }
}

pub(crate) async fn wait_for_leader_loss(client: &Client) {
    client
        .leader()
        .wait_for(Option::is_none)
        .await
        .expect("the client is open");
}

pub(crate) fn spawn_allocate(client: &Client, count: u64) -> JoinHandle<Result<Range<u64>, Error>> {
    let ids = client.ids();
    tokio::spawn(async move { ids.allocate(count).await })
}

pub(crate) fn has_collection(name: &str) -> v1::HasCollectionRequest {
    v1::HasCollectionRequest {
        name: name.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn alloc_ids(count: u64) -> v1::AllocIdRequest {
    v1::AllocIdRequest { request: None, count }
}

pub(crate) fn database(name: &str) -> v1::CreateDatabaseRequest {
    v1::CreateDatabaseRequest {
        name: name.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn executed_sequences(model: impl Deref<Target = Model>) -> Vec<u64> {
    model.executed.iter().map(|(_, sequence)| *sequence).collect()
}

//! Helpers that start whole clusters on a paused clock, over a network whose traffic a test can block.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, SystemClock, entropy};
use quorate_replica::{
    Listeners, MemberConfig, NetworkAndClock, Profile, Replica, ReplicaConfig, SnapshotEvery,
};
use quorate_store::{MemoryDisk, MemoryLatency, MemoryStore, Store};
use quorate_test_network::TestNetwork;
use quorate_types::MemberName;
use tokio::time::sleep;

use crate::harness::{WAIT, in_30s};

/// Runs `test` on one thread, with a paused clock and seeded randomness.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    entropy::seed(1);
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(test)
}

/// Starts one replica for each timing profile, and makes the first replica the leader.
pub(crate) async fn cluster(network: &TestNetwork, profiles: &[Profile]) -> Vec<Replica> {
    let stores: Vec<_> = profiles.iter().map(|_| store(&MemoryDisk::new())).collect();
    cluster_with_stores(network, profiles, &stores, SnapshotEvery::default()).await
}

pub(crate) fn store(disk: &MemoryDisk) -> Arc<dyn Store> {
    Arc::new(MemoryStore::open(disk, MemoryLatency::default()).unwrap())
}

pub(crate) async fn cluster_with_stores(
    network: &TestNetwork,
    profiles: &[Profile],
    stores: &[Arc<dyn Store>],
    snapshot: SnapshotEvery,
) -> Vec<Replica> {
    let mut replicas = Vec::new();
    for (index, store) in stores.iter().enumerate() {
        replicas.push(start(network, profiles, index, Arc::clone(store), snapshot).await);
    }
    make_first_replica_leader(replicas).await
}

/// `orphan_grace` is how long an etcd lease outlives its client's broken connection; `None` means its TTL.
pub(crate) async fn cluster_with_orphan_grace(
    network: &TestNetwork,
    profiles: &[Profile],
    orphan_grace: Option<Duration>,
) -> Vec<Replica> {
    let mut replicas = Vec::new();
    for index in 0..profiles.len() {
        let configure = |config: &mut ReplicaConfig| config.orphan_grace = orphan_grace;
        replicas.push(start_with(network, profiles, index, store(&MemoryDisk::new()), configure).await);
    }
    make_first_replica_leader(replicas).await
}

async fn make_first_replica_leader(replicas: Vec<Replica>) -> Vec<Replica> {
    let is_leader = |index: &usize| replicas[*index].leadership().borrow().serving;
    let elected = WAIT
        .until("a leader", async || (0..replicas.len()).find(is_leader))
        .await;
    sleep(Duration::from_secs(3)).await;
    if elected != 0 {
        let (_, node) = replicas[0].identity().unwrap();
        replicas[elected]
            .transfer_leadership(Some(node), in_30s())
            .await
            .unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    replicas
}

/// The network numbers its hosts by the last byte.
fn ip(index: usize) -> IpAddr {
    IpAddr::from([127, 0, 1, u8::try_from(index).unwrap()])
}

fn member_config(index: usize) -> MemberConfig {
    let address = |port: u16| SocketAddr::new(ip(index), port).to_string();
    MemberConfig {
        name: MemberName::new(format!("r{index}")).unwrap(),
        client_address: address(2379),
        peer_address: address(2380),
        liveness_address: address(2382),
    }
}

pub(crate) async fn start(
    network: &TestNetwork,
    profiles: &[Profile],
    index: usize,
    store: Arc<dyn Store>,
    snapshot: SnapshotEvery,
) -> Replica {
    start_with(network, profiles, index, store, |config| {
        config.snapshot = snapshot
    })
    .await
}

pub(crate) async fn start_with(
    network: &TestNetwork,
    profiles: &[Profile],
    index: usize,
    store: Arc<dyn Store>,
    configure: impl FnOnce(&mut ReplicaConfig),
) -> Replica {
    let (me, network) = (member_config(index), Arc::new(network.at(ip(index))));
    let listeners = Listeners {
        liveness: network.listen(&me.liveness_address).await.unwrap(),
        peer: network.listen(&me.peer_address).await.unwrap(),
    };
    let mut config = ReplicaConfig {
        profile: profiles[index],
        session_grace: Duration::from_secs(1),
        version: "test".to_owned(),
        ..ReplicaConfig::new(me.name, (0..profiles.len()).map(member_config).collect())
    };
    configure(&mut config);
    let clock = Arc::new(SystemClock);
    Replica::start(
        config.checked().unwrap(),
        store,
        listeners,
        NetworkAndClock { network, clock },
    )
    .await
}

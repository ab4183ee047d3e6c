//! A client that cannot reach the leader by its host name.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::pending;
use quorate::{Coordinator, MemberConfig, MemoryDisk, MemoryLatency, MemoryStore};
use quorate_client::Client;
use quorate_host::{BoxFuture, Listener, Network, Stream, Tcp};
use tokio::time::timeout;

use crate::cluster::{LONG_TIMEOUT, ReservedPorts, database};

/// TCP on which only IP addresses work.
#[derive(Debug, Clone, Copy)]
enum BrokenDns {
    NotFound,
    PointToDeadHosts,
}

impl Network for BrokenDns {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Tcp.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        match self {
            _ if address.parse::<SocketAddr>().is_ok() => Tcp.dial(address),
            Self::NotFound => Box::pin(async { Err(io::ErrorKind::NotFound.into()) }),
            Self::PointToDeadHosts => Box::pin(pending()),
        }
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Tcp.listen(address)
    }
}

fn by_name(listed: &MemberConfig) -> MemberConfig {
    let named = |address: &str| address.replace("127.0.0.1", "localhost");
    MemberConfig {
        name: listed.name.clone(),
        client_address: named(&listed.client_address),
        peer_address: named(&listed.peer_address),
        liveness_address: named(&listed.liveness_address),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_follows_a_redirect_to_a_stale_name() {
    let network = Arc::new(ReservedPorts::default());
    let mut listed = Vec::new();
    for name in ["a", "b", "c"] {
        listed.push(network.member(name).await);
    }
    let mut replicas = Vec::new();
    for member in &listed {
        let store = MemoryStore::open(&MemoryDisk::default(), MemoryLatency::default()).unwrap();
        let builder = Coordinator::builder()
            .name(member.name.as_str())
            .replicas(listed.iter().map(by_name))
            .store(Arc::new(store))
            .bind("127.0.0.1")
            .network(Arc::clone(&network) as Arc<dyn Network>);
        replicas.push(builder.start().await.unwrap());
    }
    for replica in &replicas {
        timeout(LONG_TIMEOUT, replica.ready()).await.unwrap().unwrap();
    }
    let follows = |replica: &Coordinator| !replica.replica().leadership().borrow().is_me;
    let follower = &listed[replicas.iter().position(follows).unwrap()];
    for dns in [BrokenDns::NotFound, BrokenDns::PointToDeadHosts] {
        let client = Client::builder([follower.client_address.clone()]).network(Arc::new(dns));
        let client = client.deadline(LONG_TIMEOUT).connect().unwrap();
        let created = client.root().create_database(database(&format!("{dns:?}"))).await;
        assert!(created.is_ok(), "{dns:?}: {created:?}");
        client.close().await;
    }
    for replica in replicas {
        replica.shutdown().await;
    }
}

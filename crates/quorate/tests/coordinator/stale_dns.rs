//! Tests that a redirected client reaches the leader even if its host name has no or a stale DNS record.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::pending;
use quorate::{Coordinator, MemberConfig, MemoryDisk, MemoryLatency, MemoryStore, unstable};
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

fn with_host_names(member: &MemberConfig) -> MemberConfig {
    let named = |address: &str| address.replace("127.0.0.1", "localhost");
    MemberConfig {
        name: member.name.clone(),
        client_address: named(&member.client_address),
        peer_address: named(&member.peer_address),
        liveness_address: named(&member.liveness_address),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_works_although_the_leaders_host_name_does_not() {
    let network = Arc::new(ReservedPorts::default());
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        members.push(network.member(name).await);
    }
    let mut replicas = Vec::new();
    for member in &members {
        let store = MemoryStore::open(&MemoryDisk::default(), MemoryLatency::default()).unwrap();
        let builder = Coordinator::builder()
            .name(member.name.as_str())
            .replicas(members.iter().map(with_host_names))
            .store(Arc::new(store))
            .bind("127.0.0.1")
            .network(Arc::clone(&network) as Arc<dyn Network>);
        replicas.push(builder.start().await.unwrap());
    }
    for replica in &replicas {
        timeout(LONG_TIMEOUT, replica.ready()).await.unwrap().unwrap();
    }
    let is_follower = |replica: &Coordinator| !unstable::replica(replica).leadership().borrow().is_me;
    let follower = &members[replicas.iter().position(is_follower).unwrap()];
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

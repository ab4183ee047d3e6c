//! The Rust client reaches the cluster only through a TCP load balancer. All times are simulated.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use quorate::{Coordinator, MemoryLatency, NodeId};
use quorate_client::{Client, RoleState, Session, SessionState, v1};
use quorate_host::{BoxFuture, Listener, Network, Stream};
use quorate_test_network::TestNetwork;
use tokio::time::{Instant, sleep};

use crate::proxy::memory_network::{Action, MemoryNetwork};

const SECOND: Duration = Duration::from_secs(1);
const ADDRESS: &str = "balancer:2379";

/// Sends the connections to `hosts` in turn. No other address responds.
struct Balancer {
    inner: TestNetwork,
    hosts: Vec<u64>,
    dials: AtomicUsize,
}

impl Network for Balancer {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.resolve(address)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        if address != ADDRESS {
            return Box::pin(std::future::pending());
        }
        let host = self.hosts[self.dials.fetch_add(1, Relaxed) % self.hosts.len()];
        Box::pin(async move { self.inner.dial(&format!("127.0.1.{host}:2379")).await })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        self.inner.listen(address)
    }
}

/// Host 3 leads.
struct Setup {
    network: MemoryNetwork,
    direct: Client,
    _replicas: Vec<Coordinator>,
}

impl Setup {
    async fn new() -> Self {
        let network = MemoryNetwork::default();
        let replicas = network.cluster_with(&["a", "b", "c"], 1, MemoryLatency::default(), |builder| builder);
        let setup = Self {
            _replicas: replicas.await,
            direct: connect("a:2379", network.on_host(100)),
            network,
        };
        sleep(2 * SECOND).await;
        setup.lead(3).await;
        setup
    }

    async fn lead(&self, node: u64) {
        let leader = self
            .direct
            .cluster()
            .transfer_leadership(Some(NodeId(node)))
            .await;
        assert_eq!(leader.unwrap().node, NodeId(node));
    }

    fn balanced(&self, hosts: &[u64]) -> Client {
        connect(
            ADDRESS,
            Balancer {
                inner: self.network.inner.clone(),
                hosts: hosts.to_vec(),
                dials: AtomicUsize::new(0),
            },
        )
    }

    async fn session_count(&self) -> usize {
        let mut sessions = v1::sessions_client::SessionsClient::new(self.direct.leader_channel());
        let listed = sessions.list_sessions(v1::ListSessionsRequest::default()).await;
        listed.unwrap().into_inner().sessions.len()
    }

    /// Applies `action` to the clients on `host`, or to those without a host.
    fn set_fault(&self, host: Option<u8>, action: fn() -> Action) {
        self.network.set_fault(move |packet| {
            if packet.dialler == host {
                action()
            } else {
                Action::Pass
            }
        });
    }
}

fn connect(seed: &str, network: impl Network + 'static) -> Client {
    Client::builder([seed])
        .network(Arc::new(network))
        .connect()
        .unwrap()
}

async fn write(client: &Client) -> Duration {
    let began = Instant::now();
    client.pool("pool").put("key", vec![1], 1).await.unwrap();
    began.elapsed()
}

async fn open_session(client: &Client, name: &str) -> Session {
    let worker = v1::Worker {
        kind: v1::WorkerKind::QueryNode.into(),
        name: name.to_owned(),
        address: "worker:1".to_owned(),
        ..Default::default()
    };
    client.session(worker, 10 * SECOND).open().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn one_connection_leads_to_each_leader_without_a_wait_and_to_each_status() {
    let setup = Setup::new().await;
    let client = setup.balanced(&[1]);
    let session = open_session(&client, "worker").await;
    let connections = setup.network.last_connection();
    for node in [2, 1, 3] {
        assert_eq!(
            client
                .cluster()
                .status(NodeId(node))
                .await
                .unwrap()
                .topology
                .unwrap()
                .node_id,
            node
        );
        setup.lead(node).await;
        let took = write(&client).await;
        assert!(took < SECOND / 10, "{took:?}");
        sleep(SECOND).await;
        assert_eq!(*session.state().borrow(), SessionState::Ready);
    }
    assert_eq!(setup.network.last_connection(), connections);
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_connection_costs_no_role() {
    let setup = Setup::new().await;
    let mut holders = Vec::new();
    let clients = [
        connect("a:2379", setup.network.inner.clone()),
        setup.balanced(&[1]),
        setup.balanced(&[3, 2]),
    ];
    for (client, role) in clients.iter().zip(["direct", "follower", "leader"]) {
        holders.push(client.roles().campaign(role, "holder").start().await.unwrap());
    }
    sleep(5 * SECOND).await;
    let open = setup.network.last_connection();
    setup.network.set_fault(move |packet| {
        if packet.connection <= open {
            Action::Stall
        } else {
            Action::Pass
        }
    });
    sleep(5 * SECOND).await;
    for (number, holder) in holders.iter().enumerate() {
        assert!(
            matches!(*holder.state().borrow(), RoleState::Active(_)),
            "client {number}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_path_ends_only_a_few_direct_sessions_early() {
    for (host, workers, want) in [(3, 2, 0), (3, 5, 5), (1, 2, 2)] {
        let setup = Setup::new().await;
        let (client, mut sessions) = (setup.balanced(&[host]), Vec::new());
        for number in 0..workers {
            sessions.push(open_session(&client, &number.to_string()).await);
        }
        setup.set_fault(None, || Action::Reset);
        sleep(5 * SECOND).await;
        assert_eq!(
            setup.session_count().await,
            want,
            "{workers} workers at host {host}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_worker_keeps_its_session_across_a_handover() {
    let setup = Setup::new().await;
    let paused = connect("a:2379", setup.network.on_host(101));
    let _sessions = (
        open_session(&setup.direct, "running").await,
        open_session(&paused, "paused").await,
    );
    sleep(SECOND).await;
    setup.set_fault(Some(101), || Action::Stall);
    setup.lead(1).await;
    sleep(5 * SECOND).await;
    assert_eq!(setup.session_count().await, 2);
}

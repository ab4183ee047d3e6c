//! Replicas and a proxy on a network in memory. With tokio's clock paused, durations are exact on any machine.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate::{Builder, Coordinator, MemberConfig, MemberName, MemoryDisk, MemoryLatency, MemoryStore};
use quorate_host::{Clock, Network, connect_lazy};
use quorate_proxy::{Proxy, Settings};
pub(crate) use quorate_test_network::Action;
use quorate_test_network::TestNetwork;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};

pub(super) const PROXY: &str = "127.0.0.1:3000";
const CLIENT_PORT: u16 = 2379;

/// A dial or a write on a connection to a replica's client port.
pub(crate) struct Packet {
    /// The host `n` has the address 127.0.1.n.
    pub(crate) host: u64,
    /// The host that opened the connection; `None` for a client or the proxy.
    pub(crate) dialler: Option<u8>,
    /// Connections to replicas are numbered from 1.
    pub(crate) connection: usize,
    pub(crate) is_response: bool,
    /// Empty for a dial.
    pub(crate) bytes: Vec<u8>,
}

fn ip(host: u8) -> IpAddr {
    IpAddr::from([127, 0, 1, host])
}

#[derive(Clone)]
pub(crate) struct MemoryNetwork {
    /// The network as the clients and the proxy use it.
    pub(crate) inner: TestNetwork,
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        let inner = TestNetwork::new();
        inner.settings().relayed_ports = Some(&[CLIENT_PORT]);
        inner.settings().packet_bytes = Some(16 << 10);
        Self { inner }
    }
}

impl MemoryNetwork {
    pub(crate) fn on_host(&self, host: u8) -> TestNetwork {
        self.inner.at(ip(host))
    }

    pub(super) fn set_name(&self, name: &str, host: u8) {
        self.inner.settings().dns.insert(name.to_owned(), vec![ip(host)]);
    }

    pub(crate) fn set_fault(&self, fault: impl Fn(&mut Packet) -> Action + Send + 'static) {
        self.inner.set_fault(move |flow, bytes| {
            if flow.address.port() != CLIENT_PORT {
                return Action::Pass;
            }
            let mut packet = Packet {
                host: flow.callee as u64,
                dialler: u8::try_from(flow.caller).ok(),
                connection: flow.connection,
                is_response: flow.is_response,
                bytes: std::mem::take(bytes),
            };
            let action = fault(&mut packet);
            *bytes = packet.bytes;
            action
        });
    }

    pub(crate) fn last_connection(&self) -> usize {
        self.inner.last_connection()
    }

    /// Starts a cluster on consecutive hosts. A replica takes over the address of an earlier one.
    pub(crate) async fn cluster(
        &self,
        names: &[&str],
        first_host: u8,
        disk: MemoryLatency,
    ) -> Vec<Coordinator> {
        self.cluster_with(names, first_host, disk, |builder| builder)
            .await
    }

    pub(crate) async fn cluster_with(
        &self,
        names: &[&str],
        first_host: u8,
        disk: MemoryLatency,
        configure: impl Fn(Builder) -> Builder,
    ) -> Vec<Coordinator> {
        let members = names.iter().map(|name| MemberConfig {
            name: MemberName::new(*name).unwrap(),
            client_address: format!("{name}:{CLIENT_PORT}"),
            peer_address: format!("{name}:2380"),
            liveness_address: format!("{name}:2382"),
        });
        let starts = names.iter().zip(first_host..).map(|(name, host)| {
            self.set_name(name, host);
            configure(Coordinator::builder())
                .name(*name)
                .open_peer_port(true)
                .open_client_port(true)
                .replicas(members.clone())
                .store(Arc::new(MemoryStore::open(&MemoryDisk::new(), disk).unwrap()))
                .network(Arc::new(self.on_host(host)))
                .start()
        });
        futures_util::future::try_join_all(starts).await.unwrap()
    }

    pub(super) async fn proxy(&self, seeds: &[&str]) -> Proxy {
        let settings = Settings {
            listen: PROXY.to_owned(),
            http: None,
            seeds: seeds.iter().map(|name| format!("{name}:{CLIENT_PORT}")).collect(),
            tls: None,
            has_child_process: false,
            fence_ttl: None,
            keep_suspended: false,
            standby_for: Vec::new(),
        };
        let proxy = Proxy::start_on(Arc::new(self.inner.clone()), settings)
            .await
            .unwrap();
        crate::support::WAIT
            .until("readiness", async || self.metric("ready").await == 1)
            .await;
        sleep(Duration::from_secs(3)).await;
        proxy
    }

    /// A new client of the proxy.
    pub(super) fn channel(&self) -> Channel {
        self.channel_to(PROXY)
    }

    pub(crate) fn channel_to(&self, address: &str) -> Channel {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        connect_lazy(&endpoint, Arc::new(self.inner.clone()))
    }

    /// The sum of the proxy's series that begin with `name`.
    pub(super) async fn metric(&self, name: &str) -> u64 {
        let (mut stream, mut page) = (self.inner.dial(PROXY).await.unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        let name = format!("quorate_proxy_{name}");
        let series = page.lines().filter(|line| line.starts_with(&name));
        series
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
            .sum()
    }
}

/// A wall clock that advances with tokio's.
pub(crate) struct VirtualClock(pub(crate) Instant);

impl Clock for VirtualClock {
    fn unix_ms(&self) -> u64 {
        1_800_000_000_000 + self.monotonic_ns() / 1_000_000
    }

    fn monotonic_ns(&self) -> u64 {
        self.0.elapsed().as_nanos().try_into().unwrap()
    }
}

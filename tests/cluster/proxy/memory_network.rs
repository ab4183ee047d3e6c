//! Replicas and a proxy on a network in memory. With tokio's clock paused, durations are exact on any machine.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::{Builder, Coordinator, MemberConfig, MemberName, MemoryDisk, MemoryLatency, MemoryStore};
use quorate_host::{BoxFuture, Clock, Listen, Listener, Network, Stream, connect_lazy};
use quorate_proxy::{Proxy, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::{Channel, Endpoint};

pub(super) const PROXY: &str = "127.0.0.1:3000";
const CLIENT_PORT: u16 = 2379;
const PACKET_BYTES_MAX: usize = 16 << 10;

/// What happens to a dial or a packet between the proxy and a replica.
pub(crate) enum Action {
    Pass,
    Delay(Duration),
    /// Nothing more passes in this direction, even after the fault.
    Stall,
    Reset,
}

pub(crate) struct Packet {
    /// The host `n` has the address 127.0.1.n.
    pub(crate) host: u64,
    /// The host that opened the connection; `None` for a client or the proxy.
    pub(crate) dialler: Option<u8>,
    /// Connections to replicas are numbered from 1.
    pub(crate) connection: usize,
    /// Empty for a dial.
    pub(crate) bytes: Vec<u8>,
}

type Fault = Box<dyn Fn(&mut Packet) -> Action + Send>;

#[derive(Default)]
struct State {
    names: BTreeMap<String, u8>,
    listeners: BTreeMap<SocketAddr, UnboundedSender<DuplexStream>>,
    connections: usize,
    lookup_delay: Duration,
    fault: Option<Fault>,
    dropped: Option<(Option<u8>, SocketAddr)>,
}

#[derive(Clone, Default)]
pub(crate) struct MemoryNetwork {
    state: Arc<Mutex<State>>,
    host: Option<u8>,
    /// The time that bytes, closes and dials need in each direction, on all ports.
    latency: Duration,
}

impl MemoryNetwork {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn with_round_trip(round_trip: Duration) -> Self {
        Self {
            latency: round_trip / 2,
            ..Self::default()
        }
    }

    pub(crate) fn on_host(&self, host: u8) -> Self {
        Self {
            host: Some(host),
            ..self.clone()
        }
    }

    pub(super) fn set_name(&self, name: &str, host: u8) {
        self.state().names.insert(name.to_owned(), host);
    }

    /// Delays the lookups of the proxy and its clients.
    pub(super) fn set_lookup_delay(&self, delay: Duration) {
        self.state().lookup_delay = delay;
    }

    pub(crate) fn set_fault(&self, fault: impl Fn(&mut Packet) -> Action + Send + 'static) {
        self.state().fault = Some(Box::new(fault));
    }

    /// Drops what the host `from` sends to the peer port of `to`, and closes those connections. It needs a latency.
    pub(crate) fn drop_peer_traffic(&self, from: u8, to: u8) {
        self.state().dropped = Some((Some(from), SocketAddr::from(([127, 0, 1, to], 2380))));
    }

    pub(crate) fn last_connection(&self) -> usize {
        self.state().connections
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
        let proxy = Proxy::start_on(Arc::new(self.clone()), settings).await.unwrap();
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
        connect_lazy(&endpoint, Arc::new(self.clone()))
    }

    /// The sum of the proxy's series that begin with `name`.
    pub(super) async fn metric(&self, name: &str) -> u64 {
        let (mut stream, mut page) = (self.dial(PROXY).await.unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        let name = format!("quorate_proxy_{name}");
        let series = page.lines().filter(|line| line.starts_with(&name));
        series
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
            .sum()
    }

    async fn transmit(&self, (host, connection): (u64, usize), bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut packet = Packet {
            host,
            dialler: self.host,
            connection,
            bytes: bytes.to_vec(),
        };
        let action = self.state().fault.as_ref().map(|fault| fault(&mut packet));
        match action {
            None | Some(Action::Pass) => {}
            Some(Action::Delay(delay)) => sleep(delay).await,
            Some(Action::Stall) => pending().await,
            Some(Action::Reset) => return Err(io::ErrorKind::ConnectionRefused.into()),
        }
        Ok(packet.bytes)
    }

    async fn relay(
        self,
        link: (u64, usize),
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && let Ok(bytes) = self.transmit(link, &buffer[..length]).await
            && to.write_all(&bytes).await.is_ok()
        {}
        let _ = to.shutdown().await;
    }
}

/// Unlike [`Action::Delay`], this does not hold up the packets that follow.
async fn delay(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    latency: Duration,
    is_dropped: impl Fn() -> bool + Send + 'static,
) {
    let (sender, mut in_flight) = unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        loop {
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let length = if is_dropped() { 0 } else { length };
            if sender
                .send((Instant::now() + latency, buffer[..length].to_vec()))
                .is_err()
                || length == 0
            {
                return;
            }
        }
    });
    while let Some((due, bytes)) = in_flight.recv().await {
        sleep_until(due).await;
        if to.write_all(&bytes).await.is_err() {
            break;
        }
    }
    let _ = to.shutdown().await;
}

impl Network for MemoryNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let (name, port) = address.rsplit_once(':').unwrap();
        let by_name = || {
            Some(SocketAddr::from((
                [127, 0, 1, *self.state().names.get(name)?],
                port.parse().ok()?,
            )))
        };
        let socket = address.parse().ok().or_else(by_name);
        let is_delayed = self.host.is_none() && address.parse::<SocketAddr>().is_err();
        let delay = Some(self.state().lookup_delay).filter(|delay| is_delayed && !delay.is_zero());
        Box::pin(async move {
            if let Some(delay) = delay {
                sleep(delay).await;
            }
            Ok(vec![socket.ok_or(io::ErrorKind::NotFound)?])
        })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let socket = self.resolve(address).await?[0];
            let (near, mut far) = duplex(PACKET_BYTES_MAX);
            if let SocketAddr::V4(to) = socket
                && to.port() == CLIENT_PORT
            {
                self.state().connections += 1;
                let link = (to.ip().octets()[3].into(), self.last_connection());
                self.transmit(link, &[]).await?;
                let (inner, outer) = duplex(PACKET_BYTES_MAX);
                let (client, server) = (split(std::mem::replace(&mut far, outer)), split(inner));
                tokio::spawn(self.clone().relay(link, client.0, server.1));
                tokio::spawn(self.clone().relay(link, server.0, client.1));
            }
            if !self.latency.is_zero() {
                sleep(2 * self.latency).await;
                let (inner, outer) = duplex(PACKET_BYTES_MAX);
                let (client, server) = (split(std::mem::replace(&mut far, outer)), split(inner));
                let own = self.clone();
                let is_dropped = move || own.state().dropped == Some((own.host, socket));
                tokio::spawn(delay(client.0, server.1, self.latency, is_dropped));
                tokio::spawn(delay(server.0, client.1, self.latency, || false));
            }
            let accepted = self
                .state()
                .listeners
                .get(&socket)
                .and_then(|listener| listener.send(far).ok());
            accepted.ok_or(io::ErrorKind::ConnectionRefused)?;
            Ok(Stream::new(near))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
        let socket = SocketAddr::from((self.host.map_or([127, 0, 0, 1], |host| [127, 0, 1, host]), port));
        let (dials, accepted) = unbounded_channel();
        self.state().listeners.insert(socket, dials);
        Box::pin(async move { Ok(Listener::new(MemoryListener(socket, accepted))) })
    }
}

struct MemoryListener(SocketAddr, UnboundedReceiver<DuplexStream>);

impl Listen for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            match self.1.recv().await {
                Some(stream) => Ok(Stream::new(stream)),
                None => pending().await,
            }
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.0.to_string())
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

//! The hosts' view of the network, and the test's controls.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use quorate_host::{BoxFuture, Listener, Network, Pipes, Stream};
use tokio::io::{duplex, split};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use crate::relay::{Action, BUFFER_BYTES, Faults, Flow, INITIAL_WINDOW_BYTES, Uplink};

/// How names resolve and how connections open. A change affects only later lookups and dials.
#[derive(Default)]
pub struct Settings {
    /// The addresses of each host name.
    pub dns: BTreeMap<String, Vec<IpAddr>>,
    /// How long the lookup of a host name takes.
    pub lookup_delay: Duration,
    /// How long a dial takes after the listener has its connection, as for a TLS handshake.
    pub handshake_delay: Duration,
    /// Pairs of source and destination address between which new connections hang.
    pub blocked: BTreeSet<(IpAddr, IpAddr)>,
    /// Whether a listener learns where a connection comes from.
    pub reports_sources: bool,
    /// If set, all connections appear to come from this address, as behind a NAT gateway.
    pub nat_source: Option<IpAddr>,
    /// If set, connections to other ports are plain pipes. Those cost less CPU time, but nothing can delay,
    /// count or cut them once they are open.
    pub relayed_ports: Option<&'static [u16]>,
    /// If set, a pipe buffers this many bytes, and a relay reads them at once.
    pub packet_bytes: Option<usize>,
}

impl Settings {
    fn is_relayed(&self, address: SocketAddr) -> bool {
        self.relayed_ports
            .is_none_or(|ports| ports.contains(&address.port()))
    }
}

/// Clones share the network. A host's number is the last byte of its IP address.
#[derive(Clone, Default)]
pub struct TestNetwork {
    ip: Option<IpAddr>,
    pipes: Arc<Pipes>,
    faults: Arc<Faults>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    settings: Settings,
    crashed: BTreeSet<usize>,
    dial_counts: BTreeMap<SocketAddr, usize>,
    last_connection: usize,
    relays: Vec<(Flow, AbortHandle)>,
}

impl TestNetwork {
    /// A network with the default [`Settings`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Locks the settings, to change them.
    pub fn settings(&self) -> MappedMutexGuard<'_, Settings> {
        MutexGuard::map(self.state.lock(), |state| &mut state.settings)
    }

    /// The network as the host with this address uses it.
    pub fn at(&self, ip: IpAddr) -> Self {
        Self {
            ip: Some(ip),
            ..self.clone()
        }
    }

    /// Holds the bytes and closes of the matching flows until a later call unblocks them. Replaces the
    /// previous rule.
    pub fn block(&self, is_blocked: impl Fn(Flow) -> bool + Send + 'static) {
        self.faults
            .change(|rules| rules.is_blocked = Some(Box::new(is_blocked)));
    }

    /// Ends the rule of [`Self::block`].
    pub fn unblock_all(&self) {
        self.faults.change(|rules| rules.is_blocked = None);
    }

    /// Holds or releases the bytes of the connections to `address`, in both directions. A close still passes.
    pub fn freeze(&self, address: &str, is_frozen: bool) {
        let address = self.known(address);
        self.faults.change(|rules| match is_frozen {
            true => _ = rules.frozen.insert(address),
            false => _ = rules.frozen.remove(&address),
        });
    }

    /// From now on, a connection breaks when its bytes have been held for this long.
    pub fn break_blocked_after(&self, limit: Duration) {
        self.faults.change(|rules| rules.breaks_after = Some(limit));
    }

    /// Delays each write and close, which later ones cannot overtake. Unlike those of [`Action::Delay`], these delays
    /// overlap. Replaces the previous rule.
    pub fn delay(&self, delay_of: impl Fn(Flow) -> Duration + Send + 'static) {
        self.faults
            .change(|rules| rules.delay_of = Some(Box::new(delay_of)));
    }

    /// Limits the total outgoing bandwidth of `host`. Each busy connection queues up to one buffer.
    pub fn limit_bandwidth(&self, host: usize, bytes_per_second: f64) {
        let uplink = Uplink {
            host,
            bytes_per_second,
            busy_until: Instant::now(),
        };
        self.faults.change(|rules| rules.uplink = Some(uplink));
    }

    /// Calls `fault` for each dial, with no bytes, and for each write, whose bytes it may change. Replaces
    /// the previous fault.
    pub fn set_fault(&self, fault: impl Fn(Flow, &mut Vec<u8>) -> Action + Send + 'static) {
        self.faults.change(|rules| rules.fault = Some(Box::new(fault)));
    }

    /// Cuts the connections to `address`; new ones are accepted.
    pub fn disconnect(&self, address: &str) {
        let address = self.known(address);
        self.cut(|flow| flow.address == address);
    }

    /// Cuts the connections to `address`, and refuses new ones until something listens there again.
    pub fn kill(&self, address: &str) {
        drop(self.pipes.listen(self.known(address).to_string()));
        self.disconnect(address);
    }

    /// Cuts the connections from and to `host` and refuses new ones, although its tasks keep running.
    pub fn crash(&self, host: usize) {
        self.state.lock().crashed.insert(host);
        self.cut(|flow| flow.touches(host));
    }

    /// Lets the hosts of [`Self::crash`] connect again.
    pub fn reconnect(&self) {
        self.state.lock().crashed.clear();
    }

    /// How often `address` has been dialled, with or without success.
    pub fn dial_count(&self, address: &str) -> usize {
        let address = self.known(address);
        self.state.lock().dial_counts.get(&address).copied().unwrap_or(0)
    }

    /// The highest [`Flow::connection`] so far.
    pub fn last_connection(&self) -> usize {
        self.state.lock().last_connection
    }

    /// The number of relayed connections that are open in at least one direction.
    pub fn connection_count(&self) -> usize {
        let relays = &mut self.state.lock().relays;
        relays.retain(|(_, relay)| !relay.is_finished());
        relays.len()
    }

    fn cut(&self, is_cut: impl Fn(Flow) -> bool) {
        for (flow, relay) in &self.state.lock().relays {
            if is_cut(*flow) {
                relay.abort();
            }
        }
    }

    fn look_up(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = address.parse() {
            return Ok(vec![address]);
        }
        let (name, port) = split_port(address)?;
        let ips = self.settings().dns.get(name).cloned();
        let unknown = || io::Error::new(io::ErrorKind::NotFound, "failed to lookup address information");
        let ips = ips.ok_or_else(unknown)?;
        Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    fn known(&self, address: &str) -> SocketAddr {
        self.look_up(address).expect("a known address")[0]
    }

    fn count_dial(&self, address: SocketAddr) -> Flow {
        let mut state = self.state.lock();
        *state.dial_counts.entry(address).or_default() += 1;
        if state.settings.is_relayed(address) {
            state.last_connection += 1;
        }
        Flow {
            caller: self.ip.map_or(usize::MAX, host_number),
            callee: host_number(address.ip()),
            address,
            connection: state.last_connection,
            is_response: false,
            bytes: 0,
        }
    }

    fn connect(&self, flow: Flow) -> io::Result<Stream> {
        let state = &mut *self.state.lock();
        if state.crashed.iter().any(|host| flow.touches(*host)) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let settings = &state.settings;
        let source = settings
            .nat_source
            .or(self.ip)
            .filter(|_| settings.reports_sources);
        let source = source.map(|ip| SocketAddr::new(ip, 40_000));
        let buffer_bytes = settings.packet_bytes.unwrap_or(BUFFER_BYTES);
        let callee = self
            .pipes
            .connect(&flow.address.to_string(), source, buffer_bytes)?;
        if !settings.is_relayed(flow.address) {
            return Ok(Stream::new(callee));
        }
        let (dialled, caller) = duplex(buffer_bytes);
        let ((from_caller, to_caller), (from_callee, to_callee)) = (split(caller), split(callee));
        let response = Flow {
            is_response: true,
            ..flow
        };
        let window = settings.packet_bytes.unwrap_or(INITIAL_WINDOW_BYTES);
        let faults = Arc::clone(&self.faults);
        let task = tokio::spawn(async move {
            tokio::join!(
                faults.relay(flow, from_caller, to_callee, window),
                faults.relay(response, from_callee, to_caller, window)
            )
        });
        state.relays.push((flow, task.abort_handle()));
        Ok(Stream::new(dialled))
    }
}

impl Network for TestNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            if address.parse::<SocketAddr>().is_err() {
                let delay = self.settings().lookup_delay;
                wait(delay).await;
            }
            self.look_up(address)
        })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let address = self.resolve(address).await?[0];
            let flow = self.count_dial(address);
            if !self.faults.passes(flow, &mut Vec::new()).await {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let is_blocked = |from| self.settings().blocked.contains(&(from, address.ip()));
            if self.ip.is_some_and(is_blocked) {
                return pending().await;
            }
            let stream = self.connect(flow)?;
            let handshake = self.settings().handshake_delay;
            wait(handshake).await;
            Ok(stream)
        })
    }

    /// A host listens on its own IP address. Without a host, a name that DNS lacks gets a new address.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let (name, port) = split_port(address)?;
            let ip = self.ip.or_else(|| name.parse().ok()).unwrap_or_else(|| {
                let dns = &mut self.settings().dns;
                let host = u8::try_from(dns.len() + 1).expect("fewer than 255 names");
                let unused = IpAddr::from([127, 0, 2, host]);
                dns.entry(name.to_owned()).or_insert(vec![unused])[0]
            });
            Ok(self.pipes.listen(SocketAddr::new(ip, port).to_string()))
        })
    }
}

fn host_number(ip: IpAddr) -> usize {
    match ip {
        IpAddr::V4(ip) => ip.octets()[3].into(),
        IpAddr::V6(ip) => ip.octets()[15].into(),
    }
}

fn split_port(address: &str) -> io::Result<(&str, u16)> {
    let (name, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    Ok((name, port.parse().map_err(io::Error::other)?))
}

/// Unlike `sleep`, this does not yield for a delay of zero.
async fn wait(delay: Duration) {
    if !delay.is_zero() {
        sleep(delay).await;
    }
}

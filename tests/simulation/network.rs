//! The simulated network, with more realistic connection failures than the simulator's own.
//!
//! The simulator refuses a dial into a partition, which a liveness (crash detection) link would take as proof
//! of a crash. Here such a dial hangs, as on a real network, and a dial to a live host whose process is dead
//! is refused. Liveness links can also be broken separately from other traffic.
//!
//! There is no retransmission. A segment lost in a partition is gone, and its connection hangs until one side
//! gives up, as behind a firewall that has dropped its state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate::{MemberConfig, MemberName};
use quorate_host::{BoxFuture, Listen, Listener, Network, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::{TcpListener, TcpStream};

use crate::bad_links::{BadLinks, ImpairedStream};

const LIVENESS_PORT: u16 = 2382;
const PEER_PORT: u16 = 2380;
/// The maximum number of bytes that one connection can queue on a congested link.
const QUEUED_BYTES_MAX: usize = 16 * 1024;
/// How often a blocked connection checks whether its fault still applies.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REFUSAL_LATENCY: Duration = Duration::from_millis(1);

pub(crate) fn member_config(name: &str, host: &str) -> MemberConfig {
    MemberConfig {
        name: MemberName::new(name).expect("a valid name"),
        client_address: format!("{host}:2379"),
        peer_address: format!("{host}:{PEER_PORT}"),
        liveness_address: format!("{host}:{LIVENESS_PORT}"),
    }
}

/// A fault on the liveness links that one host dials to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkFault {
    /// All bytes are dropped, and dials hang.
    Silent,
    /// Established links are reset and new ones are refused, although the process is alive.
    Refused,
}

#[derive(Debug, Default)]
struct State {
    /// The liveness link faults, by dialling host and dialled host.
    link_faults: BTreeMap<(IpAddr, IpAddr), LinkFault>,
    /// The partitioned pairs of hosts, stored in both orders. Dials between them hang.
    cut: BTreeSet<(IpAddr, IpAddr)>,
    /// The number of cuts so far. A failed dial is retried if a new cut happened during it.
    cut_count: u64,
    /// Live hosts whose process is not running.
    without_process: BTreeSet<IpAddr>,
    congested: Option<CongestedLink>,
    bad_links: BadLinks,
    /// The round trips between distant hosts, stored in both orders. A refused dial takes that long.
    round_trips: BTreeMap<(IpAddr, IpAddr), Duration>,
    /// Replaces the source address of new liveness links, as a NAT gateway does.
    source: Option<IpAddr>,
    /// The host names that lead to another machine than the one of that name.
    names: BTreeMap<String, IpAddr>,
}

/// A bandwidth-limited link that carries all calls from one host to its peers.
#[derive(Debug)]
struct CongestedLink {
    host: IpAddr,
    bytes_per_second: u32,
    /// The simulated time at which the link has sent all queued bytes.
    busy_until: Duration,
}

/// The current network faults, shared by all hosts and the fault injector.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkFaults(Arc<Mutex<State>>);

impl NetworkFaults {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(crate) fn set_link_fault(&self, from: IpAddr, to: IpAddr, fault: LinkFault) {
        self.lock().link_faults.insert((from, to), fault);
    }

    pub(crate) fn bad_links(&self) -> BadLinks {
        self.lock().bad_links.clone()
    }

    pub(crate) fn set_round_trip(&self, one: IpAddr, other: IpAddr, round_trip: Duration) {
        self.lock()
            .round_trips
            .extend([((one, other), round_trip), ((other, one), round_trip)]);
    }

    pub(crate) fn set_name(&self, name: &str, machine: IpAddr) {
        self.lock().names.insert(name.to_owned(), machine);
    }

    pub(crate) fn fake_source_ip(&self, source: IpAddr) {
        self.lock().source = Some(source);
    }

    pub(crate) fn clear_link_faults(&self) {
        self.lock().link_faults.clear();
    }

    pub(crate) fn limit_bandwidth(&self, host: IpAddr, bytes_per_second: u32) {
        self.lock().congested = Some(CongestedLink {
            host,
            bytes_per_second,
            busy_until: Duration::ZERO,
        });
    }

    pub(crate) fn clear_bandwidth_limit(&self) {
        self.lock().congested = None;
    }

    /// Queues `bytes` if the link is congested, and returns how long they take to leave.
    fn enqueue(&self, from: IpAddr, to: SocketAddr, bytes: usize) -> Option<Duration> {
        let mut state = self.lock();
        let link = state.congested.as_mut();
        let link = link.filter(|link| link.host == from && to.port() == PEER_PORT)?;
        let now = turmoil::sim_elapsed()?;
        link.busy_until =
            link.busy_until.max(now) + Duration::from_secs(bytes as u64) / link.bytes_per_second;
        Some(link.busy_until - now)
    }

    pub(crate) fn cut(&self, one: IpAddr, other: IpAddr) {
        let mut state = self.lock();
        state.cut_count += 1;
        state.cut.extend([(one, other), (other, one)]);
    }

    pub(crate) fn heal(&self, one: IpAddr, other: IpAddr) {
        let mut state = self.lock();
        state.cut.remove(&(one, other));
        state.cut.remove(&(other, one));
    }

    pub(crate) fn set_running(&self, host: IpAddr, runs: bool) {
        let mut state = self.lock();
        if runs {
            state.without_process.remove(&host);
        } else {
            state.without_process.insert(host);
        }
    }

    fn link_fault(&self, from: IpAddr, to: SocketAddr) -> Option<LinkFault> {
        if to.port() != LIVENESS_PORT {
            return None;
        }
        self.lock().link_faults.get(&(from, to.ip())).copied()
    }
}

pub(crate) struct SimNetwork {
    pub(crate) host: String,
    pub(crate) net_faults: NetworkFaults,
}

impl SimNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<(IpAddr, TcpStream)> {
        let from = turmoil::lookup(self.host.as_str());
        loop {
            let fault = self.net_faults.link_fault(from, to);
            let (is_cut, cut_count, has_no_process) = {
                let state = self.net_faults.lock();
                let is_cut = state.cut.contains(&(from, to.ip()));
                (is_cut, state.cut_count, state.without_process.contains(&to.ip()))
            };
            if is_cut || fault == Some(LinkFault::Silent) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            if has_no_process || fault == Some(LinkFault::Refused) {
                let round_trip = self.net_faults.lock().round_trips.get(&(from, to.ip())).copied();
                sleep(round_trip.unwrap_or(REFUSAL_LATENCY)).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            match TcpStream::connect(to).await {
                Ok(stream) => return Ok((from, stream)),
                // The simulator also reports an error for a dial that was lost in a partition.
                Err(_) if self.net_faults.lock().cut_count != cut_count => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let malformed = || {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{address} is not an address"),
        )
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    Ok((host, port.parse().map_err(|_| malformed())?))
}

impl Network for SimNetwork {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let (host, port) = split(address)?;
            let moved = self.net_faults.lock().names.get(host).copied();
            let ip = moved
                .or(host.parse().ok())
                .unwrap_or_else(|| turmoil::lookup(host));
            Ok(vec![SocketAddr::new(ip, port)])
        })
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let to = self.resolve(address).await?[0];
            let (from, inner) = self.connect(to).await?;
            let net_faults = self.net_faults.clone();
            Ok(Stream::new(FaultyStream {
                inner: net_faults.bad_links().wrap(inner, from, to.ip()),
                from,
                to,
                net_faults,
                poll_timer: None,
                queued: None,
                broken: false,
            }))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let (_, port) = split(address)?;
            let listener = TcpListener::bind(("0.0.0.0", port)).await?;
            Ok(Listener::new(SimListener(listener, self.net_faults.clone())))
        })
    }
}

struct SimListener(TcpListener, NetworkFaults);

impl Listen for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        Box::pin(async move {
            let (stream, mut source) = self.0.accept().await?;
            let own_ip = stream.local_addr()?.ip();
            let stream = self.1.bad_links().wrap(stream, own_ip, source.ip());
            if self.0.local_addr()?.port() != LIVENESS_PORT {
                return Ok(Stream::new(stream));
            }
            source.set_ip(self.1.lock().source.unwrap_or(source.ip()));
            Ok(Stream::new(stream).coming_from(source))
        })
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.0.local_addr()?.to_string())
    }
}

/// A dialled connection that is subject to liveness link faults and to congestion.
struct FaultyStream {
    inner: ImpairedStream<TcpStream>,
    from: IpAddr,
    to: SocketAddr,
    net_faults: NetworkFaults,
    poll_timer: Option<Pin<Box<Sleep>>>,
    /// The length of the write that waits in the queue of a congested link, and a timer for its departure.
    queued: Option<(usize, Pin<Box<Sleep>>)>,
    /// Whether a fault has dropped bytes, so that the connection must be reset when the fault ends.
    broken: bool,
}

impl FaultyStream {
    /// Returns pending or an error while a fault applies, and `None` if bytes may pass.
    fn blocked(&mut self, cx: &mut Context<'_>) -> Option<Poll<io::Error>> {
        if self.to.port() != LIVENESS_PORT {
            return None;
        }
        let fault = self.net_faults.link_fault(self.from, self.to);
        if fault == Some(LinkFault::Refused) || (self.broken && fault.is_none()) {
            return Some(Poll::Ready(io::ErrorKind::ConnectionReset.into()));
        }
        // A fault may begin or end while a task waits here, so poll again periodically.
        self.schedule_poll(cx);
        fault?;
        self.broken = true;
        Some(Poll::Pending)
    }

    /// Waits until the link has capacity, and returns how many of `bytes` may be written.
    fn poll_capacity(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<usize> {
        if self.queued.is_none() {
            let length = bytes.min(QUEUED_BYTES_MAX);
            let wait = self.net_faults.enqueue(self.from, self.to, length);
            self.queued = wait.map(|wait| (length, Box::pin(sleep(wait))));
        }
        let Some((length, leaves)) = &mut self.queued else {
            return Poll::Ready(bytes);
        };
        ready!(leaves.as_mut().poll(cx));
        let length = bytes.min(*length);
        self.queued = None;
        Poll::Ready(length)
    }

    fn schedule_poll(&mut self, cx: &mut Context<'_>) {
        let poll_timer = self
            .poll_timer
            .get_or_insert_with(|| Box::pin(sleep(POLL_INTERVAL)));
        while poll_timer.as_mut().poll(cx).is_ready() {
            poll_timer.set(sleep(POLL_INTERVAL));
        }
    }
}

impl AsyncRead for FaultyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.blocked(cx) {
            Some(Poll::Ready(error)) => Poll::Ready(Err(error)),
            Some(Poll::Pending) => Poll::Pending,
            None => Pin::new(&mut self.inner).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for FaultyStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.blocked(cx) {
            Some(Poll::Ready(error)) => Poll::Ready(Err(error)),
            // Accept the bytes and drop them.
            Some(Poll::Pending) => Poll::Ready(Ok(bytes.len())),
            None => {
                let length = ready!(self.poll_capacity(cx, bytes.len()));
                Pin::new(&mut self.inner).poll_write(cx, &bytes[..length])
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

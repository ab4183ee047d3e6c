//! The liveness link to one peer: dials, exchanges hellos, probes, and redials.
//!
//! Every event goes to the [`PeerTable`] in order. After a break, the same address is redialled at once,
//! and again within milliseconds if it does not respond. Only that address can prove a crash: by refusing the
//! connection, or by responding as a new process. [`super::evidence`] interprets the events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::{Network, Stream, entropy};
use quorate_types::{ClusterId, Member, NodeId};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::ProcessIdentity;
use super::evidence::{LinkEvent, ProcessChange};
use super::hello::{self, FRAME_BYTES, Frame, HELLO_BYTES, send};
use super::outage_log::OutageLog;
use super::peer_table::PeerTable;
use super::release::Release;

/// The probe interval for peers other than the leader. Their probes only measure the round trip.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// A link without a probe response for this long is closed and redialled. That proves nothing about the peer.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A slower lookup or dial continues in the background, and a later attempt takes it over.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// The exchange of hellos gets the dial's timeout, doubled after each late one, up to this factor.
const HELLO_FACTOR_MAX: u32 = 4;
/// The timeout of the first dial after a break, plus a few round trips. It doubles with each further dial.
/// Linux silently drops a SYN that arrives while a dying process's listener is being closed, and resends it
/// only after a second. Without this short timeout, one crash in fifty was detected only after
/// [`DIAL_TIMEOUT`].
const DIAL_TIMEOUT_AFTER_BREAK: Duration = Duration::from_millis(10);
/// The round trips added to that timeout: one for the connection, one for the handshake, and a margin.
const ROUND_TRIPS_AFTER_BREAK: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Maintains the link to `peer` until `stop`. If its address in `members` changes, an established link stays,
/// and the next one uses the new address.
pub(crate) async fn maintain_link(
    peer: Member,
    members: watch::Receiver<Vec<Member>>,
    me: ProcessIdentity,
    network: Arc<dyn Network>,
    peer_table: Arc<PeerTable>,
    stop: CancellationToken,
) {
    let mut link = LivenessLink {
        peer,
        members,
        me,
        network,
        peer_table,
        other_replica: None,
        hello_factor: 1,
        failures: Vec::new(),
        outage_log: OutageLog::default(),
    };
    tokio::select! {
        () = link.run() => {}
        () = stop.cancelled() => {}
    }
}

struct LivenessLink {
    peer: Member,
    members: watch::Receiver<Vec<Member>>,
    me: ProcessIdentity,
    network: Arc<dyn Network>,
    peer_table: Arc<PeerTable>,
    /// The other replica that last responded at the peer's address, so that it is logged only once.
    other_replica: Option<(ClusterId, NodeId)>,
    hello_factor: u32,
    /// Why each step of the current round has failed.
    failures: Vec<String>,
    outage_log: OutageLog,
}

impl LivenessLink {
    async fn run(&mut self) {
        let (mut pause, mut dial_timeout) = (PAUSE_MIN, DIAL_TIMEOUT);
        loop {
            if self.dial_each_address(dial_timeout).await {
                // An established link broke. Redial at once to find out why.
                (pause, dial_timeout) = (PAUSE_MIN, self.first_dial_timeout());
                continue;
            }
            self.failures.dedup();
            let why = self.failures.join(", ");
            self.outage_log.record_failure(&self.peer, &why);
            self.peer_table.record_failed_dial(self.peer.node, why);
            sleep(pause.mul_f64(0.5 + entropy::random_fraction())).await;
            pause = (pause * 2).min(PAUSE_MAX);
            dial_timeout = (dial_timeout * 2).min(DIAL_TIMEOUT);
        }
    }

    fn first_dial_timeout(&self) -> Duration {
        let round_trip = self
            .peer_table
            .peer(self.peer.node)
            .round_trip
            .unwrap_or_default();
        (DIAL_TIMEOUT_AFTER_BREAK + round_trip * ROUND_TRIPS_AFTER_BREAK).min(DIAL_TIMEOUT)
    }

    /// Tries each address once, for at most `dial_timeout`. Returns true if a link was established and has
    /// ended. Unverified IP addresses of the peer come last, so that a working host name is never bypassed.
    async fn dial_each_address(&mut self, dial_timeout: Duration) -> bool {
        self.failures.clear();
        let broken = self.peer_table.broken_address(self.peer.node);
        if let Some(address) = broken
            && self.try_address(address, dial_timeout).await
        {
            return true;
        }
        self.refresh_addresses();
        // A slow lookup must not delay the next dial of the broken address.
        let resolved = within(dial_timeout, self.network.resolve(&self.peer.liveness_address)).await;
        let resolved = resolved.unwrap_or_else(|error| {
            self.failures.push(format!("DNS: {error}"));
            Vec::new()
        });
        for address in &resolved {
            if self.try_address(*address, dial_timeout).await {
                return true;
            }
        }
        for hint in self.peer_table.peer_ips.hints(&self.peer) {
            if broken != Some(hint) && !resolved.contains(&hint) && self.try_hint(hint, dial_timeout).await {
                return true;
            }
        }
        false
    }

    /// Like [`Self::try_address`], but a failure is no evidence: the address may never have been the peer's.
    async fn try_hint(&mut self, address: SocketAddr, dial_timeout: Duration) -> bool {
        // `dial_place` dials a resolved address; the host name is only for TLS verification.
        let dialing = self.network.dial_place(address, &self.peer.liveness_address);
        let Ok(Ok(mut stream)) = timeout(dial_timeout, dialing).await else {
            return false;
        };
        let Ok(remote) = self.handshake(&mut stream, dial_timeout).await else {
            return false;
        };
        if !self.is_peer(&remote) || !self.admit(&remote) {
            return false;
        }
        tracing::info!(peer = %self.peer, %address, "reached the peer at an address that its host name does not resolve to");
        self.serve(stream, remote, address).await;
        true
    }

    fn is_peer(&self, remote: &ProcessIdentity) -> bool {
        remote.cluster == self.me.cluster && remote.node == self.peer.node
    }

    fn refresh_addresses(&mut self) {
        let members = self.members.borrow();
        if let Some(now) = members.iter().find(|member| member.node == self.peer.node) {
            self.peer = self.peer_table.moves.moved(now).unwrap_or_else(|| now.clone());
        }
    }

    /// Dials one address, and serves the link until it ends. Returns whether it was established.
    async fn try_address(&mut self, address: SocketAddr, dial_timeout: Duration) -> bool {
        let dialing = self.network.dial_place(address, &self.peer.liveness_address);
        let mut stream = match within(dial_timeout, dialing).await {
            Ok(stream) => stream,
            Err(error) => {
                self.record(match error.kind() {
                    io::ErrorKind::ConnectionRefused => LinkEvent::Refused(address),
                    _ => LinkEvent::Unanswered,
                });
                self.failures.push(format!("{address}: {error}"));
                return false;
            }
        };
        let remote = match self.handshake(&mut stream, dial_timeout).await {
            Ok(remote) => remote,
            Err(error) => {
                if error.kind() == io::ErrorKind::TimedOut {
                    self.record(LinkEvent::Unanswered);
                }
                self.failures
                    .push(format!("{address}: connected, but the handshake failed: {error}"));
                return false;
            }
        };
        if !self.is_peer(&remote) {
            self.failures.push(match remote.cluster == self.me.cluster {
                true => format!("{address}: node {} responds there", remote.node),
                false => format!(
                    "{address}: a replica of cluster {} responds there",
                    remote.cluster
                ),
            });
            let other_replica = Some((remote.cluster, remote.node));
            if std::mem::replace(&mut self.other_replica, other_replica) != other_replica {
                tracing::warn!(
                    peer = %self.peer, %address, node = remote.node.0, cluster = %remote.cluster,
                    "a different replica responded at this peer's liveness address; this is expected while the peer rejoins \
                     with an empty data directory, otherwise check the addresses"
                );
            }
            return false;
        }
        self.other_replica = None;
        if !self.admit(&remote) {
            return false;
        }
        self.serve(stream, remote, address).await;
        true
    }

    /// Checks the peer's release. A refused peer counts as absent, which is no evidence of a crash.
    fn admit(&mut self, remote: &ProcessIdentity) -> bool {
        if remote.release >= Release::PREVIOUS {
            self.peer_table.refused.remove(remote.node);
            return true;
        }
        let previous = Release::PREVIOUS;
        let why = format!(
            "its release is older than {previous}; upgrade through {previous}, or stop the whole cluster to upgrade it"
        );
        if self.peer_table.refused.insert(remote.node, remote.boot) {
            tracing::error!(peer = %self.peer, "refused a peer: {why}");
        }
        self.failures.push(why);
        false
    }

    async fn serve(&mut self, stream: Stream, remote: ProcessIdentity, address: SocketAddr) {
        self.hello_factor = 1;
        self.outage_log.record_success(&self.peer);
        // Mark the address as verified first, because recording the hello opens the gRPC connections.
        let _verified = self.peer_table.peer_ips.mark_verified(&self.peer, address);
        self.peer_table
            .record_handshake(self.peer.node, remote.feature_level_max);
        self.record(LinkEvent::Hello(remote.boot, address));
        let ended = self.probe_until_closed(stream).await;
        tracing::debug!(peer = %self.peer, %address, %ended, "liveness link ended");
        self.record(LinkEvent::Disconnected);
    }

    fn record(&self, event: LinkEvent) {
        match self.peer_table.observe(self.peer.node, event) {
            Some(ProcessChange::Died(boot)) => {
                tracing::info!(peer = %self.peer, %boot, "the peer's process is gone")
            }
            Some(ProcessChange::Returned(boot)) => {
                tracing::warn!(peer = %self.peer, %boot, "a peer that appeared to have crashed is responding again");
            }
            None => {}
        }
    }

    async fn handshake(
        &mut self,
        stream: &mut Stream,
        dial_timeout: Duration,
    ) -> io::Result<ProcessIdentity> {
        let exchange = async {
            send(stream, &hello::encode_hello(&self.me)).await?;
            let mut remote = [0; HELLO_BYTES];
            stream.read_exact(&mut remote).await?;
            hello::decode_hello(&remote).map_err(io::Error::other)
        };
        let remote = timeout(dial_timeout * self.hello_factor, exchange).await;
        remote.unwrap_or_else(|_| {
            self.hello_factor = (self.hello_factor * 2).min(HELLO_FACTOR_MAX);
            Err(io::ErrorKind::TimedOut.into())
        })
    }

    /// `fast_peer` names the peer that is probed more often (the leader), and its probe interval.
    fn probe_timer(&self, fast_peer: Option<(NodeId, Duration)>) -> Interval {
        let fast_peer = fast_peer.filter(|(node, _)| *node == self.peer.node);
        let mut timer = interval(fast_peer.map_or(PROBE_INTERVAL, |(_, period)| period.min(PROBE_INTERVAL)));
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        timer
    }

    async fn probe_until_closed(&self, mut stream: Stream) -> io::Error {
        let started = Instant::now();
        let mut heard = started;
        let mut fast_peer = self.peer_table.fast_peer();
        let mut probes = self.probe_timer(*fast_peer.borrow_and_update());
        let mut frame = [0; FRAME_BYTES];
        let mut filled = 0;
        loop {
            tokio::select! {
                biased;
                read = stream.read(&mut frame[filled..]) => match read {
                    Ok(0) => return io::ErrorKind::UnexpectedEof.into(),
                    Ok(bytes) => filled += bytes,
                    Err(error) => return error,
                },
                Ok(()) = fast_peer.changed() => probes = self.probe_timer(*fast_peer.borrow_and_update()),
                _ = probes.tick() => {
                    if heard.elapsed() > SILENCE_MAX {
                        return io::ErrorKind::TimedOut.into();
                    }
                    let probe = Frame::Probe(nanoseconds(started.elapsed()));
                    // In a partition, fewer than a hundred unacknowledged probes can fill the send buffer.
                    let time_left = SILENCE_MAX.saturating_sub(heard.elapsed());
                    match timeout(time_left, send(&mut stream, &hello::encode_frame(probe))).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => return error,
                        Err(_) => return io::ErrorKind::TimedOut.into(),
                    }
                }
            }
            if filled == FRAME_BYTES {
                filled = 0;
                heard = Instant::now();
                if let Some(Frame::ProbeResponse(sent_ns)) = hello::decode_frame(&frame) {
                    let took = started.elapsed().saturating_sub(Duration::from_nanos(sent_ns));
                    self.peer_table.record_round_trip(self.peer.node, took);
                }
            }
        }
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = timeout(limit, step).await;
    result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

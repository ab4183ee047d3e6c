//! Records the state of the liveness link (a connection that detects crashes) to each peer, and which peer
//! processes (identified by `BootId`) have connections open to this replica.
//!
//! [`PeerTable::is_dead`] needs both: evidence of a crash on our own link, such as a refused reconnect, and
//! no open connection from that process. Without the second rule, a firewall that rejects new connections to
//! a live leader would look like its crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_types::{BootId, Histogram, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use super::evidence::{CrashEvidence, LinkEvent, ProcessChange};
use crate::consensus::transport::moves::Moves;
use crate::consensus::transport::peer_ips::PeerIps;
use crate::consensus::transport::refused::RefusedPeers;
use crate::consensus::transport::stored_indexes::StoredIndexes;
use crate::consensus::transport::traffic::PeerTraffic;

/// The number of round-trip samples kept per peer. Their median adapts to a change within a minute.
const ROUND_TRIP_SAMPLES: usize = 64;
/// A process counts as live until the last probe that it answered is this old, which is two probe intervals.
pub(crate) const PROBE_TTL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct PeerTable {
    /// The IP addresses at which the peers were last seen.
    pub(crate) peer_ips: Arc<PeerIps>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) refused: Arc<RefusedPeers>,
    /// The last committed index that each peer is known to have synced to disk.
    pub(crate) stored_indexes: Arc<StoredIndexes>,
    pub(crate) traffic: PeerTraffic,
    state: Mutex<State>,
    version: watch::Sender<u64>,
    /// The peer that is probed more often than the others, and its interval.
    fast_peer: watch::Sender<Option<(NodeId, Duration)>>,
}

#[derive(Debug, Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    /// The number of connections that each peer process has open to this replica.
    open: BTreeMap<BootId, usize>,
}

#[derive(Debug, Default)]
struct Peer {
    evidence: CrashEvidence,
    round_trips: Vec<Duration>,
    last_response: Option<(BootId, Instant)>,
    feature_level_max: Option<u32>,
    totals: LinkTotals,
    /// Why the last round of dials has failed, until a link is up.
    dial_failure: Option<String>,
}

/// What the link to one peer has measured since this replica started.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct LinkTotals {
    /// The round trips of its probes.
    pub round_trips: Histogram,
    /// How often none of the peer's addresses could be reached.
    pub failed_dials: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkStatus {
    /// The process that the link is connected to, if it is up.
    pub(crate) connected_boot: Option<BootId>,
    pub(crate) round_trip: Option<Duration>,
    pub(crate) feature_level_max: Option<u32>,
}

impl PeerTable {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            peer_ips: Arc::default(),
            moves: Arc::default(),
            refused: Arc::default(),
            stored_indexes: Arc::default(),
            traffic: PeerTraffic::default(),
            state: Mutex::default(),
            version: watch::Sender::new(0),
            fast_peer: watch::Sender::new(None),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn notify(&self) {
        self.version.send_modify(|version| *version += 1);
    }

    /// Changes whenever evidence or an open connection comes or goes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    pub(crate) fn observe(&self, peer: NodeId, event: LinkEvent) -> Option<ProcessChange> {
        let change = self
            .state()
            .peers
            .entry(peer)
            .or_default()
            .evidence
            .observe(event);
        self.notify();
        change
    }

    /// The address of the broken link to `peer`. It is redialled first, because only it can prove a crash.
    pub(crate) fn broken_address(&self, peer: NodeId) -> Option<std::net::SocketAddr> {
        self.state().peers.get(&peer)?.evidence.broken_address()
    }

    pub(crate) fn record_round_trip(&self, peer: NodeId, took: Duration) {
        let mut state = self.state();
        let peer = state.peers.entry(peer).or_default();
        peer.last_response = peer.evidence.connected_boot().map(|boot| (boot, Instant::now()));
        let samples = &mut peer.round_trips;
        if samples.len() == ROUND_TRIP_SAMPLES {
            samples.remove(0);
        }
        samples.push(took);
        peer.totals.round_trips.record(took);
    }

    /// The fastest recent round trip to `peer`, which a busy host or a full link does not lengthen.
    pub(crate) fn distance(&self, peer: NodeId) -> Duration {
        let state = self.state();
        let fastest = state
            .peers
            .get(&peer)
            .and_then(|peer| peer.round_trips.iter().min());
        fastest.copied().unwrap_or_default()
    }

    pub(crate) fn record_failed_dial(&self, peer: NodeId, why: String) {
        let mut state = self.state();
        let peer = state.peers.entry(peer).or_default();
        peer.totals.failed_dials += 1;
        peer.dial_failure = Some(why);
    }

    /// Why the link to `peer` is down. `None` if it is up.
    pub(crate) fn why_unreachable(&self, peer: NodeId) -> Option<String> {
        let mut state = self.state();
        let peer = state.peers.entry(peer).or_default();
        let why = || {
            peer.dial_failure
                .clone()
                .unwrap_or_else(|| "no response yet".to_owned())
        };
        peer.evidence.connected_boot().is_none().then(why)
    }

    pub(crate) fn totals(&self, peer: NodeId) -> LinkTotals {
        self.state()
            .peers
            .get(&peer)
            .map(|peer| peer.totals)
            .unwrap_or_default()
    }

    /// When the process `boot` of `peer` last responded to a probe.
    pub(crate) fn last_response(&self, peer: NodeId, boot: BootId) -> Option<Instant> {
        let (responder, at) = self.state().peers.get(&peer)?.last_response?;
        (responder == boot).then_some(at)
    }

    /// The process of `peer` that is connected and responds to probes. It was running at some time within the
    /// last [`PROBE_TTL`].
    pub(crate) fn live_boot(&self, peer: NodeId) -> Option<BootId> {
        let state = self.state();
        let peer = state.peers.get(&peer)?;
        let (boot, received) = peer.last_response?;
        let probe_age = received.elapsed() + *peer.round_trips.last()?;
        (peer.evidence.connected_boot() == Some(boot) && probe_age < PROBE_TTL).then_some(boot)
    }

    /// Makes the link to this peer, and no other, send its probes at this interval.
    pub(crate) fn set_fast_probing(&self, peer: Option<(NodeId, Duration)>) {
        self.fast_peer.send_replace(peer);
    }

    pub(crate) fn fast_peer(&self) -> watch::Receiver<Option<(NodeId, Duration)>> {
        self.fast_peer.subscribe()
    }

    pub(crate) fn record_handshake(&self, peer: NodeId, feature_level_max: u32) {
        let mut state = self.state();
        let peer = state.peers.entry(peer).or_default();
        peer.feature_level_max = Some(feature_level_max);
        peer.dial_failure = None;
    }

    /// Records that process `boot` has a connection open to this replica, until the guard is dropped.
    pub(crate) fn track_connection(self: &Arc<Self>, boot: BootId) -> OpenConnection {
        *self.state().open.entry(boot).or_default() += 1;
        OpenConnection {
            peer_table: Arc::clone(self),
            boot,
        }
    }

    /// Whether process `boot` of `peer` has certainly ended.
    pub(crate) fn is_dead(&self, peer: NodeId, boot: BootId) -> bool {
        let state = self.state();
        let dead = state
            .peers
            .get(&peer)
            .is_some_and(|peer| peer.evidence.is_dead(boot));
        dead && !state.open.contains_key(&boot)
    }

    /// Whether `peer` does not respond, without evidence of a crash: it is frozen or unreachable, or its host
    /// is down.
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        let state = self.state();
        state
            .peers
            .get(&peer)
            .is_some_and(|peer| peer.evidence.is_silent())
    }

    pub(crate) fn peer(&self, peer: NodeId) -> LinkStatus {
        let state = self.state();
        let Some(peer) = state.peers.get(&peer) else {
            return LinkStatus {
                connected_boot: None,
                round_trip: None,
                feature_level_max: None,
            };
        };
        let mut sorted = peer.round_trips.clone();
        sorted.sort_unstable();
        LinkStatus {
            connected_boot: peer.evidence.connected_boot(),
            round_trip: sorted.get(sorted.len() / 2).copied(),
            feature_level_max: peer.feature_level_max,
        }
    }
}

/// Counts one incoming connection until it is dropped. See [`PeerTable::track_connection`].
#[derive(Debug)]
pub(crate) struct OpenConnection {
    peer_table: Arc<PeerTable>,
    boot: BootId,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut state = self.peer_table.state();
        if let Some(count) = state.open.get_mut(&self.boot) {
            *count -= 1;
            if *count == 0 {
                state.open.remove(&self.boot);
            }
        }
        drop(state);
        self.peer_table.notify();
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn an_open_connection_is_proof_of_life() {
        let peer_table = PeerTable::new();
        let (peer, boot) = (NodeId(1), BootId(7));
        let here = SocketAddr::from(([127, 0, 0, 1], 1));
        let [first, second] = [boot; 2].map(|boot| peer_table.track_connection(boot));
        for event in [
            LinkEvent::Hello(boot, here),
            LinkEvent::Disconnected,
            LinkEvent::Refused(here),
        ] {
            peer_table.observe(peer, event);
        }
        assert!(!peer_table.is_dead(peer, boot), "two connections are open");
        drop(first);
        assert!(!peer_table.is_dead(peer, boot), "one connection is open");
        let mut changes = peer_table.subscribe();
        changes.mark_unchanged();
        drop(second);
        assert!(
            changes.has_changed().expect("the table exists"),
            "closing the last connection notifies subscribers"
        );
        assert!(peer_table.is_dead(peer, boot));
        assert!(!peer_table.is_dead(peer, BootId(8)), "another process");
        assert!(!peer_table.is_dead(NodeId(2), boot), "another peer is unaffected");
    }

    #[test]
    fn the_median_round_trip_uses_only_the_latest_samples() {
        let peer_table = PeerTable::new();
        assert_eq!(peer_table.peer(NodeId(1)).round_trip, None);
        for ms in 1..=200 {
            peer_table.record_round_trip(NodeId(1), Duration::from_millis(ms));
        }
        assert_eq!(
            peer_table.peer(NodeId(1)).round_trip,
            Some(Duration::from_millis(169))
        );
    }
}

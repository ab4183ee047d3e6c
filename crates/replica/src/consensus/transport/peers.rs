//! The gRPC connections to the other replicas.
//!
//! There are three connections to each peer, so that neither a large transfer nor many clients can delay a
//! heartbeat: one for heartbeats, votes and other small calls, one for log entries and snapshots, and one for
//! forwarded requests. A fourth carries status reports for the web console. Each is dialled at first use and
//! again after each loss, or when [the wrong process responds](super::channel). A stream or a vote request lives until either side ends it or HTTP/2 pings find the
//! peer gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use quorate_host::{Network, channel_endpoint};
use quorate_types::limits::PEER_MESSAGE_BYTES_MAX;
use quorate_types::{Member, NodeId};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tonic::Request;
use tonic::metadata::MetadataMap;

use super::caller::{Caller, write_start_mark, write_stored_index};
use super::channel::PeerChannel;
use super::moves::Moves;
use super::stored_indexes::StoredIndexes;
use super::wire;
use super::wire::peer_client::PeerClient as WireClient;
use crate::consensus::raft::catch_ups::CatchUps;
use crate::consensus::raft::types::TypeConfig;
use crate::consensus::raft::workarounds::voter_log::VoterLog;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Peers {
    /// This replica's identity. `to` is set for each peer.
    pub(crate) me: Caller,
    network: Arc<dyn Network>,
    stored_indexes: Arc<StoredIndexes>,
    moves: Arc<Moves>,
    start_mark: watch::Receiver<Option<wire::LogMark>>,
    connected: Mutex<BTreeMap<NodeId, Arc<Peer>>>,
    /// Notified when an entry cannot be read for a peer, or a peer rejects a snapshot.
    pub(crate) damage_suspected: Arc<Notify>,
    pub(crate) catch_ups: Arc<CatchUps>,
}

pub(crate) struct Peer {
    pub(super) member: Member,
    metadata: MetadataMap,
    stored_indexes: Arc<StoredIndexes>,
    start_mark: watch::Receiver<Option<wire::LogMark>>,
    priority: WireClient<PeerChannel>,
    bulk: WireClient<PeerChannel>,
    forwarding: WireClient<PeerChannel>,
    reports: WireClient<PeerChannel>,
    /// The end of the peer's log, as reported with its last granted vote.
    voter_log: Mutex<Option<VoterLog>>,
    /// The latest term in which this replica has requested the peer's vote.
    vote_term: watch::Sender<u64>,
    /// The peer has reported that it does not need each new commit index at once.
    commit_can_wait: watch::Sender<bool>,
    /// Notified when the peer needs the current commit index once.
    pub(super) commit_needed: Arc<Notify>,
}

impl Peers {
    pub(crate) fn new(
        me: Caller,
        network: Arc<dyn Network>,
        stored_indexes: Arc<StoredIndexes>,
        moves: Arc<Moves>,
        start_mark: watch::Receiver<Option<wire::LogMark>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            me,
            network,
            stored_indexes,
            moves,
            start_mark,
            connected: Mutex::default(),
            damage_suspected: Arc::default(),
            catch_ups: Arc::default(),
        })
    }

    /// The connections to `member`. They are replaced when its address has changed.
    pub(crate) fn get(&self, member: &Member) -> Result<Arc<Peer>, tonic::transport::Error> {
        let moved = self.moves.moved(member);
        let member = moved.as_ref().unwrap_or(member);
        let mut connected = self.connected.lock();
        if let Some(peer) = connected.get(&member.node)
            && peer.member.peer_address == member.peer_address
        {
            return Ok(Arc::clone(peer));
        }
        let peer = Arc::new(Peer::new(self, member)?);
        connected.insert(member.node, Arc::clone(&peer));
        Ok(peer)
    }

    /// Closes the connections to a former member, once the calls on them have ended.
    pub(crate) fn remove(&self, node: NodeId) {
        let mut connected = self.connected.lock();
        connected.remove(&node);
    }

    /// Sends the current commit index to `follower` without [delay](super::commit_delay). The follower needs it
    /// to complete a request that it has forwarded.
    pub(crate) fn send_commit_index(&self, follower: NodeId) {
        let connected = self.connected.lock();
        if let Some(peer) = connected.get(&follower) {
            peer.commit_needed.notify_one();
        }
    }

    pub(crate) fn network(&self) -> Arc<dyn Network> {
        Arc::clone(&self.network)
    }

    /// Opens the connections that a failover needs, ahead of their first use.
    pub(crate) async fn connect(self: Arc<Self>, member: Member) {
        let Ok(peer) = self.get(&member) else {
            return;
        };
        for mut client in [
            peer.priority_client(),
            peer.bulk_client(),
            peer.forwarding_client(),
        ] {
            let request = peer.request(wire::IdentifyRequest {
                name: member.name.to_string(),
            });
            // Only the connection matters. If it has failed, the next call reports that.
            let _ = timeout(CONNECT_TIMEOUT, client.identify(request)).await;
        }
    }
}

/// A client for the peer service at `address`, over a connection of its own.
pub(crate) fn dial(
    address: &str,
    network: &Arc<dyn Network>,
) -> Result<WireClient<PeerChannel>, tonic::transport::Error> {
    let endpoint = channel_endpoint(address, CONNECT_TIMEOUT)?;
    Ok(WireClient::new(PeerChannel::new(endpoint, Arc::clone(network)))
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX))
}

impl Peer {
    fn new(peers: &Peers, member: &Member) -> Result<Self, tonic::transport::Error> {
        let mut metadata = MetadataMap::new();
        Caller {
            to: member.node,
            ..peers.me
        }
        .write(&mut metadata);
        let dial = || dial(&member.peer_address, &peers.network);
        Ok(Self {
            member: member.clone(),
            metadata,
            stored_indexes: Arc::clone(&peers.stored_indexes),
            start_mark: peers.start_mark.clone(),
            priority: dial()?,
            bulk: dial()?,
            forwarding: dial()?,
            reports: dial()?,
            voter_log: Mutex::default(),
            vote_term: watch::Sender::new(0),
            commit_can_wait: watch::Sender::new(false),
            commit_needed: Arc::default(),
        })
    }

    pub(super) fn record_vote(&self, request: &VoteRequest<TypeConfig>, response: &VoteResponse<TypeConfig>) {
        if let Some(voter_log) = VoterLog::new(request, response) {
            *self.voter_log.lock() = Some(voter_log);
        }
    }

    pub(super) fn set_commit_can_wait(&self, can_wait: bool) {
        self.commit_can_wait
            .send_if_modified(|old| std::mem::replace(old, can_wait) != can_wait);
    }

    pub(super) fn commit_can_wait(&self) -> watch::Receiver<bool> {
        self.commit_can_wait.subscribe()
    }

    /// Notes an election in `term`, and waits until this replica starts a later one.
    pub(super) async fn wait_for_later_election(&self, term: u64) {
        self.vote_term.send_modify(|latest| *latest = term.max(*latest));
        let _ = self.vote_term.subscribe().wait_for(|latest| *latest > term).await;
    }

    pub(super) fn voter_log(&self) -> Option<VoterLog> {
        *self.voter_log.lock()
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata.clone();
        // Send the last committed index that the peer is known to have synced, so it can detect lost data.
        let stored_index = self.stored_indexes.get(self.member.node);
        write_stored_index(stored_index, request.metadata_mut());
        if let Some(mark) = *self.start_mark.borrow() {
            write_start_mark(mark, request.metadata_mut());
        }
        request
    }

    pub(crate) fn priority_client(&self) -> WireClient<PeerChannel> {
        self.priority.clone()
    }

    pub(crate) fn bulk_client(&self) -> WireClient<PeerChannel> {
        self.bulk.clone()
    }

    pub(crate) fn forwarding_client(&self) -> WireClient<PeerChannel> {
        self.forwarding.clone()
    }

    pub(crate) fn report_client(&self) -> WireClient<PeerChannel> {
        self.reports.clone()
    }
}

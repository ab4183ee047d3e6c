//! Implements openraft's network traits over gRPC.

#![allow(
    clippy::result_large_err,
    reason = "the errors are openraft's, and its traits take them by value"
)]

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, alias::SnapshotOf};
use quorate_store::SnapshotReader;
use quorate_types::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::call_stream::CallStream;
use super::commit_delay::CommitDelay;
use super::peers::{Peer, Peers};
use super::{convert, snapshot, wire};
use crate::consensus::raft::types::{RpcError, TypeConfig, Vote};
use crate::consensus::raft::workarounds::append_responses::{OrderedResponses, TrackedRequests};
use crate::consensus::raft::workarounds::disk_waits::DiskWaitTracker;
use crate::consensus::raft::workarounds::uncast_votes;

/// Pauses between attempts to reach a peer that does not respond; the last one repeats. The pause ends early
/// when the crash-detection connection to the peer comes up.
const BACKOFF_MS: [u64; 5] = [20, 40, 80, 160, 200];
/// Heartbeats, pre-votes and transfers get this many times the timeout that openraft suggests. A heartbeat's
/// response then counts for about as long as the lease lasts, so a congested link does not depose the leader.
const TIMEOUT_FACTOR: u32 = 10;

#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) disk_waits: DiskWaitTracker,
    /// True while this replica leads without a majority. Replication then pauses, because it would renew the
    /// lease at the reachable followers and keep them from electing. Heartbeats detect the majority's return.
    pub(crate) replication_paused: watch::Receiver<bool>,
    /// The index of the entry that was appended last.
    pub(crate) log_end: watch::Receiver<u64>,
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = RaftClient;

    async fn new_client(&mut self, _target: NodeId, member: &Member) -> RaftClient {
        RaftClient::new(self.clone(), member.clone())
    }

    async fn new_heartbeat_client(&mut self, _target: NodeId, member: &Member) -> RaftClient {
        RaftClient {
            sends_heartbeats: true,
            ..RaftClient::new(self.clone(), member.clone())
        }
    }
}

/// openraft's client for one peer. Each leader has one client for entries and one for heartbeats.
pub(crate) struct RaftClient {
    network: PeerNetwork,
    /// The member as of this client's creation. Its address may have changed since.
    member: Member,
    empty_appends: CallStream<wire::AppendRequest, wire::AppendResponse>,
    /// This is the heartbeat client, whose responses do not count as replication progress.
    sends_heartbeats: bool,
    heartbeat_timed_out: bool,
}

impl RaftClient {
    fn new(network: PeerNetwork, member: Member) -> Self {
        Self {
            network,
            member,
            empty_appends: CallStream::default(),
            sends_heartbeats: false,
            heartbeat_timed_out: false,
        }
    }

    /// Sends a request without entries over the connection for small, latency-critical calls.
    async fn append_empty(
        &mut self,
        peer: &Arc<Peer>,
        request: AppendEntriesRequest<TypeConfig>,
        interval: Duration,
    ) -> Result<StreamAppendResult<TypeConfig>, Status> {
        // Drop a heartbeat that was queued behind one that timed out. If the leader has lost its majority
        // since, sending it would delay the election. Otherwise the next heartbeat follows soon.
        if std::mem::take(&mut self.heartbeat_timed_out) {
            return Err(Status::unavailable("the previous heartbeat timed out"));
        }
        let request = wire::AppendRequest {
            heartbeat: self.sends_heartbeats,
            ..convert::to_append(request)
        };
        let mut client = peer.priority_client();
        let call = |request| async move { client.append(request).await };
        let response = self
            .empty_appends
            .call_with_resends(peer, request, Some(interval), call);
        // Only heartbeats time out. Other requests wait for the peer's disk, however slow it is.
        if !self.sends_heartbeats {
            return convert::from_append_result(response.await?);
        }
        let response = timeout(interval * TIMEOUT_FACTOR, response).await;
        self.heartbeat_timed_out = response.is_err();
        convert::from_append_result(response.map_err(timed_out)??)
    }

    /// The peer at its current address. openraft keeps its clients when a member's address changes.
    fn peer(&self) -> Result<Arc<Peer>, Unreachable<TypeConfig>> {
        let members = self.network.members.borrow();
        let now = members.iter().find(|member| member.node == self.member.node);
        let peer = self.network.peers.get(now.unwrap_or(&self.member));
        peer.map_err(|error| Unreachable::new(&error))
    }
}

/// Every failed call counts as unreachable, so that openraft backs off. An earlier retry would fail too.
fn unreachable(status: Status) -> RpcError {
    RPCError::Unreachable(Unreachable::new(&status))
}

fn timed_out(_: Elapsed) -> Status {
    Status::deadline_exceeded("the peer did not respond in time")
}

impl NetStreamAppend<TypeConfig> for RaftClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // Track the request order, so that openraft never credits a response to a later request.
            let mut input = TrackedRequests::new(input);
            let in_flight = input.in_flight();
            // Poll the first request before connecting: openraft backs off only inside the request stream,
            // and a failure before the first poll makes it spin on a dead peer (openraft issue 1051).
            let Some(first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
            };
            if !self.sends_heartbeats {
                let _ = self.network.replication_paused.wait_for(|paused| !paused).await;
            }
            let (peer, sender) = (self.peer()?, first.vote.leader_id);
            if let Some(held) = peer.last_held_entry(&first) {
                // The peer's vote response showed that it has the entries up to `held`, so acknowledge them
                // on its behalf. openraft sends the remaining entries on another stream.
                return Ok(stream::iter([Ok(Ok(Some(held)))]).boxed() as BoxStream<'s, _>);
            }
            // A heartbeat is a stream with a single request without entries. A stream must not be polled
            // after its end, so look ahead only if the first request is empty.
            let next = match first.entries.is_empty() {
                true => input.next().now_or_never(),
                false => None,
            };
            if matches!(next, Some(None)) {
                let response = self.append_empty(&peer, first, option.hard_ttl()).await;
                let response = uncast_votes::in_append_result(sender, response.map_err(unreachable)?);
                return Ok(stream::iter([Ok(response)]).boxed() as BoxStream<'s, _>);
            }
            let next = stream::iter(next.flatten());
            // A stream that probes the follower's log must end at once after its only request.
            peer.set_commit_can_wait(false);
            let abandoned = CancellationToken::new();
            let delay = CommitDelay {
                log_end: self.network.log_end.clone(),
                can_wait: peer.commit_can_wait(),
                needed: Arc::clone(&peer.commit_needed),
                abandoned: abandoned.clone(),
            };
            let abandon = abandoned.drop_guard();
            let requests = delay.apply(stream::iter([first]).chain(next).chain(input));
            let requests = requests.map(convert::to_append);
            let response = peer
                .bulk_client()
                .append(peer.request(requests))
                .await
                .map_err(unreachable)?;
            let generation = &self.network.peers.stream_generation;
            let opened_in = generation.load(Ordering::Relaxed);
            let results = response.into_inner().map(move |response| {
                let _dropped_with_the_responses = &abandon;
                if generation.load(Ordering::Relaxed) != opened_in {
                    return Err(unreachable(Status::aborted("the log is being repaired")));
                }
                let response = response.map_err(unreachable)?;
                peer.set_commit_can_wait(response.commit_can_wait);
                let result = convert::from_append_result(response).map_err(unreachable)?;
                Ok(uncast_votes::in_append_result(sender, result))
            });
            Ok(Box::pin(OrderedResponses::new(results, in_flight)) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for RaftClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let peer = self.peer()?;
        let call = peer.request(convert::to_vote_request(&request));
        let mut client = peer.priority_client();
        let later_election = peer.wait_for_later_election(request.vote.leader_id.term);
        // No timeout: the peer responds when its disk has synced the vote.
        let response = tokio::select! {
            biased;
            () = later_election => Err(Status::cancelled("a later election has started")),
            response = client.vote(call) => response,
        };
        let response = response.map_err(unreachable)?;
        let mut response = convert::from_vote_response(response.into_inner()).map_err(unreachable)?;
        response.vote = uncast_votes::in_response(request.vote.leader_id, response.vote);
        peer.record_vote(&request, &response);
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let peer = self.peer()?;
        // A pre-vote names the next term, in which this replica has not voted yet.
        let mut sender = request.vote.leader_id;
        sender.term = sender.term.saturating_sub(1);
        let request = peer.request(convert::to_vote_request(&request));
        let mut client = peer.priority_client();
        let call = timeout(option.hard_ttl() * TIMEOUT_FACTOR, client.pre_vote(request));
        // Fail the pre-vote if this replica is waiting for its own disk, or has just done so.
        let Some(response) = self.network.disk_waits.run_unless_waiting(call).await else {
            return Err(unreachable(Status::unavailable(
                "this replica is waiting for its disk",
            )));
        };
        let response = response.map_err(timed_out).flatten().map_err(unreachable)?;
        let mut response = convert::from_vote_response(response.into_inner()).map_err(unreachable)?;
        response.vote = uncast_votes::in_response(sender, response.vote);
        Ok(response)
    }
}

impl NetTransferLeader<TypeConfig> for RaftClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let peer = self.peer()?;
        let call = peer.request(convert::to_transfer(&request));
        let limit = option.hard_ttl() * TIMEOUT_FACTOR;
        let response = timeout(limit, peer.priority_client().transfer_leader(call)).await;
        let response = response.map_err(timed_out).flatten();
        let response = response.map_err(unreachable)?.into_inner();
        if response.refused.is_empty() {
            return Ok(Ok(()));
        }
        tracing::info!(peer = %peer.member, why = response.refused, "the peer rejected the leadership transfer");
        let expected = request.last_log_id().copied();
        Ok(Err(TransferLeaderError::LogNotFlushed {
            expected,
            actual: None,
        }))
    }
}

impl NetSnapshot<TypeConfig> for RaftClient {
    type SnapshotData = Box<dyn SnapshotReader>;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Box<dyn SnapshotReader>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.peer()?;
        let sending = snapshot::send(&peer, vote, snapshot.snapshot);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = sending => match sent {
                Ok(theirs) => Ok(SnapshotResponse::new(uncast_votes::in_response(vote.leader_id, theirs))),
                Err(status) => {
                    if status.code() == tonic::Code::Aborted {
                        let (peer, why) = (&self.member.name, status.message());
                        tracing::warn!(%peer, why, "a snapshot transfer failed");
                        self.network.peers.damage_suspected.notify_one();
                    }
                    Err(StreamingError::Unreachable(Unreachable::new(&status)))
                }
            },
        }
    }
}

impl NetBackoff<TypeConfig> for RaftClient {
    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF_MS[BACKOFF_MS.len() - 1];
        let pauses = BACKOFF_MS
            .into_iter()
            .chain(std::iter::repeat(last))
            .map(Duration::from_millis);
        Some(Backoff::new(pauses))
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use quorate_host::Tcp;
    use quorate_types::{BootId, ClusterId, Incarnation, MemberName, Term};

    use super::*;
    use crate::consensus::raft::types::{self, Entry, LeaderId, LogId};
    use crate::consensus::term::LeaderTerm;
    use crate::consensus::transport::caller::Caller;

    const OLD: LeaderId = LeaderId {
        term: 6,
        node_id: NodeId(1),
    };

    /// A client of a peer that cannot be reached, and that has voted for node 1 in term 7.
    fn client(applied: watch::Receiver<Option<LeaderTerm>>) -> RaftClient {
        // Nothing listens on port 1, so every real call fails.
        let address = || "127.0.0.1:1".to_owned();
        let me = Caller {
            cluster: ClusterId(1),
            from: NodeId(1),
            to: NodeId(1),
            boot: BootId(1),
            incarnation: Incarnation(1),
        };
        let member = Member {
            node: NodeId(2),
            name: MemberName::new("b").expect("a name"),
            incarnation: Incarnation(2),
            peer_address: address(),
            liveness_address: address(),
            client_address: address(),
        };
        let peers = Peers::new(
            me,
            Arc::new(Tcp),
            Arc::default(),
            Arc::default(),
            watch::channel(None).1,
            applied,
        );
        let peer = peers.get(&member).expect("an address");
        let candidate = types::vote(Term(7), NodeId(1), false);
        let last = Some(LogId::new(OLD, 90));
        let request = VoteRequest::new(candidate, last);
        peer.record_vote(&request, &VoteResponse::new(candidate, last, true));
        let network = PeerNetwork {
            peers,
            members: watch::channel(Vec::new()).1,
            disk_waits: DiskWaitTracker::new(Duration::ZERO),
            replication_paused: watch::channel(false).1,
            log_end: watch::channel(0).1,
        };
        RaftClient::new(network, member)
    }

    /// Appends entries that end at `last`, and returns the index that the client reports as matched.
    async fn matched_index(client: &mut RaftClient, last: u64) -> Option<u64> {
        let entries = (last - 7..=last).map(|index| Entry {
            log_id: LogId::new(OLD, index),
            payload: EntryPayload::Blank,
        });
        let request = AppendEntriesRequest {
            vote: types::vote(Term(7), NodeId(1), true),
            prev_log_id: Some(LogId::new(OLD, last - 8)),
            entries: entries.collect(),
            leader_commit: None,
        };
        let option = RPCOption::new(Duration::from_secs(1));
        let mut responses = client.stream_append(stream::iter([request]), option).await.ok()?;
        let response = responses.next().await?.ok()?.ok()?;
        assert!(responses.next().await.is_none(), "one response per request");
        response.map(|matching| matching.index())
    }

    #[tokio::test]
    async fn a_new_leader_acknowledges_a_voters_known_entries_locally_until_its_first_apply() {
        let (applied, applied_term) = watch::channel(None);
        let mut client = client(applied_term);
        let cases = [(16, Some(16)), (90, Some(90)), (91, Some(90)), (98, None)];
        for (last, want) in cases {
            assert_eq!(matched_index(&mut client, last).await, want, "{last}");
        }
        applied.send_replace(Some(LeaderTerm {
            term: Term(7),
            leader: NodeId(1),
        }));
        assert_eq!(matched_index(&mut client, 90).await, None, "no local response");
    }
}

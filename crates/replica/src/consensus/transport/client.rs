//! Implements openraft's network traits over gRPC.

#![allow(
    clippy::result_large_err,
    reason = "the errors are openraft's, and its traits take them by value"
)]

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, alias::SnapshotOf};
use quorate_store::SnapshotReader;
use quorate_types::{Member, NodeId, Term};
use tokio::sync::watch;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::call_stream::CallStream;
use super::commit_delay::CommitDelay;
use super::peers::{Peer, Peers};
use super::refused::RefusedPeers;
use super::snapshot::OutgoingSnapshot;
use super::{convert, wire};
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::types::{RpcError, TypeConfig, Vote};
use crate::consensus::raft::workarounds::disk_waits::DiskWaitTracker;
use crate::consensus::raft::workarounds::quiet_periods::QuietPeriods;
use crate::consensus::raft::workarounds::{log_reads, uncast_votes};

/// Pauses between attempts to reach a peer that does not respond; the last one repeats. The pause ends early
/// when the crash-detection connection to the peer comes up.
const BACKOFF_MS: [u64; 5] = [20, 40, 80, 160, 200];
const RESUME_PAUSE: Duration = Duration::from_millis(100);
/// Heartbeats, pre-votes and transfers get this many times the timeout that openraft suggests. A heartbeat's
/// response then counts for about as long as the lease lasts, so a congested link does not depose the leader.
const TIMEOUT_FACTOR: u32 = 10;

#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) peers: Arc<Peers>,
    pub(crate) members: watch::Receiver<Vec<Member>>,
    pub(crate) disk_waits: DiskWaitTracker,
    pub(crate) quiet_periods: QuietPeriods,
    pub(crate) refused: Arc<RefusedPeers>,
    pub(crate) log: RaftLog,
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
    ) -> Result<AppendResult<TypeConfig>, Status> {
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

    /// Resumes a broken transfer here, because openraft would start again with a newer snapshot.
    async fn send_snapshot(&mut self, vote: Vote, reader: Box<dyn SnapshotReader>) -> Result<Vote, Status> {
        let mut snapshot = OutgoingSnapshot::new(reader);
        loop {
            let peer = self
                .peer()
                .map_err(|error| Status::unavailable(error.to_string()))?;
            match snapshot.send(&peer, vote).await {
                Err(status) if snapshot.can_resume_after(&status) => sleep(RESUME_PAUSE).await,
                sent => return sent,
            }
        }
    }

    /// A quiet leader drops its heartbeats, and opens no stream of entries. Open streams run dry, because
    /// openraft accepts no write without a lease.
    async fn wait_until_sending_is_allowed(&mut self, term: Term) -> Result<(), RpcError> {
        let quiet_periods = &self.network.quiet_periods;
        if self.sends_heartbeats && quiet_periods.is_quiet(term) {
            return Err(unreachable(Status::unavailable(
                "no majority responds to this leader",
            )));
        }
        quiet_periods.wait_until_not_quiet(term).await;
        Ok(())
    }

    /// The peer at its current address, which can be known before openraft replaces this client.
    fn peer(&self) -> Result<Arc<Peer>, Unreachable<TypeConfig>> {
        self.network
            .refused
            .check(self.member.node)
            .map_err(|status| Unreachable::new(&status))?;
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

fn aborted() -> Status {
    Status::cancelled("the entries that the peer needs are being purged")
}

async fn unless_aborted<T>(
    abort: &CancellationToken,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    abort.run_until_cancelled(call).await.ok_or_else(aborted)?
}

/// Ends `responses` with an error, even if the peer sends no further one.
fn until_aborted<T>(
    abort: CancellationToken,
    responses: impl Stream<Item = Result<T, Status>>,
) -> impl Stream<Item = Result<T, Status>> {
    let responses = responses.take_until(abort.clone().cancelled_owned());
    let error = std::iter::from_fn(move || abort.is_cancelled().then(|| Err(aborted())));
    responses.chain(stream::iter(error.take(1)))
}

impl NetStreamAppend<TypeConfig> for RaftClient {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let Some(mut first) = input.next().await else {
                return Ok(Box::pin(stream::empty()) as BoxStream<'s, _>);
            };
            let sender = first.vote.leader_id;
            self.wait_until_sending_is_allowed(Term(sender.term)).await?;
            let (peer, node) = (self.peer()?, self.member.node);
            let abort = self.network.peers.catch_ups.abort_token(node);
            // A heartbeat is a stream with a single request without entries. A stream must not be polled
            // after its end, so look ahead only if the first request is empty.
            let next = match first.entries.is_empty() {
                true => input.next().now_or_never(),
                false => None,
            };
            if matches!(next, Some(None)) {
                let response = match self.sends_heartbeats {
                    true => self.append_empty(&peer, first, option.hard_ttl()).await,
                    false => unless_aborted(&abort, self.append_empty(&peer, first, option.hard_ttl())).await,
                };
                let response = uncast_votes::in_append_result(sender, response.map_err(unreachable)?);
                self.network.quiet_periods.record_response(node);
                return Ok(stream::iter([Ok(response)]).boxed() as BoxStream<'s, _>);
            }
            let log = &self.network.log;
            let read_page = |from, to, bytes_max| log.read_page(from, to, bytes_max);
            let extended = match peer.voter_log() {
                Some(voter_log) => voter_log.add_missing_entries(read_page, &mut first).await,
                None => None,
            };
            let next = stream::iter(next.flatten());
            // A stream that probes the follower's log must end at once after its only request.
            peer.set_commit_can_wait(false);
            let abandoned = CancellationToken::new();
            let delay = CommitDelay {
                log_end: self.network.log.watch_last_index(),
                can_wait: peer.commit_can_wait(),
                needed: Arc::clone(&peer.commit_needed),
                abandoned: abandoned.clone(),
            };
            let abandon = abandoned.drop_guard();
            let requests = delay.apply(stream::iter([first]).chain(next).chain(input));
            let requests = log_reads::read_ahead(requests).map(convert::to_append);
            let response = unless_aborted(&abort, peer.bulk_client().append(peer.request(requests))).await;
            let responses = response.map_err(unreachable)?.into_inner();
            let (quiet_periods, refused) = (&self.network.quiet_periods, &self.network.refused);
            let results = until_aborted(abort, responses).map(move |response| {
                let _dropped_with_the_responses = &abandon;
                // The stream may be older than the refusal.
                let response = refused.check(node).and(response).map_err(unreachable)?;
                quiet_periods.record_response(node);
                peer.set_commit_can_wait(response.commit_can_wait);
                let mut result = convert::from_append_result(response).map_err(unreachable)?;
                if let Some(voter_log) = extended {
                    voter_log.restate_conflict(&mut result);
                } else if let Some(voter_log) = peer.voter_log() {
                    voter_log.add_hint(sender, &mut result);
                }
                Ok(uncast_votes::in_append_result(sender, result))
            });
            Ok(Box::pin(results) as BoxStream<'s, _>)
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
        let call = peer.request(convert::to_vote_request(&request, &self.member));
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
        let request = peer.request(convert::to_vote_request(&request, &self.member));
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
        let (catch_ups, node) = (&self.network.peers.catch_ups, self.member.node);
        catch_ups.record_snapshot(node, snapshot.meta.last_log_id.map(|last| last.index));
        let abort = catch_ups.abort_token(node);
        let sending = unless_aborted(&abort, Box::pin(self.send_snapshot(vote, snapshot.snapshot)));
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

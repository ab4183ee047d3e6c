//! Handles Raft's messages and crash reports from peers. The peer server has checked the caller already.
//!
//! "The lease" is the leader lease: a voter that has recently heard from the leader rejects candidates.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use openraft::EntryPayload;
use openraft::errors::Fatal;
use openraft::raft::AppendEntriesRequest;
use quorate_types::{BootId, NodeId};
use tokio::time::{Instant, timeout_at};
use tonic::{Status, Streaming};

use super::failover::crash::LeaderDownReport;
use super::failover::observations::LeaderObservations;
use super::failover::vote_gate::{self, VoteDecision};
use super::failover::waits;
use super::handle::Consensus;
use super::liveness::peer_table::OpenConnection;
use super::raft::instance::{current_vote, member_name};
use super::raft::types::{TypeConfig, Vote, leader_term_of};
use super::raft::workarounds::heartbeats;
use super::transport::caller::Caller;
use super::transport::{convert, snapshot, wire};
use crate::state::disk_space::DiskGauge;

impl Consensus {
    pub(crate) fn receive_appends(
        &self,
        caller: Caller,
        requests: Streaming<wire::AppendRequest>,
    ) -> BoxStream<'static, Result<wire::AppendResponse, Status>> {
        let connection = self.peer_table.track_connection(caller.boot);
        let requests = self.while_logs_agree(caller.from, requests);
        // The stream may be older than the refusal.
        let refused = Arc::clone(&self.peer_table.refused);
        let requests = requests.take_while(move |_| std::future::ready(refused.check(caller.from).is_ok()));
        let requests = decode_appends(
            requests.boxed(),
            Arc::clone(&self.observations),
            caller.boot,
            connection,
        );
        let (raft, store) = (self.raft.clone(), Arc::clone(&self.store));
        let (applied_state, disk) = (self.applied_state.clone(), Arc::clone(&self.disk));
        // The first request shows whether the stream carries heartbeats or entries.
        let responses = Box::pin(requests.fuse()).into_future().map(move |(first, rest)| {
            let is_heartbeat = first.as_ref().is_some_and(|first| first.is_heartbeat);
            let requests = stream::iter(first).chain(rest).map(|append| append.request);
            if is_heartbeat {
                return heartbeats::respond(raft, store, requests)
                    .map_ok(|result| convert::to_append_result(result, false))
                    .boxed();
            }
            let requests = requests.then(move |request| wait_for_disk_space(Arc::clone(&disk), request));
            raft.stream_append(requests.boxed())
                .map_ok(move |result| convert::to_append_result(result, applied_state.commit_can_wait()))
                .boxed()
        });
        Box::pin(responses.flatten_stream().map_err(stopped))
    }

    pub(crate) async fn receive_vote(
        &self,
        request: wire::VoteRequest,
    ) -> Result<wire::VoteResponse, Status> {
        let asks_bypass = request.bypass_lease;
        let mut request = convert::from_vote_request(request)?;
        let candidate = request.vote.leader_id.node_id;
        let (decision, own_vote) = self.check_candidate(candidate, asks_bypass).await?;
        match decision {
            VoteDecision::Reject => self.reject_vote().await,
            VoteDecision::Pass { bypass_lease } => {
                // The evidence concerns one leader. If another has won meanwhile, openraft keeps its lease.
                request.leadership_transfer_from = bypass_lease.then_some(own_vote);
                let response = self.raft.vote(request).await;
                let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(convert::to_vote_response(&response))
            }
        }
    }

    pub(crate) async fn receive_pre_vote(
        &self,
        request: wire::VoteRequest,
    ) -> Result<wire::VoteResponse, Status> {
        let response = self.disk_waits.run_unless_waiting(self.pre_vote(request)).await;
        response.unwrap_or_else(|| Err(Status::unavailable("this replica is waiting for its disk")))
    }

    async fn pre_vote(&self, request: wire::VoteRequest) -> Result<wire::VoteResponse, Status> {
        let request = convert::from_vote_request(request)?;
        let (decision, _) = self
            .check_candidate(request.vote.leader_id.node_id, false)
            .await?;
        match decision {
            VoteDecision::Reject => self.reject_vote().await,
            VoteDecision::Pass { .. } => {
                let response = self.raft.pre_vote(request).await;
                let response = response.map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(convert::to_vote_response(&response))
            }
        }
    }

    pub(crate) async fn receive_transfer(
        &self,
        caller: Caller,
        request: wire::TransferLeaderRequest,
    ) -> Result<wire::TransferLeaderResponse, Status> {
        let request = convert::from_transfer(request)?;
        // Only the leader itself can give its lease away.
        if let Some(term) = leader_term_of(request.from_leader())
            && term.leader == caller.from
        {
            self.observations.record_transfer(term, *request.to_node_id());
        }
        let handled = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        let refused = handled.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(wire::TransferLeaderResponse { refused })
    }

    pub(crate) fn receive_crash_report(
        &self,
        caller: Caller,
        report: &wire::DownReport,
    ) -> Result<(), Status> {
        let leader_term = leader_term_of(&convert::from_vote(report.vote)?)
            .ok_or_else(|| Status::invalid_argument("the vote in a crash report must be committed"))?;
        let boot = BootId::from_bytes(&report.boot)
            .ok_or_else(|| Status::invalid_argument("boot must be 16 bytes"))?;
        let report = LeaderDownReport {
            from: caller.from,
            leader_term,
            boot,
            last: report.last.map(convert::from_position),
            stands_back: report.stands_back,
            priority: report.priority(),
            valid_for: Duration::from_millis(report.valid_ms.into()),
        };
        if self.crash_reports.try_send(report).is_err() {
            tracing::warn!(
                peer = %member_name(&self.raft, caller.from),
                leader = %member_name(&self.raft, leader_term.leader),
                term = leader_term.term.0,
                "too many crash reports at once; dropped one, so failover may wait for the election timeout"
            );
        }
        Ok(())
    }

    /// Waits for the previous snapshot, so that a replica whose log hangs does not collect one after another.
    pub(crate) async fn snapshot_offset(&self, id: Option<wire::SnapshotId>) -> Result<u64, Status> {
        drop(self.installing_snapshot.lock().await);
        snapshot::offset(&*self.store, id).await
    }

    pub(crate) async fn receive_snapshot(
        &self,
        caller: Caller,
        chunks: Streaming<wire::SnapshotChunk>,
    ) -> Result<wire::InstallSnapshotResponse, Status> {
        let _connection = self.peer_table.track_connection(caller.boot);
        let vote = snapshot::receive(&self.raft, &self.store, &self.installing_snapshot, chunks).await?;
        Ok(wire::InstallSnapshotResponse {
            vote: Some(convert::to_vote(&vote)),
        })
    }

    /// Waits briefly for evidence of a crash or transfer, then decides if the candidate may bypass the lease.
    /// Also returns this replica's vote at that time.
    async fn check_candidate(
        &self,
        candidate: NodeId,
        asks_bypass: bool,
    ) -> Result<(VoteDecision, Vote), Status> {
        let asked_at = Instant::now();
        let mut changes = self.observations.subscribe();
        loop {
            let own_vote = current_vote(&self.raft).await.map_err(stopped)?;
            let followed_leader = leader_term_of(&own_vote);
            let voter = self.observations.voter_state(followed_leader);
            let lacks_evidence = asks_bypass && !vote_gate::may_bypass_lease(&voter, candidate);
            if let Some(followed) = followed_leader.filter(|_| lacks_evidence) {
                let deadline = asked_at + waits::for_evidence(&self.peer_table, followed.leader);
                if timeout_at(deadline, changes.changed()).await.is_ok() {
                    continue;
                }
            }
            return Ok((vote_gate::decide(&voter, candidate, asks_bypass), own_vote));
        }
    }

    async fn reject_vote(&self) -> Result<wire::VoteResponse, Status> {
        let vote = current_vote(&self.raft).await.map_err(stopped)?;
        Ok(wire::VoteResponse {
            vote: Some(convert::to_vote(&vote)),
            last: self.store.log_state().last.map(convert::to_position),
            granted: false,
        })
    }
}

fn stopped(fatal: Fatal<TypeConfig>) -> Status {
    Status::unavailable(format!("this replica has stopped: {fatal}"))
}

/// Delays commands that would take the room of a snapshot. The leader's heartbeats come on another stream.
async fn wait_for_disk_space(
    disk: Arc<DiskGauge>,
    request: AppendEntriesRequest<TypeConfig>,
) -> AppendEntriesRequest<TypeConfig> {
    let sizes = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    });
    let bytes: usize = sizes.sum();
    if bytes > 0 {
        disk.wait_until_log_may_grow().await;
        disk.count_log_growth(bytes);
    }
    request
}

struct Append {
    request: AppendEntriesRequest<TypeConfig>,
    is_heartbeat: bool,
}

/// Converts the requests of an append stream for openraft. A malformed one ends the stream, and the sender
/// opens another.
fn decode_appends(
    requests: BoxStream<'static, Result<wire::AppendRequest, Status>>,
    observations: Arc<LeaderObservations>,
    boot: BootId,
    connection: OpenConnection,
) -> impl Stream<Item = Append> + Send + 'static {
    // `connection` lives as long as the stream, so that the sender does not count as crashed meanwhile.
    stream::unfold(
        (requests, observations, connection),
        move |(mut requests, observations, connection)| async move {
            let request = match requests.try_next().await {
                Ok(Some(request)) => request,
                Ok(None) => return None,
                Err(status) => {
                    tracing::debug!(%status, "an append stream ended");
                    return None;
                }
            };
            let is_heartbeat = request.heartbeat;
            match convert::from_append(request) {
                Ok(request) => {
                    if let Some(leader_term) = leader_term_of(&request.vote) {
                        observations
                            .record_leader_commit(request.leader_commit.map_or(0, |last| last.index()));
                        observations.record_append(leader_term, boot);
                        // If this replica reported the leader as silent, delay its appends for the election.
                        if let Some(until) = observations.ignored_until(leader_term) {
                            tokio::time::sleep_until(until).await;
                        }
                    }
                    let append = Append {
                        request,
                        is_heartbeat,
                    };
                    Some((append, (requests, observations, connection)))
                }
                Err(status) => {
                    tracing::warn!(%status, "a peer sent an append request that cannot be decoded");
                    None
                }
            }
        },
    )
}

//! Serving other replicas: the receiving end of the peer protocol.
//!
//! Promises: a call reaches Raft only when it is between members of this group as this replica knows it (cluster, node
//! ids, admitted directories), and a vote request only as the gate ([`crate::failover::gate`]) lets it pass.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::TryReadyChunksError;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::errors::Fatal;
use quorate_store::Store;
use quorate_types::{BootId, Index, NodeId, Term};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status, Streaming};

use super::caller::Caller;
use super::wire::peer_server::Peer;
use super::{convert, forwarded, leases, members, questions, snapshot, wire};
use crate::failover::crash::DownReport;
use crate::failover::gate::{self, Judgement};
use crate::failover::{Reign, observed::Observed};
use crate::formation::Formed;
use crate::forward::members::lead_change;
use crate::forward::serve;
use crate::group::Group;
use crate::liveness::board::{Board, OpenConnection};
use crate::membership::{JoinError, MemberError};
use crate::raft::membership::name_of;
use crate::raft::types::{Raft, TypeConfig, Vote};

/// How long a voter waits for its own knowledge when a request asks to bypass the lease: the death notice or the
/// leader's transfer may be a moment behind the candidate's request.
const PATIENCE: Duration = Duration::from_millis(25);

/// The service; cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerService {
    pub(crate) formed: Arc<Formed>,
    pub(crate) board: Arc<Board>,
    /// Death notices for [`crate::failover::crash`]; when it is full, a notice is lost and timeouts do its work.
    pub(crate) reports: mpsc::Sender<DownReport>,
}

/// What a call may use once the replica is part of a group.
pub(crate) struct Inside<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) observed: &'a Arc<Observed>,
    pub(crate) store: &'a dyn Store,
    pub(crate) caller: Caller,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl PeerService {
    fn group(&self) -> Result<&Arc<Group>, Status> {
        let group = self.formed.group();
        group.ok_or_else(|| Status::unavailable("this replica is not part of a cluster yet"))
    }

    /// Checks who calls whom.
    fn admit<T>(&self, request: &Request<T>) -> Result<Inside<'_>, Status> {
        let group = self.group()?;
        let caller = Caller::read(request.metadata())?;
        check_caller(group, caller)?;
        Ok(Inside {
            raft: &group.raft,
            observed: &group.observed,
            store: &*group.store,
            caller,
        })
    }

    /// Checks who calls whom, where only a member may: whoever was removed has no business with this cluster's clients. Gives the
    /// caller, too.
    fn admit_member<T>(&self, request: &Request<T>) -> Result<(Arc<Group>, NodeId), Status> {
        let from = self.admit(request)?.caller.from;
        let group = self.group()?;
        check_member(group, from)?;
        Ok((Arc::clone(group), from))
    }

    /// Answers a member's questions, with who asks, one after the other, over a stream that stays open.
    fn converse<Q, A, F, Answered>(
        &self,
        request: Request<Streaming<Q>>,
        answer: F,
    ) -> Result<Response<Answers<A>>, Status>
    where
        Q: Send + 'static,
        A: Send + 'static,
        F: Fn(Arc<Group>, NodeId, Q) -> Answered + Copy + Send + 'static,
        Answered: Future<Output = Result<A, Status>> + Send,
    {
        let (group, from) = self.admit_member(&request)?;
        let answers = request.into_inner().then(move |question| {
            let group = Arc::clone(&group);
            async move {
                // It may have been removed since the last one.
                check_member(&group, from)?;
                answer(group, from, question?).await
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

fn check_caller(group: &Group, caller: Caller) -> Result<(), Status> {
    if caller.cluster != group.identity.cluster {
        return Err(Status::failed_precondition(format!(
            "a replica of cluster {} called a replica of cluster {}: check the replica list",
            caller.cluster, group.identity.cluster
        )));
    }
    if caller.to != group.identity.node {
        return Err(Status::failed_precondition(format!(
            "the request is for node {}, but this is node {}: check the addresses",
            caller.to, group.identity.node
        )));
    }
    if let Some(member) = group.member(caller.from)
        && member.incarnation != caller.incarnation
    {
        return Err(Status::permission_denied(format!(
            "node {} has a different data directory than it joined with: it must rejoin under a new id",
            caller.from
        )));
    }
    Ok(())
}

fn check_member(group: &Group, from: NodeId) -> Result<(), Status> {
    match group.member(from) {
        Some(_) => Ok(()),
        None => Err(Status::permission_denied(format!(
            "node {from} is not a member of this cluster"
        ))),
    }
}

/// The reign that a vote is for, when it is committed.
pub(crate) fn reign_of(vote: &Vote) -> Option<Reign> {
    vote.committed.then_some(Reign::of(&vote.leader_id))
}

fn stopped(fatal: Fatal<TypeConfig>) -> Status {
    Status::unavailable(format!("this replica has stopped: {fatal}"))
}

/// The vote that this node holds now.
pub(crate) async fn current_vote(raft: &Raft) -> Result<Vote, Fatal<TypeConfig>> {
    raft.with_raft_state(|state| *state.vote_ref()).await
}

/// Whether a request may pass, and with which flag. Waits a moment for knowledge that may be under way.
async fn judge(inside: &Inside<'_>, candidate: NodeId, asks_bypass: bool) -> Result<Judgement, Status> {
    let deadline = Instant::now() + PATIENCE;
    let mut changes = inside.observed.subscribe();
    loop {
        let follows = reign_of(&current_vote(inside.raft).await.map_err(stopped)?);
        let knowledge = inside.observed.knowledge(follows);
        let settled = !asks_bypass || follows.is_none() || gate::knows_better(&knowledge, candidate);
        if settled || timeout_at(deadline, changes.changed()).await.is_err() {
            return Ok(gate::judge(&knowledge, candidate, asks_bypass));
        }
    }
}

impl PeerService {
    /// "No", without touching Raft.
    async fn refuse(inside: &Inside<'_>) -> Result<wire::VoteResponse, Status> {
        let vote = current_vote(inside.raft).await.map_err(stopped)?;
        let last = inside.store.log_state().last.map(convert::to_position);
        Ok(wire::VoteResponse {
            vote: Some(convert::to_vote(&vote)),
            last,
            granted: false,
        })
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = Answers<wire::AppendResponse>;
    type ProposeStream = Answers<wire::ProposeResponse>;
    type ReadIndexStream = Answers<wire::ReadIndexResponse>;
    type SavedVoteStream = Answers<wire::Vote>;
    type AskLeasesStream = Answers<wire::AskLeasesResponse>;

    async fn identify(
        &self,
        request: Request<wire::IdentifyRequest>,
    ) -> Result<Response<wire::IdentifyResponse>, Status> {
        let asked = request.into_inner().name;
        let own = self.formed.name();
        if asked != own.as_str() {
            return Err(Status::failed_precondition(format!(
                "this replica is {own}, not {asked:?}: check the addresses"
            )));
        }
        Ok(Response::new(self.formed.identify()))
    }

    async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinResponse>, Status> {
        let wire::JoinRequest {
            cluster_id,
            applicant,
        } = request.into_inner();
        let applicant = convert::from_applicant(applicant)?;
        let group = self.group()?;
        if cluster_id != group.identity.cluster.to_bytes()[..] {
            return Err(Status::failed_precondition(format!(
                "this replica belongs to cluster {}: check the replica list",
                group.identity.cluster
            )));
        }
        use wire::join_response::Result as Joined;
        let result = match group.members.admit(applicant).await {
            Ok(node) => Joined::Node(node.0),
            Err(JoinError::Member(MemberError::NotLeader)) => {
                Joined::Leader(group.leader_peer_address().unwrap_or_default())
            }
            Err(refused) => Joined::Refused(refused.to_string()),
        };
        Ok(Response::new(wire::JoinResponse { result: Some(result) }))
    }

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let Inside {
            raft,
            observed,
            caller,
            ..
        } = self.admit(&request)?;
        let open = self.board.open(caller.boot);
        let requests = appends(request.into_inner(), Arc::clone(observed), caller.boot, open);
        let answers = raft.stream_append(requests).map(|answer| match answer {
            Ok(result) => Ok(convert::to_append_result(result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        self.formed.receive_candidate().await;
        let inside = self.admit(&request)?;
        let mut request = convert::from_vote_request(request.into_inner())?;
        let candidate = request.vote.leader_id.node_id;
        match judge(&inside, candidate, request.leadership_transfer).await? {
            Judgement::Refuse => Ok(Response::new(Self::refuse(&inside).await?)),
            Judgement::Pass { bypass_lease } => {
                request.leadership_transfer = bypass_lease;
                let response = inside
                    .raft
                    .vote(request)
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(Response::new(convert::to_vote_response(&response)))
            }
        }
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        self.formed.receive_candidate().await;
        let inside = self.admit(&request)?;
        let request = convert::from_vote_request(request.into_inner())?;
        match judge(&inside, request.vote.leader_id.node_id, false).await? {
            Judgement::Refuse => Ok(Response::new(Self::refuse(&inside).await?)),
            Judgement::Pass { .. } => {
                let response = inside
                    .raft
                    .pre_vote(request)
                    .await
                    .map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(Response::new(convert::to_vote_response(&response)))
            }
        }
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let inside = self.admit(&request)?;
        let request = convert::from_transfer(request.into_inner())?;
        // Only the leader itself can give its lease away.
        if let Some(reign) = reign_of(request.from_leader())
            && reign.leader == inside.caller.from
        {
            inside.observed.transfer_seen(reign, *request.to_node_id());
        }
        let refused = match inside
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(stopped)?
        {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        Ok(Response::new(wire::TransferLeaderResponse { refused }))
    }

    async fn report_down(
        &self,
        request: Request<wire::DownReport>,
    ) -> Result<Response<wire::DownReportResponse>, Status> {
        let inside = self.admit(&request)?;
        let from = inside.caller.from;
        let report = request.into_inner();
        let reign = reign_of(&convert::from_vote(report.vote)?)
            .ok_or_else(|| Status::invalid_argument("the vote in a crash report must be committed"))?;
        let boot = BootId::from_bytes(&report.boot)
            .ok_or_else(|| Status::invalid_argument("boot must be 16 bytes"))?;
        let last = report.last.map(convert::from_position);
        if self
            .reports
            .try_send(DownReport {
                from,
                reign,
                boot,
                last,
            })
            .is_err()
        {
            tracing::warn!(
                peer = %name_of(inside.raft, from),
                leader = %name_of(inside.raft, reign.leader),
                term = reign.term.0,
                "too many crash reports at once; dropped one, so failover may wait for the election timeout"
            );
        }
        Ok(Response::new(wire::DownReportResponse {}))
    }

    async fn snapshot_offset(
        &self,
        request: Request<wire::SnapshotOffsetRequest>,
    ) -> Result<Response<wire::SnapshotOffsetResponse>, Status> {
        self.admit(&request)?;
        let group = self.group()?;
        let offset = snapshot::offset(&*group.store, request.into_inner().id).await?;
        Ok(Response::new(wire::SnapshotOffsetResponse { offset }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::InstallSnapshotResponse>, Status> {
        let Inside { raft, caller, .. } = self.admit(&request)?;
        let group = self.group()?;
        let _open = self.board.open(caller.boot);
        let vote = snapshot::receive(raft, &group.store, request.into_inner()).await?;
        Ok(Response::new(wire::InstallSnapshotResponse {
            vote: Some(convert::to_vote(&vote)),
        }))
    }

    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        self.admit(&request)?;
        let group = self.group()?;
        let digest = group.digests.at(Index(request.into_inner().index));
        let digest = digest
            .map(|digest| digest.to_be_bytes().to_vec().into())
            .unwrap_or_default();
        Ok(Response::new(wire::DigestResponse { digest }))
    }

    async fn propose(
        &self,
        request: Request<Streaming<wire::ProposeRequest>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let (group, from) = self.admit_member(&request)?;
        let proposals = request.into_inner().map({
            let group = Arc::clone(&group);
            move |message| {
                // It may have been removed since the last one.
                check_member(&group, from)?;
                forwarded::from_proposals(message?)
            }
        });
        let answers = serve::propose(group, proposals)
            .try_ready_chunks(forwarded::PROPOSALS_PER_MESSAGE_MAX)
            // Answers that were ready together with the end are lost, and the asker finds out what they were.
            .map_err(|TryReadyChunksError(_, status)| status)
            .map_ok(|said| stream::iter(forwarded::to_proposed(said).map(Ok)))
            .try_flatten();
        Ok(Response::new(Box::pin(answers)))
    }

    async fn read_index(
        &self,
        request: Request<Streaming<wire::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        self.converse(request, questions::read_index)
    }

    async fn saved_vote(
        &self,
        request: Request<Streaming<wire::Blank>>,
    ) -> Result<Response<Self::SavedVoteStream>, Status> {
        self.converse(request, questions::saved_vote)
    }

    async fn ask_leases(
        &self,
        request: Request<Streaming<wire::AskLeasesRequest>>,
    ) -> Result<Response<Self::AskLeasesStream>, Status> {
        self.converse(request, questions::ask_leases)
    }

    async fn idle_leases(
        &self,
        request: Request<wire::IdleLeasesRequest>,
    ) -> Result<Response<wire::IdleLeasesResponse>, Status> {
        let (group, _) = self.admit_member(&request)?;
        let idle = group.kv_leases.leases.idle_in(Term(request.get_ref().term));
        let idle = idle.ok_or_else(|| Status::unavailable("this replica has not stepped down yet"))?;
        Ok(Response::new(leases::to_idle(&idle)))
    }

    async fn change_members(
        &self,
        request: Request<wire::ChangeMembersRequest>,
    ) -> Result<Response<wire::ChangeMembersResponse>, Status> {
        let (group, _) = self.admit_member(&request)?;
        let change = members::from_change(request.into_inner())?;
        let changed = lead_change(&group.members, &group.raft, change).await;
        Ok(Response::new(members::to_changed(changed)))
    }
}

/// The requests of one append stream, as openraft takes them. A malformed one ends the stream: the sender starts anew.
fn appends(
    requests: Streaming<wire::AppendRequest>,
    observed: Arc<Observed>,
    boot: BootId,
    open: OpenConnection,
) -> impl Stream<Item = openraft::raft::AppendEntriesRequest<TypeConfig>> + Send + 'static {
    // The guard lives as long as the stream: see `Board::open`.
    futures_util::stream::unfold(
        (requests, observed, open),
        move |(mut requests, observed, open)| async move {
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                Ok(None) => return None,
                Err(status) => {
                    tracing::debug!(%status, "an append stream ended");
                    return None;
                }
            };
            match convert::from_append(request) {
                Ok(request) => {
                    if let Some(reign) = reign_of(&request.vote) {
                        observed.leader_committed(request.leader_commit.map_or(0, |last| last.index()));
                        observed.leader_runs(reign, boot);
                    }
                    Some((request, (requests, observed, open)))
                }
                Err(status) => {
                    tracing::warn!(%status, "a peer sent an append request that cannot be decoded");
                    None
                }
            }
        },
    )
}

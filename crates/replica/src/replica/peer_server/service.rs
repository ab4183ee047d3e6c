//! The gRPC service for peers. Only `identify`, `report_log` and the [`StartupChecks`] are served before Raft runs.
//!
//! A call is accepted only if its cluster, node ids and data directory match what this replica knows.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::TryReadyChunksError;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use quorate_store::Store;
use quorate_types::{Index, Member, NodeId, Term};
use tonic::{Request, Response, Status, Streaming};

use super::call_connections::CallConnections;
use super::log_report::log_report;
use super::report::ConsoleReporter;
use super::startup_checks::StartupChecks;
use super::{forwarded, streams};
use crate::consensus::Consensus;
use crate::consensus::membership::{JoinError, JoiningReplica, MemberError, member_messages};
use crate::consensus::transport::caller::{Caller, read_start_mark, read_stored_index};
use crate::consensus::transport::wire::peer_server::Peer;
use crate::consensus::transport::{convert, wire};
use crate::replica::bootstrap::Bootstrap;
use crate::replica::components::Components;
use crate::requests::messages;
use crate::services::leases::lease_messages;
use crate::services::members::forward::change_on_leader;
use crate::state::blocking::run_blocking;

#[derive(Clone)]
pub(crate) struct PeerService {
    pub(crate) bootstrap: Arc<Bootstrap>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) reporter: ConsoleReporter,
    pub(crate) call_connections: CallConnections,
    pub(crate) checks: StartupChecks,
}

#[derive(Clone, Copy)]
pub(super) struct RemoteAddress(pub(super) Option<SocketAddr>);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl PeerService {
    fn components(&self) -> Result<&Arc<Components>, Status> {
        let components = self.bootstrap.components();
        components.ok_or_else(|| Status::unavailable("this replica is not part of a cluster yet"))
    }

    /// Checks the caller's identity, and that neither side runs on a copy of a member's data directory.
    fn admit<T>(&self, request: &Request<T>) -> Result<(&Consensus, Caller), Status> {
        self.bootstrap.record_early_call(request.metadata());
        let components = self.components().or_else(|starting| {
            // A caller waits for a replica that is starting, so it must learn if this is the wrong one.
            self.checks.admit(request.metadata())?;
            Err(starting)
        })?;
        let caller = Caller::read(request.metadata())?;
        check_caller(components, caller)?;
        components
            .consensus
            .reject_copies(caller, read_stored_index(request.metadata()))?;
        Ok((&components.consensus, caller))
    }

    async fn admit_candidate(&self, request: &Request<wire::VoteRequest>) -> Result<&Consensus, Status> {
        // A restarting replica treats a peer's call as evidence that it is at its registered address, and so
        // is not a copy. Record the call first, because the caller may cancel during the wait below.
        self.bootstrap.record_early_call(request.metadata());
        self.bootstrap.delay_early_vote_request().await;
        let (consensus, caller) = self.admit(request)?;
        consensus.reject_if_voter_was_replaced(request.get_ref())?;
        // A candidate that has lost entries that it once acknowledged must not get a vote.
        consensus.reject_rolled_back(caller.from, request.get_ref())?;
        if let Some(mark) = read_start_mark(request.metadata()) {
            consensus.reject_diverged(caller.from, mark).await?;
        }
        Ok(consensus)
    }

    /// Like [`Self::admit`], but also requires a current member, so that a removed replica cannot forward
    /// requests. Returns the caller's node id too.
    pub(super) fn admit_member<T>(&self, request: &Request<T>) -> Result<(Arc<Components>, NodeId), Status> {
        let (_, Caller { from, .. }) = self.admit(request)?;
        let components = self.components()?;
        check_member(components, from)?;
        Ok((Arc::clone(components), from))
    }

    /// Serves a member's requests one at a time, over a stream that stays open. `handle` also gets the
    /// member's node id.
    fn serve_stream<Req, Resp, F, Handled>(
        &self,
        request: Request<Streaming<Req>>,
        handle: F,
    ) -> Result<Response<ResponseStream<Resp>>, Status>
    where
        Req: Send + 'static,
        Resp: Send + 'static,
        F: Fn(Arc<Components>, NodeId, Req) -> Handled + Copy + Send + 'static,
        Handled: Future<Output = Result<Resp, Status>> + Send,
    {
        let (components, from) = self.admit_member(&request)?;
        let responses = request.into_inner().then(move |message| {
            let components = Arc::clone(&components);
            async move {
                // The caller may have been removed since its last request.
                check_member(&components, from)?;
                handle(components, from, message?).await
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }
}

fn check_caller(components: &Components, caller: Caller) -> Result<(), Status> {
    if caller.cluster != components.identity.cluster {
        return Err(Status::failed_precondition(format!(
            "a replica of cluster {} called a replica of cluster {}: check the replica list",
            caller.cluster, components.identity.cluster
        )));
    }
    if caller.to != components.identity.node {
        return Err(Status::failed_precondition(format!(
            "the request is for node {}, but this is node {}: check the addresses",
            caller.to, components.identity.node
        )));
    }
    components.consensus.peer_table.refused.check(caller.from)?;
    if let Some(member) = components.consensus.member(caller.from)
        && !member.incarnation.admits(caller.incarnation)
    {
        return Err(Status::permission_denied(format!(
            "node {} has a different data directory than it joined with: it must rejoin under a new id",
            caller.from
        )));
    }
    Ok(())
}

fn check_member(components: &Components, from: NodeId) -> Result<(), Status> {
    match components.consensus.member(from) {
        Some(_) => Ok(()),
        None => Err(Status::permission_denied(format!(
            "node {from} is not a member of this cluster"
        ))),
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = ResponseStream<wire::AppendResponse>;
    type ProbeStream = ResponseStream<wire::DelayReport>;
    type ProposeStream = ResponseStream<wire::ProposeResponse>;
    type ReadIndexStream = ResponseStream<wire::ReadIndexResponse>;
    type SavedVoteStream = ResponseStream<wire::Vote>;
    type AskLeasesStream = ResponseStream<wire::AskLeasesResponse>;

    async fn identify(
        &self,
        request: Request<wire::IdentifyRequest>,
    ) -> Result<Response<wire::IdentifyResponse>, Status> {
        let name = request.into_inner().name;
        let own = self.bootstrap.name();
        if !self.bootstrap.responds_to(&name) {
            return Err(Status::failed_precondition(format!(
                "this replica is {own}, not {name:?}: check the addresses"
            )));
        }
        Ok(Response::new(self.bootstrap.identify()))
    }

    async fn join(
        &self,
        request: Request<wire::JoinRequest>,
    ) -> Result<Response<wire::JoinResponse>, Status> {
        let source = request
            .extensions()
            .get::<RemoteAddress>()
            .and_then(|remote| remote.0);
        let wire::JoinRequest {
            cluster_id,
            applicant,
            must_be_added,
        } = request.into_inner();
        let mut applicant = JoiningReplica::new(convert::from_applicant(applicant)?);
        // If this is set, the joining replica is admitted only after an operator's `member add`.
        applicant.must_be_added = must_be_added;
        let components = self.components()?;
        if cluster_id != components.identity.cluster.to_bytes()[..] {
            return Err(Status::failed_precondition(format!(
                "this replica belongs to cluster {}: check the replica list",
                components.identity.cluster
            )));
        }
        use wire::join_response::Result as Joined;
        let result = match components.member_manager.admit(applicant).await {
            Ok(node) => {
                // The new member dials no peer until it has the membership, so record its IP address now.
                if let Some(source) = source {
                    components
                        .consensus
                        .peer_table
                        .peer_ips
                        .add_hint(node, source.ip());
                }
                Joined::Node(node.0)
            }
            Err(JoinError::Member(MemberError::NotLeader)) => {
                Joined::Leader(components.consensus.leader_peer_address().unwrap_or_default())
            }
            Err(JoinError::NeedsMemberAdd) => Joined::NotAdded(wire::Blank {}),
            Err(error) => Joined::Refused(error.to_string()),
        };
        Ok(Response::new(wire::JoinResponse { result: Some(result) }))
    }

    async fn report_log(
        &self,
        request: Request<wire::ReportLogRequest>,
    ) -> Result<Response<wire::LogReport>, Status> {
        let report = log_report(&self.bootstrap, &*self.store, request.get_ref());
        report
            .map(Response::new)
            .ok_or_else(|| Status::unavailable("this replica cannot report its log now"))
    }

    async fn compare_log(
        &self,
        request: Request<wire::LogMark>,
    ) -> Result<Response<wire::CompareLogResponse>, Status> {
        self.checks.compare_log(request).await.map(Response::new)
    }

    async fn locate(
        &self,
        request: Request<wire::LocateRequest>,
    ) -> Result<Response<wire::LocateResponse>, Status> {
        self.checks.locate(&self.bootstrap, &request).map(Response::new)
    }

    async fn call_back(&self, request: Request<wire::Blank>) -> Result<Response<wire::Blank>, Status> {
        let (consensus, caller) = self.admit(&request)?;
        let member = consensus.member(caller.from);
        self.checks.call_back(caller, member).await.map(Response::new)
    }

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (consensus, caller) = self.admit(&request)?;
        Ok(Response::new(
            consensus.receive_appends(caller, request.into_inner()),
        ))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let consensus = self.admit_candidate(&request).await?;
        let response = consensus.receive_vote(request.into_inner()).await;
        response.map(Response::new)
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let consensus = self.admit_candidate(&request).await?;
        let response = consensus.receive_pre_vote(request.into_inner()).await;
        response.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let (consensus, caller) = self.admit(&request)?;
        let response = consensus.receive_transfer(caller, request.into_inner()).await;
        response.map(Response::new)
    }

    async fn report_down(
        &self,
        request: Request<wire::DownReport>,
    ) -> Result<Response<wire::DownReportResponse>, Status> {
        let (consensus, caller) = self.admit(&request)?;
        consensus.receive_crash_report(caller, &request.into_inner())?;
        Ok(Response::new(wire::DownReportResponse {}))
    }

    async fn probe(
        &self,
        request: Request<Streaming<wire::ProbeRequest>>,
    ) -> Result<Response<Self::ProbeStream>, Status> {
        self.serve_stream(request, streams::report_delays)
    }

    async fn snapshot_offset(
        &self,
        request: Request<wire::SnapshotOffsetRequest>,
    ) -> Result<Response<wire::SnapshotOffsetResponse>, Status> {
        let (consensus, _) = self.admit(&request)?;
        let offset = consensus.snapshot_offset(request.into_inner().id).await?;
        Ok(Response::new(wire::SnapshotOffsetResponse { offset }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::InstallSnapshotResponse>, Status> {
        let (consensus, caller) = self.admit(&request)?;
        let response = consensus.receive_snapshot(caller, request.into_inner()).await;
        response.map(Response::new)
    }

    async fn log_time(
        &self,
        request: Request<wire::Blank>,
    ) -> Result<Response<wire::LogTimeResponse>, Status> {
        self.admit(&request)?;
        let now_ms = self.components()?.proposer.now_ms();
        Ok(Response::new(wire::LogTimeResponse { now_ms }))
    }

    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        self.admit(&request)?;
        let components = self.components()?;
        let digests = &components.consensus.digests;
        let digest = digests
            .get(Index(request.into_inner().index))
            .map(|digest| digest.to_be_bytes().to_vec().into())
            .unwrap_or_default();
        Ok(Response::new(wire::DigestResponse { digest }))
    }

    async fn propose(
        &self,
        request: Request<Streaming<wire::ProposeRequest>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let (components, from) = self.admit_member(&request)?;
        self.checks.require_start_mark(request.metadata()).await?;
        let proposals = request.into_inner().map({
            let components = Arc::clone(&components);
            move |message| {
                // The caller may have been removed since its last message.
                check_member(&components, from)?;
                messages::decode_proposals(message?)
            }
        });
        let peers = Arc::clone(&components.consensus.peers);
        let responses = forwarded::propose(components, proposals)
            .try_ready_chunks(messages::PROPOSALS_PER_MESSAGE_MAX)
            // Results that were ready together with the error are dropped. The follower recovers them by
            // resending.
            .map_err(|TryReadyChunksError(_, status)| status)
            .inspect_ok(move |_| peers.send_commit_index(from))
            .map_ok(|results| stream::iter(messages::encode_results(results).map(Ok)))
            .try_flatten();
        Ok(Response::new(Box::pin(responses)))
    }

    async fn read_index(
        &self,
        request: Request<Streaming<wire::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        self.checks.require_start_mark(request.metadata()).await?;
        self.serve_stream(request, streams::read_index)
    }

    async fn saved_vote(
        &self,
        request: Request<Streaming<wire::Blank>>,
    ) -> Result<Response<Self::SavedVoteStream>, Status> {
        self.serve_stream(request, streams::report_vote)
    }

    /// Serves the lease renewals and time-to-live requests that a follower forwards for its clients.
    async fn ask_leases(
        &self,
        request: Request<Streaming<wire::AskLeasesRequest>>,
    ) -> Result<Response<Self::AskLeasesStream>, Status> {
        self.checks.require_start_mark(request.metadata()).await?;
        self.serve_stream(request, streams::serve_leases)
    }

    /// Tells a new leader how long each lease went unrenewed while this replica led the given term. Those
    /// times are final only after this replica has stepped down.
    async fn idle_leases(
        &self,
        request: Request<wire::IdleLeasesRequest>,
    ) -> Result<Response<wire::IdleLeasesResponse>, Status> {
        let (components, _) = self.admit_member(&request)?;
        let (lessor, term) = (&components.kv_leases.lessor, Term(request.get_ref().term));
        let encode = |idle: Vec<_>| lease_messages::encode_idle_leases(&idle);
        let idle = run_blocking(|| lessor.idle_leases_in(term).map(encode));
        let idle = idle.ok_or_else(|| Status::unavailable("this replica has not stepped down yet"))?;
        Ok(Response::new(idle))
    }

    async fn change_members(
        &self,
        request: Request<wire::ChangeMembersRequest>,
    ) -> Result<Response<wire::ChangeMembersResponse>, Status> {
        let (components, _) = self.admit_member(&request)?;
        let change = member_messages::from_request(request.into_inner())?;
        let changed = change_on_leader(&components.member_manager, &components.consensus, change).await;
        Ok(Response::new(member_messages::to_response(changed)))
    }

    /// Updates the caller's name and addresses in the membership.
    async fn publish_member(
        &self,
        request: Request<wire::Member>,
    ) -> Result<Response<wire::ChangeMembersResponse>, Status> {
        let (components, node) = self.admit_member(&request)?;
        let boot = Caller::read(request.metadata())?.boot;
        let member = Member {
            node,
            ..convert::from_applicant(Some(request.into_inner()))?
        };
        let published = components.member_manager.publish(member, boot).await;
        Ok(Response::new(member_messages::to_response(
            published.map(|()| Vec::new()),
        )))
    }

    /// Returns this replica's status and recent history, for the caller's web console.
    async fn report(
        &self,
        request: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        self.admit_member(&request)?;
        let report = self.reporter.report().await;
        let report = report.ok_or_else(|| Status::resource_exhausted("no report was built in time"))?;
        Ok(Response::new(wire::ReportResponse {
            report: report.into(),
        }))
    }
}

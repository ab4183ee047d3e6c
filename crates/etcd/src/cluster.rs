//! The `Cluster` service: lists and changes the members, within the replica's membership rules.
//!
//! Any replica accepts a change and forwards it to the leader. The response lists the members after the
//! change. etcd's clients change one member at a time, so an even number of voters is allowed here, whereas
//! `quorate member` accepts an even number only when forced.

use std::sync::Once;

use quorate_api::etcdserverpb::cluster_server;
use quorate_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, ResponseHeader,
};
use quorate_kv::{KvAuthError, KvCommand, KvReply, KvRequirement, NewMember};
use quorate_machine::{Command, Reply};
use quorate_replica::MemberChange;
use quorate_types::{NodeId, Revision};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::admin_api::AdminApi;
use crate::auth::{AuthGuard, Credentials};
use crate::convert::member::{self, AddAction, Members, Scheme};
use crate::deadline;
use crate::error::{self, RpcResult};
use crate::gate::CutOffGate;
use crate::rejection::{AdminError, Denied};
use crate::replica_api;

pub(crate) struct Cluster<R> {
    pub(crate) replica: R,
    pub(crate) guard: AuthGuard,
    pub(crate) scheme: Scheme,
    pub(crate) list_access: MemberListAccess,
}

/// Decides which callers may list the members while authentication is on.
pub(crate) struct MemberListAccess {
    allows_anonymous: bool,
    /// Ensures that the warning about anonymous requests is logged only once.
    warn_once: Once,
}

impl MemberListAccess {
    pub(crate) fn new(allows_anonymous: bool) -> Self {
        let warn_once = Once::new();
        Self {
            allows_anonymous,
            warn_once,
        }
    }

    /// Returns the result of the login check, but ignores a failed login if anonymous listing is allowed.
    fn filter_login(&self, checked: Result<(), Denied>) -> Result<(), Status> {
        match checked {
            Err(Denied::InvalidToken | Denied::NotPermitted(_)) if self.allows_anonymous => return Ok(()),
            Err(Denied::NotPermitted(KvAuthError::UserEmpty)) => self.warn_once.call_once(|| {
                tracing::warn!(
                    "rejected a member list request without a login. Patroni sends one before it logs in; to allow \
                     that, set auth.open_member_list (QUORATE_AUTH_OPEN_MEMBER_LIST=true)"
                );
            }),
            _ => {}
        }
        checked.map_err(error::denied)
    }
}

impl<R: AdminApi> Cluster<R> {
    async fn local_members(&self) -> Result<Members, Status> {
        // Read the unstarted members first, so that none is missed if it starts meanwhile.
        let pending = self.replica.local_image()?.pending_members();
        let started = self.replica.membership().await.map_err(error::unavailable)?;
        Ok(Members::new(started, pending))
    }

    /// Checks that the caller is root, with a linearizable read, and returns the current members.
    async fn members_for_root(&self, metadata: &MetadataMap, deadline: Instant) -> Result<Members, Status> {
        let credentials = Credentials::of(metadata);
        let required = self
            .guard
            .require(&self.replica, &credentials, &KvRequirement::Root, deadline);
        required.await.map_err(error::denied)?;
        self.local_members().await
    }

    async fn change(
        &self,
        before: Members,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Vec<Member>, Status> {
        let mut pending = before.unstarted;
        pending.retain(|pending| !change.remove.contains(&pending.node));
        let started = self.replica.change_members(change, deadline).await;
        let started = started.map_err(error::membership)?;
        Ok(Members::new(started, pending).to_proto(self.scheme))
    }

    /// Adds an unstarted member, or changes its peer address. Returns its id, and whether it existed.
    async fn change_unstarted(&self, command: Command, deadline: Instant) -> Result<(NodeId, bool), Status> {
        match replica_api::propose(&self.replica, command, deadline).await? {
            Reply::Kv(KvReply::PendingMemberChanged { node, existed }) => Ok((node, existed)),
            _ => Err(Status::internal("unexpected result of a membership change")),
        }
    }

    /// As in etcd, the header of these responses has no revision.
    fn header(&self) -> ResponseHeader {
        self.replica.header(Revision(0))
    }
}

#[tonic::async_trait]
impl<R: AdminApi> cluster_server::Cluster for Cluster<R> {
    async fn member_add(&self, request: Request<MemberAddRequest>) -> RpcResult<MemberAddResponse> {
        let (metadata, _, request) = request.into_parts();
        let deadline = deadline::of(&metadata);
        let addresses = member::parse_peer_urls(&request.peer_ur_ls).map_err(error::invalid)?;
        let before = self.members_for_root(&metadata, deadline).await?;
        let addition = member::add_action(addresses, request.is_learner, &before);
        let (node, members) = match addition.map_err(error::admin)? {
            AddAction::AlreadyLearner(node) => (node, before.to_proto(self.scheme)),
            AddAction::Promote(node) => (
                node,
                self.change(before, member::promote_change(node), deadline)
                    .await?,
            ),
            AddAction::AddUnstarted(peer_address) => {
                let command = Command::from(NewMember {
                    name: String::new(),
                    peer_address,
                    promote: !request.is_learner,
                });
                let (node, existed) = self.change_unstarted(command, deadline).await?;
                if existed {
                    return Err(error::admin(AdminError::PeerUrlTaken));
                }
                (node, self.local_members().await?.to_proto(self.scheme))
            }
        };
        Ok(Response::new(MemberAddResponse {
            header: Some(self.header()),
            member: members.iter().find(|member| member.id == node.0).cloned(),
            members,
        }))
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> RpcResult<MemberRemoveResponse> {
        let (metadata, _, request) = request.into_parts();
        let deadline = deadline::of(&metadata);
        let before = self.members_for_root(&metadata, deadline).await?;
        let change = member::removal(request.id, &before).map_err(error::admin)?;
        let members = self.change(before, change, deadline).await?;
        let header = Some(self.header());
        Ok(Response::new(MemberRemoveResponse { header, members }))
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> RpcResult<MemberUpdateResponse> {
        let (metadata, _, request) = request.into_parts();
        let deadline = deadline::of(&metadata);
        let before = self.members_for_root(&metadata, deadline).await?;
        let node = before.find(request.id).map_err(error::admin)?;
        let addresses = member::parse_peer_urls(&request.peer_ur_ls).map_err(error::invalid)?;
        let peer_address = member::unused_address(addresses, Some(node), &before).map_err(error::admin)?;
        let members = if before.is_unstarted(node) {
            let command = Command::Kv(KvCommand::MovePendingMember { node, peer_address });
            let (_, existed) = self.change_unstarted(command, deadline).await?;
            if !existed {
                return Err(error::admin(AdminError::MemberNotFound));
            }
            self.local_members().await?.to_proto(self.scheme)
        } else {
            self.change(before, member::relocation(node, peer_address), deadline)
                .await?
        };
        let header = Some(self.header());
        Ok(Response::new(MemberUpdateResponse { header, members }))
    }

    async fn member_list(&self, request: Request<MemberListRequest>) -> RpcResult<MemberListResponse> {
        let credentials = Credentials::of(request.metadata());
        let deadline = deadline::of(request.metadata());
        if request.get_ref().linearizable {
            let required = async {
                let checked = self.guard.require(
                    &self.replica,
                    &credentials,
                    &KvRequirement::Authenticated,
                    deadline,
                );
                self.list_access.filter_login(checked.await)
            };
            CutOffGate::of(&request).run_unless_cut_off(required).await?;
        } else if !self.list_access.allows_anonymous {
            let required = self.guard.require_local(
                &self.replica,
                &credentials,
                &KvRequirement::Authenticated,
                deadline,
            );
            self.list_access.filter_login(required.await)?;
        }
        let has_tls = request.extensions().get::<quorate_host::Encrypted>().is_some();
        let members = self
            .local_members()
            .await?
            .to_proto(self.scheme.for_caller(has_tls));
        let header = Some(self.header());
        Ok(Response::new(MemberListResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> RpcResult<MemberPromoteResponse> {
        let (metadata, _, request) = request.into_parts();
        let deadline = deadline::of(&metadata);
        let before = self.members_for_root(&metadata, deadline).await?;
        let change = member::promotion(request.id, &before).map_err(error::admin)?;
        let members = self.change(before, change, deadline).await?;
        let header = Some(self.header());
        Ok(Response::new(MemberPromoteResponse { header, members }))
    }
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;

//! `Cluster`: who is a member, and changing that. What may be changed stands with the membership of the replica.
//!
//! A change is made at the leader, wherever it is asked for; an answer lists the members after it. One at a time as etcd's
//! clients change them, members may vote in even numbers for a while, which `quorate member` has to be forced to.

use quorate_api::etcdserverpb::cluster_server;
use quorate_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse, ResponseHeader,
};
use quorate_replica::MemberChange;
use quorate_replica::machine::{Command, KvNeed, NewMember, Reply};
use quorate_types::{NodeId, Revision};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::auth::{Credentials, Guard};
use crate::convert::Declined;
use crate::convert::member::{self, Addition, Members, Scheme};
use crate::group::{self, Group};
use crate::{deadline, error};

/// What a call ends with.
type Answer<T> = Result<Response<T>, Status>;

pub(crate) struct Cluster<N> {
    pub(crate) node: N,
    pub(crate) guard: Guard,
    /// Of the members' URLs.
    pub(crate) scheme: Scheme,
}

impl<N: Group> Cluster<N> {
    /// The members as this replica knows them.
    async fn known(&self) -> Result<Members, Status> {
        let unavailable = |unavailable| error::unavailable(&unavailable);
        // In this order, a member that starts meanwhile is in at least one of the two.
        let pending = self.node.read_stale().map_err(unavailable)?.pending_members();
        let started = self.node.roster().await.map_err(unavailable)?;
        Ok(Members::new(started, pending))
    }

    /// Checks the caller behind a read barrier, so [`Self::known`] is current afterwards.
    async fn require(&self, shown: &Credentials, need: KvNeed<'_>, deadline: Instant) -> Result<(), Status> {
        let required = self.guard.require(&self.node, shown, &need, deadline);
        required.await.map_err(error::denied)
    }

    /// Applies a change, and lists the members after it.
    async fn change(
        &self,
        before: Members,
        change: MemberChange,
        deadline: Instant,
    ) -> Result<Vec<Member>, Status> {
        let mut pending = before.unstarted;
        pending.retain(|pending| !change.remove.contains(&pending.node));
        let started = self.node.change_members(change, deadline).await;
        let started = started.map_err(|error| error::member(&error))?;
        Ok(Members::new(started, pending).listed(self.scheme))
    }

    /// Adds or moves an unstarted member. Returns its node id, and whether it existed before.
    async fn change_unstarted(&self, command: Command, deadline: Instant) -> Result<(NodeId, bool), Status> {
        match group::decide_if_supported(&self.node, command, deadline).await? {
            Reply::PendingMemberChanged { node, existed } => Ok((node, existed)),
            _ => Err(Status::internal("unexpected result of a membership change")),
        }
    }

    /// etcd leaves the revision out of these.
    fn header(&self) -> ResponseHeader {
        self.node.stamp().header(Revision(0))
    }
}

#[tonic::async_trait]
impl<N: Group> cluster_server::Cluster for Cluster<N> {
    async fn member_add(&self, request: Request<MemberAddRequest>) -> Answer<MemberAddResponse> {
        let shown = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        let addresses = member::addresses(&request.peer_ur_ls).map_err(error::invalid)?;
        self.require(&shown, KvNeed::Root, deadline).await?;
        let before = self.known().await?;
        let addition = member::addition(addresses, request.is_learner, &before);
        let (node, members) = match addition.map_err(error::declined)? {
            Addition::Joined(node) => (node, before.listed(self.scheme)),
            Addition::Promote(node) => (node, self.change(before, member::promotes(node), deadline).await?),
            Addition::Unstarted(peer_address) => {
                let command = Command::AddPendingMember(NewMember {
                    name: String::new(),
                    peer_address,
                    promote: !request.is_learner,
                });
                let (node, existed) = self.change_unstarted(command, deadline).await?;
                if existed {
                    return Err(error::declined(Declined::PeerUrlTaken));
                }
                (node, self.known().await?.listed(self.scheme))
            }
        };
        Ok(Response::new(MemberAddResponse {
            header: Some(self.header()),
            member: members.iter().find(|member| member.id == node.0).cloned(),
            members,
        }))
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> Answer<MemberRemoveResponse> {
        let shown = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        self.require(&shown, KvNeed::Root, deadline).await?;
        let before = self.known().await?;
        let change = member::removal(request.id, &before).map_err(error::declined)?;
        let members = self.change(before, change, deadline).await?;
        Ok(Response::new(MemberRemoveResponse {
            header: Some(self.header()),
            members,
        }))
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> Answer<MemberUpdateResponse> {
        let shown = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        self.require(&shown, KvNeed::Root, deadline).await?;
        let before = self.known().await?;
        let node = before.find(request.id).map_err(error::declined)?;
        let addresses = member::addresses(&request.peer_ur_ls).map_err(error::invalid)?;
        let peer_address = member::free_address(addresses, Some(node), &before).map_err(error::declined)?;
        let members = if before.is_unstarted(node) {
            let command = Command::MovePendingMember { node, peer_address };
            let (_, existed) = self.change_unstarted(command, deadline).await?;
            if !existed {
                return Err(error::declined(Declined::MemberNotFound));
            }
            self.known().await?.listed(self.scheme)
        } else {
            self.change(before, member::relocation(node, peer_address), deadline)
                .await?
        };
        Ok(Response::new(MemberUpdateResponse {
            header: Some(self.header()),
            members,
        }))
    }

    async fn member_list(&self, request: Request<MemberListRequest>) -> Answer<MemberListResponse> {
        let shown = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        if request.linearizable {
            self.require(&shown, KvNeed::Known, deadline).await?;
        } else {
            let required = self
                .guard
                .require_local(&self.node, &shown, &KvNeed::Known, deadline);
            required.await.map_err(error::denied)?;
        }
        let members = self.known().await?.listed(self.scheme);
        Ok(Response::new(MemberListResponse {
            header: Some(self.header()),
            members,
        }))
    }

    async fn member_promote(&self, request: Request<MemberPromoteRequest>) -> Answer<MemberPromoteResponse> {
        let shown = Credentials::of(request.metadata());
        let (deadline, request) = (deadline::of(request.metadata()), request.into_inner());
        self.require(&shown, KvNeed::Root, deadline).await?;
        let before = self.known().await?;
        let change = member::promotion(request.id, &before).map_err(error::declined)?;
        let members = self.change(before, change, deadline).await?;
        Ok(Response::new(MemberPromoteResponse {
            header: Some(self.header()),
            members,
        }))
    }
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;

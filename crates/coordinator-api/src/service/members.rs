//! The `Members` service changes the Raft membership. `PendingMembers` records members that an operator has
//! announced but that have not started yet; an announcement is stored only while etcd authentication is on.

use quorate_api::v1;
use quorate_machine::Command;
use quorate_replica::MemberError;
use quorate_server::status_message;
use quorate_types::Member;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::member;
use crate::convert::write::Proposal;
use crate::{deadline, status};

#[derive(Clone)]
pub(super) struct Members(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::members_server::Members for Members {
    async fn change(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> RpcResult<v1::ChangeMembersResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.0.require_root(request.metadata(), deadline).await?;
        let change = member::change_from_proto(request.into_inner()).map_err(status::malformed)?;
        self.0.check_leader()?;
        let changed = tokio::time::timeout_at(deadline, self.0.replica().change_members(change)).await;
        // After a timeout, the change may still take effect.
        let changed = changed.unwrap_or(Err(MemberError::OutcomeUnknown));
        changed.map_err(|error| status::member_error(&error, &self.0.leadership()))?;
        let members = status_message::members(&self.0.replica().status());
        Ok(Response::new(v1::ChangeMembersResponse { members }))
    }
}

#[tonic::async_trait]
impl v1::pending_members_server::PendingMembers for Members {
    async fn add(
        &self,
        request: Request<v1::AddPendingMemberRequest>,
    ) -> RpcResult<v1::AddPendingMemberResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.0.require_root(request.metadata(), deadline).await?;
        let new_member = member::new_member(request.into_inner()).map_err(status::malformed)?;
        let image = self.0.image(deadline).await?;
        let is_member = self
            .started_members()
            .iter()
            .any(|member| new_member.matches(member));
        if image.kv_auth().is_on() && !is_member {
            let (command, request_id) = (Command::from(new_member), None);
            drop(image);
            self.0
                .propose(&Proposal { command, request_id }, deadline)
                .await?;
        }
        Ok(Response::new(v1::AddPendingMemberResponse {}))
    }

    async fn list(
        &self,
        request: Request<v1::ListPendingMembersRequest>,
    ) -> RpcResult<v1::ListPendingMembersResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.0.require_root(request.metadata(), deadline).await?;
        let mut pending = self.0.image(deadline).await?.pending_members();
        let started = self.started_members();
        pending.retain(|pending| !started.iter().any(|member| pending.started_as(member)));
        let members = pending.into_iter().map(member::pending_to_proto).collect();
        Ok(Response::new(v1::ListPendingMembersResponse { members }))
    }
}

impl Members {
    fn started_members(&self) -> Vec<Member> {
        self.0.replica().members().borrow().clone()
    }
}

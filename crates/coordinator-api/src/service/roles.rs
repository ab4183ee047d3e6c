//! The `Roles` service: leader election for external active/standby services. Each such service is an
//! "elected role", which is unrelated to Raft roles and auth roles.

use std::time::Duration;

use quorate_api::v1;
use quorate_coordinator::{CoordinatorReply, RoleStatus};
use quorate_machine::{Command, Reply};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::role;
use crate::permission_check::PermissionCheck;
use crate::{deadline, status};

/// `Wait` returns after this long even if nothing has changed.
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) struct Roles(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::roles_server::Roles for Roles {
    async fn heartbeat(
        &self,
        request: Request<v1::RoleHeartbeatRequest>,
    ) -> RpcResult<v1::RoleHeartbeatResponse> {
        let deadline = deadline::for_call(request.metadata());
        PermissionCheck::of(&request)
            .require(&request.get_ref().role)
            .await?;
        let command = role::heartbeat_command(request.into_inner()).map_err(status::malformed)?;
        let status = self.propose(command, deadline).await?;
        Ok(Response::new(role::heartbeat_response(status)))
    }

    async fn wait(&self, request: Request<v1::WaitRoleRequest>) -> RpcResult<v1::WaitRoleResponse> {
        let deadline = deadline::for_call(request.metadata()).min(Instant::now() + WAIT_MAX);
        PermissionCheck::of(&request)
            .require(&request.get_ref().role)
            .await?;
        let last_seen = request.into_inner();
        let name = role::role_name(last_seen.role).map_err(status::malformed)?;
        self.0.wait_for_start(deadline).await?;
        let elections = self.elections_if_leader()?;
        tokio::select! {
            _ = timeout_at(deadline, elections.changed(&name, last_seen.token, last_seen.stop_requested)) => {
                Ok(Response::new(v1::WaitRoleResponse {}))
            }
            () = self.0.shutdown_token().cancelled() => Err(status::stopping(&self.0.leadership())),
        }
    }

    async fn list(&self, request: Request<v1::ListRolesRequest>) -> RpcResult<v1::ListRolesResponse> {
        let deadline = deadline::for_call(request.metadata());
        let check = PermissionCheck::of(&request);
        let name = request.into_inner().role.map(role::role_name).transpose();
        let name = name.map_err(status::malformed)?;
        if let Some(name) = &name {
            check.require(name).await?;
        }
        let image = self.0.image(deadline).await?;
        let mut roles = match name {
            Some(name) => image.role(&name).iter().map(role::info).collect(),
            None => role::list(&image),
        };
        check.retain(&mut roles, |role| &role.name)?;
        Ok(Response::new(v1::ListRolesResponse { roles }))
    }

    async fn transfer(
        &self,
        request: Request<v1::TransferRoleRequest>,
    ) -> RpcResult<v1::TransferRoleResponse> {
        let deadline = deadline::for_call(request.metadata());
        let (check, name) = (PermissionCheck::of(&request), request.get_ref().role.clone());
        if check.is_on() {
            check.require(&name).await?;
        } else {
            self.0.require_root(request.metadata(), deadline).await?;
        }
        let command = role::transfer_command(request.into_inner()).map_err(status::malformed)?;
        self.propose(command, deadline).await?;
        let image = self.0.replica().stale_image().ok();
        let role = image.and_then(|image| image.role(&name)).as_ref().map(role::info);
        Ok(Response::new(v1::TransferRoleResponse { role }))
    }
}

impl Roles {
    fn elections_if_leader(&self) -> Result<quorate_replica::RoleElections, Status> {
        self.0.check_leader()?;
        self.0.replica().roles().map_err(status::unavailable)
    }

    async fn propose(&self, command: Command, deadline: Instant) -> Result<RoleStatus, Status> {
        self.0.wait_for_start(deadline).await?;
        let elections = self.elections_if_leader()?;
        match elections.propose(command, deadline).await {
            Ok(Ok(Reply::Coordinator(CoordinatorReply::Role(status)))) => Ok(status),
            Ok(Ok(_)) => Err(Status::internal("a role command had another kind of result")),
            Ok(Err(rejection)) => Err(status::rejected(rejection)),
            Err(why) => Err(status::unavailable(why)),
        }
    }
}

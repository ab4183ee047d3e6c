//! The `LeaderPriorities` service.

use quorate_api::v1;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;

pub(super) struct LeaderPriorities(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::leader_priorities_server::LeaderPriorities for LeaderPriorities {
    async fn list_leader_priorities(
        &self,
        _: Request<v1::ListLeaderPrioritiesRequest>,
    ) -> RpcResult<v1::ListLeaderPrioritiesResponse> {
        let mut response = v1::ListLeaderPrioritiesResponse::default();
        for (node, priority) in self.0.replica().leader_priorities() {
            let mut entry = v1::LeaderPriority::default();
            entry.node_id = node.0;
            entry.priority = priority;
            response.priorities.push(entry);
        }
        Ok(Response::new(response))
    }
}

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
        let known = self.0.replica().leader_priorities().into_iter();
        let priorities = known.map(|(node, priority)| v1::LeaderPriority {
            node_id: node.0,
            priority,
        });
        Ok(Response::new(v1::ListLeaderPrioritiesResponse {
            priorities: priorities.collect(),
        }))
    }
}

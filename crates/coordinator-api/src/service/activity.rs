//! The `Activity` service.

use std::sync::Arc;

use quorate_api::v1;
use quorate_server::RequestLog;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::deadline;

pub(super) struct Activity(pub(super) ServiceContext, pub(super) Arc<RequestLog>);

#[tonic::async_trait]
impl v1::activity_server::Activity for Activity {
    async fn list_busy_clients(
        &self,
        request: Request<v1::ListBusyClientsRequest>,
    ) -> RpcResult<v1::ListBusyClientsResponse> {
        let metadata = request.metadata();
        self.0
            .require_root(metadata, deadline::for_call(metadata))
            .await?;
        Ok(Response::new(self.1.busiest_clients()))
    }
}

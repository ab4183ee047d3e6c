//! The `Ids` service: allocates unique ids.

use quorate_api::v1;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::{deadline, status};

pub(super) struct Ids(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::ids_server::Ids for Ids {
    async fn alloc_id(&self, request: Request<v1::AllocIdRequest>) -> RpcResult<v1::AllocIdResponse> {
        if request.get_ref().request.is_some() {
            // An allocation with a request id goes through the log, so that a retry returns the same ids.
            return self.0.write(request).await;
        }
        let (count, deadline) = (request.get_ref().count, deadline::for_call(request.metadata()));
        self.0.check_leader()?;
        let allocated = self.0.replica().take_ids(count, deadline).await;
        let first = allocated
            .map_err(status::unavailable)?
            .map_err(status::rejected)?;
        Ok(Response::new(v1::AllocIdResponse { first, count }))
    }
}

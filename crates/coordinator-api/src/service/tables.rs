//! The `Tables` service.

use quorate_api::v1;
use tokio::sync::Mutex;
use tonic::{Request, Response};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::table_rows;
use crate::limits::TABLES_LISTED_MAX;
use crate::{deadline, status};

pub(super) struct Tables {
    context: ServiceContext,
    /// A listing visits every row, so all callers together get one thread and keep one state image.
    measuring: Mutex<()>,
}

impl Tables {
    pub(super) fn new(context: ServiceContext) -> Self {
        Self {
            context,
            measuring: Mutex::default(),
        }
    }
}

#[tonic::async_trait]
impl v1::tables_server::Tables for Tables {
    async fn list_tables(
        &self,
        request: Request<v1::ListTablesRequest>,
    ) -> RpcResult<v1::ListTablesResponse> {
        let deadline = deadline::for_call(request.metadata());
        self.context.require_user(request.metadata()).await?;
        let _only_caller = self.measuring.lock().await;
        let image = self.context.image(deadline).await?;
        Ok(Response::new(
            quorate_server::tables::measure(&image, TABLES_LISTED_MAX).await,
        ))
    }

    async fn list_table_rows(
        &self,
        request: Request<v1::ListTableRowsRequest>,
    ) -> RpcResult<v1::ListTableRowsResponse> {
        let deadline = deadline::for_call(request.metadata());
        // Rows are etcd keys, so a mere login would get around etcd's permissions.
        self.context.require_root(request.metadata(), deadline).await?;
        table_rows::check(request.get_ref()).map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        Ok(Response::new(table_rows::page(&image, request.get_ref())))
    }
}

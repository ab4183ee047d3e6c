//! The `Pools` service: users' own work items, and the streams of their workers.

use std::sync::Arc;

use quorate_api::v1;
use quorate_coordinator::{CoordinatorReply, POOL_WORKER_KIND, PoolChange, PoolView, WorkCommand, WorkReply};
use quorate_host::Connection;
use quorate_machine::Reply;
use quorate_server::Viewer;
use quorate_server::status_message::millis;
use quorate_state::truncated;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::handler::{ResponseStream, RpcResult};
use crate::context::ServiceContext;
use crate::convert::pool::proposal;
use crate::convert::read::Read;
use crate::convert::write::request_id;
use crate::convert::{Malformed, WorkerLookupError, labels};
use crate::permission_check::PermissionCheck;
use crate::reports::Reports;
use crate::session::crashes::CrashDetector;
use crate::session::order_window::OrderWindow;
use crate::session::pool_stream::PoolStream;
use crate::session::registry::StreamRegistry;
use crate::session::requests::Requests;
use crate::{deadline, status};

pub(super) struct Pools {
    pub(super) context: ServiceContext,
    pub(super) registry: Arc<StreamRegistry>,
    pub(super) crashes: Arc<CrashDetector>,
    pub(super) reports: Arc<Reports>,
}

impl Pools {
    async fn change(
        &self,
        pool: String,
        change: PoolChange,
        id: Option<v1::RequestId>,
        deadline: Instant,
    ) -> Result<Reply, Status> {
        let mut proposal = proposal(pool, change).map_err(status::malformed)?;
        proposal.request_id = request_id(id).map_err(status::malformed)?;
        self.context.propose(&proposal, deadline).await
    }

    fn add_report_ages(&self, pool: &PoolView, items: &mut [v1::PoolItem]) {
        let term = self.context.leadership().term;
        for item in items {
            let is_owned =
                || pool.work_of(&item.key).and_then(|work| pool.owner_token(work)) == Some(item.token);
            let report = self.reports.get(term, pool.name(), &item.key, item.token);
            item.report_age_ms = report.filter(|_| is_owned()).map(|report| millis(report.age()));
        }
    }
}

#[tonic::async_trait]
impl v1::pools_server::Pools for Pools {
    type JoinPoolStream = ResponseStream<v1::JoinPoolResponse>;

    async fn join_pool(
        &self,
        request: Request<Streaming<v1::JoinPoolRequest>>,
    ) -> RpcResult<Self::JoinPoolStream> {
        self.context.require_user(request.metadata()).await?;
        let labels = labels::capacities(request.metadata());
        let has_header = |name: &str| request.metadata().get(name).is_some_and(|value| value == "1");
        let stream = PoolStream {
            labels: labels.map_err(|rule| status::malformed(Malformed::new("labels", rule)))?,
            zone: labels::zone(request.metadata())
                .map_err(|rule| status::malformed(Malformed::new("zone", rule)))?,
            window: OrderWindow::from_headers(request.metadata()).map_err(status::malformed)?,
            takes_digest: has_header("quorate-digest"),
            has_reports_and_values: has_header("quorate-reports-and-values"),
            connection: request.extensions().get::<Connection>().cloned(),
            permission: PermissionCheck::of(&request),
            requests: Requests::new(request.into_inner()),
            context: self.context.clone(),
            registry: Arc::clone(&self.registry),
            crashes: Arc::clone(&self.crashes),
            reports: Arc::clone(&self.reports),
        };
        Ok(Response::new(Box::pin(stream.responses())))
    }

    async fn put_pool_item(
        &self,
        request: Request<v1::PutPoolItemRequest>,
    ) -> RpcResult<v1::PutPoolItemResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let item = request.into_inner();
        let (key, payload, weight) = (item.key, item.payload.into(), item.weight);
        self.change(
            item.pool,
            PoolChange::Put { key, payload, weight },
            item.request,
            deadline,
        )
        .await?;
        Ok(Response::new(v1::PutPoolItemResponse {}))
    }

    async fn delete_pool_item(
        &self,
        request: Request<v1::DeletePoolItemRequest>,
    ) -> RpcResult<v1::DeletePoolItemResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let v1::DeletePoolItemRequest { pool, key, request } = request.into_inner();
        self.change(pool, PoolChange::Delete(key), request, deadline)
            .await?;
        Ok(Response::new(v1::DeletePoolItemResponse {}))
    }

    async fn list_pools(&self, request: Request<v1::ListPoolsRequest>) -> RpcResult<v1::ListPoolsResponse> {
        self.context.require_user(request.metadata()).await?;
        let check = PermissionCheck::of(&request);
        let mut response = self.context.read(request).await?;
        check.retain(&mut response.get_mut().pools, |pool| &pool.name)?;
        Ok(response)
    }

    async fn list_pool_items(
        &self,
        request: Request<v1::ListPoolItemsRequest>,
    ) -> RpcResult<v1::ListPoolItemsResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let is_viewer = request.extensions().get::<Viewer>().is_some();
        let query = request.into_inner();
        query.check().map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        let mut page = query.response(&image).map_err(status::rejected)?;
        if let Some(pool) = image.pool(&query.pool) {
            self.add_report_ages(&pool, &mut page.items);
        }
        if is_viewer {
            for item in &mut page.items {
                (item.payload, item.value) = Default::default();
            }
        }
        Ok(Response::new(page))
    }

    async fn list_pool_workers(
        &self,
        request: Request<v1::ListPoolWorkersRequest>,
    ) -> RpcResult<v1::ListPoolWorkersResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let query = request.into_inner();
        query.check().map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        let mut page = query.response(&image).map_err(status::rejected)?;
        if let Some(pool) = image.pool(&query.pool) {
            for worker in &mut page.workers {
                let session = pool.session_of(POOL_WORKER_KIND, &worker.name);
                worker.disconnected = session.is_some_and(|session| !self.registry.has_stream(session.id));
            }
        }
        Ok(Response::new(page))
    }

    async fn drain_pool_worker(
        &self,
        request: Request<v1::DrainPoolWorkerRequest>,
    ) -> RpcResult<v1::DrainPoolWorkerResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let v1::DrainPoolWorkerRequest { pool, name, draining } = request.into_inner();
        let view = self.context.image(deadline).await?.pool(&pool);
        let worker = view.and_then(|view| view.session_of(POOL_WORKER_KIND, &name)?.work_as);
        let worker = worker.ok_or_else(|| {
            let name = format!("{} in the pool {}", truncated(&name), truncated(&pool));
            status::lookup_error(WorkerLookupError::NotFound(name))
        })?;
        self.change(
            pool,
            PoolChange::Work(WorkCommand::Drain { worker, draining }),
            None,
            deadline,
        )
        .await?;
        Ok(Response::new(v1::DrainPoolWorkerResponse {}))
    }

    async fn retry_pool_items(
        &self,
        request: Request<v1::RetryPoolItemsRequest>,
    ) -> RpcResult<v1::RetryPoolItemsResponse> {
        self.context
            .require_pool_user(&request, &request.get_ref().pool)
            .await?;
        let deadline = deadline::for_call(request.metadata());
        let mut retried = 0;
        loop {
            let retry = PoolChange::Work(WorkCommand::Retry { collection: None });
            let reply = self
                .change(request.get_ref().pool.clone(), retry, None, deadline)
                .await?;
            let Reply::Coordinator(CoordinatorReply::Work(WorkReply::Retried { done, more })) = reply else {
                return Err(Status::internal("a retry had the result of another command"));
            };
            retried += u64::from(done);
            if !more {
                return Ok(Response::new(v1::RetryPoolItemsResponse { retried }));
            }
        }
    }
}

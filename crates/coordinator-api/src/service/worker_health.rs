//! The `WorkerHealth` service: takes progress reports, lists sick workers, and lists and retries the work that is set aside.

use quorate_api::v1;
use quorate_coordinator::{CoordinatorRejection, CoordinatorReply, LeaseId, WorkCommand, WorkReply};
use quorate_machine::{Command, Rejection, Reply};
use quorate_types::Epoch;
use quorate_types::limits::RECLAIMED_PER_COMMAND_MAX;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::vector::assignment::advanced_from_proto;
use crate::convert::worker_health::selected_collection;
use crate::convert::write::Proposal;
use crate::{deadline, status};

pub(super) struct WorkerHealth(pub(super) ServiceContext);

#[tonic::async_trait]
impl v1::worker_health_server::WorkerHealth for WorkerHealth {
    async fn list_sick_workers(
        &self,
        request: Request<v1::ListSickWorkersRequest>,
    ) -> RpcResult<v1::ListSickWorkersResponse> {
        self.0.read(request).await
    }

    async fn list_set_aside_work(
        &self,
        request: Request<v1::ListSetAsideWorkRequest>,
    ) -> RpcResult<v1::ListSetAsideWorkResponse> {
        self.0.read(request).await
    }

    async fn report_progress(
        &self,
        request: Request<v1::ReportProgressRequest>,
    ) -> RpcResult<v1::ReportProgressResponse> {
        let deadline = deadline::for_call(request.metadata());
        let request = request.into_inner();
        let (session, epoch) = (LeaseId(request.session_id), Epoch(request.epoch));
        let mut items = advanced_from_proto(request.advanced).map_err(status::malformed)?;
        let image = self.0.image(deadline).await?;
        let Some(live) = image.session(session).filter(|live| live.epoch == epoch) else {
            let fenced = CoordinatorRejection::SessionFenced { session, epoch };
            return Err(status::rejected(Rejection::Coordinator(fenced)));
        };
        if let Some(worker) = live.work_as {
            items.retain(|work| image.assignment(worker, *work).is_some());
            self.0
                .replica()
                .record_progress(worker, items)
                .map_err(status::unavailable)?;
        }
        Ok(Response::new(v1::ReportProgressResponse {}))
    }

    async fn retry_work(&self, request: Request<v1::RetryWorkRequest>) -> RpcResult<v1::RetryWorkResponse> {
        let deadline = deadline::for_call(request.metadata());
        let image = self.0.image(deadline).await?;
        let collection =
            selected_collection(&image, request.get_ref().collection_id).map_err(status::rejected)?;
        let retry = Command::from(WorkCommand::Retry { collection });
        let mut builds: Vec<_> = image.failed_builds().map(|build| build.work).collect();
        builds.retain(|work| collection.is_none_or(|id| work.collection() == id));
        drop(image);
        let mut retried = self.retry(retry, deadline).await?;
        for batch in builds.chunks(RECLAIMED_PER_COMMAND_MAX) {
            let items = batch.to_vec();
            retried += self
                .retry(WorkCommand::RetryBuilds { items }.into(), deadline)
                .await?;
        }
        Ok(Response::new(v1::RetryWorkResponse { retried }))
    }
}

impl WorkerHealth {
    /// Proposes `command` until nothing is left, and returns the number of items that it has retried.
    async fn retry(&self, command: Command, deadline: Instant) -> Result<u64, Status> {
        let request_id = None;
        let (proposal, mut retried) = (Proposal { command, request_id }, 0);
        loop {
            let reply = self.0.propose(&proposal, deadline).await?;
            let Reply::Coordinator(CoordinatorReply::Work(WorkReply::Retried { done, more })) = reply else {
                return Err(Status::internal("a retry had the result of another command"));
            };
            retried += u64::from(done);
            if !more {
                return Ok(retried);
            }
        }
    }
}

//! The `Workers` service: lists workers and their assignments, explains placement, and drains or moves work.

use std::sync::Arc;

use quorate_api::v1;
use quorate_coordinator::{
    CoordinatorRejection, CoordinatorReply, LeaseId, WorkCommand, WorkItemId, WorkMove, WorkReply, WorkerId,
};
use quorate_machine::{Command, Rejection, Reply, StateImage};
use quorate_planner::{explain, explain_rejected_move};
use quorate_types::LogTime;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::handler::RpcResult;
use crate::context::ServiceContext;
use crate::convert::vector::selector::{WorkerSelector, work_selector, worker_selector};
use crate::convert::worker::{describe_response, explain_response, explanation};
use crate::convert::write::Proposal;
use crate::convert::{Malformed, page};
use crate::session::registry::StreamRegistry;
use crate::{deadline, status};

pub(super) struct Workers {
    pub(super) context: ServiceContext,
    pub(super) registry: Arc<StreamRegistry>,
}

#[tonic::async_trait]
impl v1::workers_server::Workers for Workers {
    async fn list_workers(
        &self,
        request: Request<v1::ListWorkersRequest>,
    ) -> RpcResult<v1::ListWorkersResponse> {
        let mut response = self.context.read(request).await?;
        for info in &mut response.get_mut().workers {
            self.mark_suspect(info);
        }
        Ok(response)
    }

    async fn describe_worker(
        &self,
        request: Request<v1::DescribeWorkerRequest>,
    ) -> RpcResult<v1::DescribeWorkerResponse> {
        let deadline = deadline::for_call(request.metadata());
        let query = request.into_inner();
        page::check(query.page.as_ref()).map_err(status::malformed)?;
        let selector = worker_selector("worker", query.worker).map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        let response = describe_response(&image, find_worker(&image, &selector)?, query.page.as_ref());
        let mut response = response.map_err(status::rejected)?;
        if let Some(info) = &mut response.worker {
            self.mark_suspect(info);
        }
        Ok(Response::new(response))
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> RpcResult<v1::DrainResponse> {
        let deadline = deadline::for_call(request.metadata());
        let worker_id = self
            .set_draining(request.into_inner().worker, true, deadline)
            .await?;
        Ok(Response::new(v1::DrainResponse { worker_id }))
    }

    async fn resume(&self, request: Request<v1::ResumeRequest>) -> RpcResult<v1::ResumeResponse> {
        let deadline = deadline::for_call(request.metadata());
        let worker_id = self
            .set_draining(request.into_inner().worker, false, deadline)
            .await?;
        Ok(Response::new(v1::ResumeResponse { worker_id }))
    }

    async fn move_work(&self, request: Request<v1::MoveWorkRequest>) -> RpcResult<v1::MoveWorkResponse> {
        let deadline = deadline::for_call(request.metadata());
        let query = request.into_inner();
        let selector = work_selector("work", query.work).map_err(status::malformed)?;
        let to = worker_selector("to", query.to).map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        let items = selector.resolve(&image).map_err(status::rejected)?;
        let to = find_worker(&image, &to)?;
        let work = select_item(&image, &items, to).map_err(status::malformed)?;
        let moved = self.try_move(&image, work, to, deadline).await?;
        let image = self.context.image(deadline).await?;
        let now = self.now(&image)?;
        let mut explanations = explain(&image, now, &[work]);
        let mut outcome = explanation(&image, explanations.remove(0));
        if !moved && let Some(reason) = explain_rejected_move(&image, now, work, to) {
            outcome.sentences.insert(0, reason);
        }
        Ok(Response::new(v1::MoveWorkResponse {
            moved,
            explanation: Some(outcome),
        }))
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> RpcResult<v1::ExplainResponse> {
        let deadline = deadline::for_call(request.metadata());
        let selector = work_selector("work", request.into_inner().work).map_err(status::malformed)?;
        let image = self.context.image(deadline).await?;
        let response = explain_response(&image, self.now(&image)?, &selector);
        response.map(Response::new).map_err(status::rejected)
    }
}

impl Workers {
    /// Marks a worker as suspect (possibly dead) if its session has no stream. Workers keep their streams at
    /// the leader, which also serves this request.
    fn mark_suspect(&self, info: &mut v1::WorkerInfo) {
        let session = info.session.as_ref().map(|session| LeaseId(session.session_id));
        info.suspect = session.is_some_and(|session| !self.registry.has_stream(session));
    }

    /// The current time on the planner's clock.
    fn now(&self, image: &StateImage) -> Result<LogTime, Status> {
        let now = self.context.replica().planning_time(image);
        now.map_err(status::unavailable)
    }

    /// Starts or stops draining a worker. Returns its id.
    async fn set_draining(
        &self,
        worker: Option<v1::WhichWorker>,
        draining: bool,
        deadline: Instant,
    ) -> Result<u64, Status> {
        let selector = worker_selector("worker", worker).map_err(status::malformed)?;
        let worker = find_worker(&self.context.image(deadline).await?, &selector)?;
        self.propose(WorkCommand::Drain { worker, draining }, deadline)
            .await?;
        Ok(worker.0)
    }

    /// Proposes to move a work item. Returns whether it is now on `to` or moving there.
    async fn try_move(
        &self,
        image: &StateImage,
        work: WorkItemId,
        to: WorkerId,
        deadline: Instant,
    ) -> Result<bool, Status> {
        let state = image.work_state(work);
        if state
            .as_ref()
            .is_some_and(|state| state.next.or(state.holder) == Some(to))
        {
            return Ok(true);
        }
        let from = state.and_then(|state| state.holder);
        let command = WorkCommand::Move(WorkMove { work, from, to });
        let reply = self.propose(command, deadline).await?;
        Ok(matches!(
            reply,
            Reply::Coordinator(CoordinatorReply::Work(WorkReply::Assigned { done: 1, .. }))
        ))
    }

    async fn propose(&self, command: WorkCommand, deadline: Instant) -> Result<Reply, Status> {
        let (command, request_id) = (Command::from(command), None);
        self.context
            .propose(&Proposal { command, request_id }, deadline)
            .await
    }
}

/// Resolves a worker selector. The worker may have lost its session, but must still be in the state.
fn find_worker(image: &StateImage, selector: &WorkerSelector) -> Result<WorkerId, Status> {
    let id = selector.resolve(image).map_err(status::lookup_error)?;
    match image.worker(id) {
        Some(_) => Ok(id),
        None => Err(status::rejected(Rejection::Coordinator(
            CoordinatorRejection::WorkerNotFound { id },
        ))),
    }
}

/// The only one of `items` that exists and suits the kind of the worker `to`.
fn select_item(image: &StateImage, items: &[WorkItemId], to: WorkerId) -> Result<WorkItemId, Malformed> {
    let kind = image.worker(to).map(|worker| worker.kind);
    let is_candidate =
        |work: &&WorkItemId| Some(work.kind().worker_kind()) == kind && image.work_state(**work).is_some();
    let mut candidates = items.iter().filter(is_candidate);
    match (candidates.next(), candidates.next()) {
        (Some(work), None) => Ok(*work),
        (None, _) => Err(Malformed::new(
            "work",
            "matches no assignment for a worker of this kind; Explain lists the assignments and their \
             reasons",
        )),
        _ => Err(Malformed::new(
            "work",
            "matches several assignments; specify the shard, segment, replica and index",
        )),
    }
}

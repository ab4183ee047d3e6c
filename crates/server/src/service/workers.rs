//! `Workers`: who holds which work, why, and how an operator changes it.

use std::sync::Arc;

use quorate_api::v1;
use quorate_replica::machine::{
    Command, Image, LeaseId, Refusal, Reply, Work, WorkCommand, WorkMove, WorkReply, WorkerId,
};
use quorate_replica::planner::{explain, objection};
use quorate_types::LogTime;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::Answer;
use crate::convert::which::{WhichWorker, which_work, which_worker};
use crate::convert::work::{described, explained, explanation};
use crate::convert::write::Proposal;
use crate::convert::{Malformed, page};
use crate::leader::Led;
use crate::session::attachments::Attachments;
use crate::{deadline, status};

pub(super) struct Workers {
    pub(super) led: Led,
    pub(super) attachments: Arc<Attachments>,
}

#[tonic::async_trait]
impl v1::workers_server::Workers for Workers {
    async fn list_workers(
        &self,
        request: Request<v1::ListWorkersRequest>,
    ) -> Answer<v1::ListWorkersResponse> {
        let mut answer = self.led.read(request).await?;
        for info in &mut answer.get_mut().workers {
            self.judge(info);
        }
        Ok(answer)
    }

    async fn describe_worker(
        &self,
        request: Request<v1::DescribeWorkerRequest>,
    ) -> Answer<v1::DescribeWorkerResponse> {
        let deadline = deadline::of(request.metadata());
        let question = request.into_inner();
        page::check(question.page.as_ref()).map_err(status::malformed)?;
        let which = which_worker("worker", question.worker).map_err(status::malformed)?;
        let image = self.led.image(deadline).await?;
        let answer = described(&image, find(&image, &which)?, question.page.as_ref());
        let mut answer = answer.map_err(|refusal| status::refused(&refusal))?;
        if let Some(info) = &mut answer.worker {
            self.judge(info);
        }
        Ok(Response::new(answer))
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Answer<v1::DrainResponse> {
        let deadline = deadline::of(request.metadata());
        let worker_id = self.drained(request.into_inner().worker, true, deadline).await?;
        Ok(Response::new(v1::DrainResponse { worker_id }))
    }

    async fn resume(&self, request: Request<v1::ResumeRequest>) -> Answer<v1::ResumeResponse> {
        let deadline = deadline::of(request.metadata());
        let worker_id = self.drained(request.into_inner().worker, false, deadline).await?;
        Ok(Response::new(v1::ResumeResponse { worker_id }))
    }

    async fn move_work(&self, request: Request<v1::MoveWorkRequest>) -> Answer<v1::MoveWorkResponse> {
        let deadline = deadline::of(request.metadata());
        let asked = request.into_inner();
        let which = which_work("work", asked.work).map_err(status::malformed)?;
        let to = which_worker("to", asked.to).map_err(status::malformed)?;
        let image = self.led.image(deadline).await?;
        let works = which.find(&image).map_err(|refusal| status::refused(&refusal))?;
        let to = find(&image, &to)?;
        let work = one_for(&image, &works, to).map_err(status::malformed)?;
        let moved = self.moved(&image, work, to, deadline).await?;
        let image = self.led.image(deadline).await?;
        let now = self.now(&image)?;
        let mut explained = explain(&image, now, &[work]);
        let mut explained = explanation(&image, explained.remove(0));
        if !moved && let Some(objection) = objection(&image, now, work, to) {
            explained.sentences.insert(0, objection);
        }
        Ok(Response::new(v1::MoveWorkResponse {
            moved,
            explanation: Some(explained),
        }))
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Answer<v1::ExplainResponse> {
        let deadline = deadline::of(request.metadata());
        let which = which_work("work", request.into_inner().work).map_err(status::malformed)?;
        let image = self.led.image(deadline).await?;
        let answer = explained(&image, self.now(&image)?, &which);
        answer
            .map(Response::new)
            .map_err(|refusal| status::refused(&refusal))
    }
}

impl Workers {
    /// Says of a worker whether it is suspect: workers hold their streams with the leader, which answers here.
    fn judge(&self, info: &mut v1::WorkerInfo) {
        let session = info.session.as_ref().map(|session| LeaseId(session.session_id));
        info.suspect = session.is_some_and(|session| !self.attachments.has(session));
    }

    fn now(&self, image: &Image) -> Result<LogTime, Status> {
        let now = self.led.replica().planning_time(image);
        now.map_err(|unavailable| status::unavailable(&unavailable))
    }

    /// Empties a worker, or lets it take work again; gives its id.
    async fn drained(
        &self,
        worker: Option<v1::WhichWorker>,
        draining: bool,
        deadline: Instant,
    ) -> Result<u64, Status> {
        let which = which_worker("worker", worker).map_err(status::malformed)?;
        let worker = find(&self.led.image(deadline).await?, &which)?;
        self.decide(WorkCommand::Drain { worker, draining }, deadline)
            .await?;
        Ok(worker.0)
    }

    /// Moves a work, if the machine lets it; whether it is there or on its way.
    async fn moved(
        &self,
        image: &Image,
        work: Work,
        to: WorkerId,
        deadline: Instant,
    ) -> Result<bool, Status> {
        let holding = image.holding(work);
        if holding
            .as_ref()
            .is_some_and(|holding| holding.next.or(holding.holder) == Some(to))
        {
            return Ok(true);
        }
        let from = holding.and_then(|holding| holding.holder);
        let by_hand = WorkCommand::Move(WorkMove { work, from, to });
        let reply = self.decide(by_hand, deadline).await?;
        Ok(matches!(reply, Reply::Work(WorkReply::Assigned { done: 1, .. })))
    }

    async fn decide(&self, command: WorkCommand, deadline: Instant) -> Result<Reply, Status> {
        let (command, request) = (Command::Work(command), None);
        self.led.decide(&Proposal { command, request }, deadline).await
    }
}

/// The worker that is meant; it may be gone, but not forgotten.
fn find(image: &Image, which: &WhichWorker) -> Result<WorkerId, Status> {
    let id = which.find(image).map_err(|error| status::no_worker(&error))?;
    match image.worker(id) {
        Some(_) => Ok(id),
        None => Err(status::refused(&Refusal::WorkerNotFound { id })),
    }
}

/// The one of `works` that a worker of this kind holds, or could.
fn one_for(image: &Image, works: &[Work], to: WorkerId) -> Result<Work, Malformed> {
    let kind = image.worker(to).map(|worker| worker.kind);
    let fits = |work: &&Work| Some(work.kind().worker()) == kind && image.holding(**work).is_some();
    let mut fitting = works.iter().filter(fits);
    match (fitting.next(), fitting.next()) {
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

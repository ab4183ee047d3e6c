//! What runs on the leader: the gRPC service, and one background task.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::{Builder, Call, LeaderGuard, StoreError, TaskError, Txn, View};
use tonic::{Request, Response, Status};

use crate::proto::scheduler_server::{Scheduler, SchedulerServer};
use crate::proto::*;
use crate::state::{JOBS, Job, POOL, Queues, REPORTS, Report, SHARDS};

/// Far below a transaction's limit, because a claim stores the payload twice: in the job and in the response.
const PAYLOAD_BYTES_MAX: usize = 65_536;

pub fn configure(builder: Builder) -> Builder {
    let queues = View::of(JOBS, Queues::apply);
    let service = Service {
        queues: queues.clone(),
        submitted: AtomicU64::new(0),
    };
    builder
        .view(&queues)
        .leader_service(SchedulerServer::new(service))
        .leader_task(move |leader| lead(leader, queues.clone()))
}

/// Offers the shards to workers, and then writes a report every second.
async fn lead(leader: LeaderGuard, queues: View<Queues>) -> Result<(), TaskError> {
    for shard in 0..SHARDS {
        leader.put_item(POOL, &shard.to_string(), &[], 1).await?;
    }
    loop {
        let report = Report {
            unfinished: queues.read(Queues::unfinished).await,
            leader: leader.token(),
        };
        match leader.txn(Txn::new().put(REPORTS, "latest", &report)).await {
            // A full store is no reason to fail, because another leader could do no better.
            Ok(_) | Err(StoreError::Full(_)) => tokio::time::sleep(Duration::from_secs(1)).await,
            Err(error) => return Err(error.into()),
        }
    }
}

struct Service {
    queues: View<Queues>,
    submitted: AtomicU64,
}

#[tonic::async_trait]
impl Scheduler for Service {
    async fn submit(&self, request: Request<SubmitRequest>) -> Result<Response<SubmitResponse>, Status> {
        let call = Call::of(&request)?;
        let payload = request.into_inner().payload;
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(Status::invalid_argument("the payload is larger than 64 KiB"));
        }
        let leader = call.leader().token();
        let number = self.submitted.fetch_add(1, Ordering::Relaxed);
        // No two leaders have the same token, so a counter in memory is enough.
        let id = format!("{leader:012x}-{number:012x}");
        let job = Job {
            shard: (number % SHARDS).to_string(),
            payload,
            owner: 0,
            leader,
        };
        let txn = Txn::new().put(JOBS, &id, &job);
        Ok(call.commit(txn, SubmitResponse { id }).await?)
    }

    async fn claim(&self, request: Request<ClaimRequest>) -> Result<Response<ClaimResponse>, Status> {
        let call = Call::of(&request)?;
        let ClaimRequest { shard, token } = request.into_inner();
        while let Some(id) = self.queues.read(|queues| queues.next(&shard, token)).await {
            let job = call.leader().store().get(JOBS, &id).await?;
            let Some(mut job) = job.filter(|job| job.value.owner < token) else {
                continue; // Another call was faster.
            };
            job.value.owner = token;
            job.value.leader = call.leader().token();
            let txn = Txn::new().if_unchanged(JOBS, &job).put(JOBS, &id, &job.value);
            let payload = job.value.payload;
            match call.commit(txn, ClaimResponse { id, payload }).await {
                Err(StoreError::Conflict) => continue,
                result => return Ok(result?),
            }
        }
        // "No job" is stored too, so that a delayed copy of this call cannot claim one.
        Ok(call.commit(Txn::new(), ClaimResponse::default()).await?)
    }

    async fn finish(&self, request: Request<FinishRequest>) -> Result<Response<FinishResponse>, Status> {
        let call = Call::of(&request)?;
        let FinishRequest { id, token } = request.into_inner();
        let job = call.leader().store().read_local()?.get(JOBS, &id)?;
        let Some(job) = job.filter(|job| token != 0 && job.value.owner == token) else {
            return Err(Status::failed_precondition(
                "the job is not claimed under this token",
            ));
        };
        let txn = Txn::new().if_unchanged(JOBS, &job).delete(JOBS, &id);
        Ok(call.commit(txn, FinishResponse {}).await?)
    }
}

//! What runs on the leader: the gRPC service, and one background task.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate::{Builder, Call, LeaderGuard, StoreError, TaskError, View};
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
        .request_bytes_in_flight_max(64 << 20)
        .view(&queues)
        .leader_service(SchedulerServer::new(service))
        .leader_task(move |leader| lead(leader, queues.clone()))
}

/// Offers the shards to workers, and then writes a report every second.
async fn lead(leader: LeaderGuard, queues: View<Queues>) -> Result<(), TaskError> {
    let offer = leader.transact(|tx| {
        for shard in 0..SHARDS {
            tx.put_item(POOL, &shard.to_string(), &[], 1);
        }
        Ok(())
    });
    offer.await?;
    loop {
        let report = Report {
            unfinished: queues.read(Queues::unfinished).await,
            leader: leader.token(),
        };
        let write = leader.transact(|tx| {
            tx.put(REPORTS, "latest", &report);
            Ok(())
        });
        match write.await {
            // A full store is no reason to fail, because another leader could do no better.
            Ok(()) | Err(StoreError::Full(_)) => tokio::time::sleep(Duration::from_secs(1)).await,
            Err(error) => return Err(error.into()),
        }
    }
}

struct Service {
    queues: View<Queues>,
    /// No two leaders have the same token, so a counter in memory completes an id. `tx.id()` would add a commit to a takeover.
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
        let id = format!("{leader:012x}-{number:012x}");
        let job = Job {
            shard: (number % SHARDS).to_string(),
            payload,
            owner: 0,
            leader,
        };
        call.transact(|tx| {
            tx.put(JOBS, &id, &job);
            Ok(SubmitResponse { id: id.clone() })
        })
        .await
    }

    async fn claim(&self, request: Request<ClaimRequest>) -> Result<Response<ClaimResponse>, Status> {
        let call = Call::of(&request)?;
        let ClaimRequest { shard, token } = request.into_inner();
        // The view lacks the claims that are in flight, so it only suggests jobs, and `tx` decides.
        let candidates = self.queues.read(|queues| queues.oldest(&shard, token)).await;
        call.transact(|tx| {
            tx.require_owner(POOL, &shard, token);
            for id in &candidates {
                if let Some(mut job) = tx.get(JOBS, id)?.filter(|job| job.owner != token) {
                    (job.owner, job.leader) = (token, call.leader().token());
                    tx.put(JOBS, id, &job);
                    let (id, payload) = (id.clone(), job.payload);
                    return Ok(ClaimResponse { id, payload });
                }
            }
            Ok(ClaimResponse::default())
        })
        .await
    }

    async fn finish(&self, request: Request<FinishRequest>) -> Result<Response<FinishResponse>, Status> {
        let call = Call::of(&request)?;
        let FinishRequest { id, token } = request.into_inner();
        call.transact(|tx| {
            let job = tx.get(JOBS, &id)?.filter(|job| token != 0 && job.owner == token);
            job.ok_or_else(|| Status::failed_precondition("the job is not claimed under this token"))?;
            tx.delete(JOBS, &id);
            Ok(FinishResponse {})
        })
        .await
    }
}

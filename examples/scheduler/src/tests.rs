//! Tests the handlers, the leader task and the worker on a replica in memory, with a paused clock.

use std::time::Duration;

use quorate::{TaskError, TestCoordinator};
use quorate_client::{PoolWorker, Worker};
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::leader::configure;
use crate::proto::scheduler_client::SchedulerClient;
use crate::proto::{ClaimRequest, FinishRequest, SubmitRequest};
use crate::state::{JOBS, POOL, REPORTS, SHARDS};
use crate::worker;

async fn submit(coordinator: &TestCoordinator, payload: &str) -> Result<String, Status> {
    let mut scheduler = SchedulerClient::new(coordinator.channel());
    let payload = payload.to_owned();
    Ok(scheduler.submit(SubmitRequest { payload }).await?.into_inner().id)
}

/// Starts a worker that runs no job. Returns it, and its token for the shard that gets a replica's first job.
async fn own(coordinator: &TestCoordinator) -> Result<(PoolWorker, u64), TaskError> {
    let worker = Worker::pool(coordinator.client(), POOL, "idle");
    let worker = worker.start(|_| async { Ok(()) }).await?;
    sleep(Duration::from_secs(5)).await;
    let shard = coordinator.store().read().await?.pool_item(POOL, "0");
    Ok((worker, shard.ok_or("there is no shard")?.token))
}

async fn claim(coordinator: &TestCoordinator, token: u64) -> Result<String, Status> {
    let mut scheduler = SchedulerClient::new(coordinator.channel());
    let shard = "0".to_owned();
    Ok(scheduler
        .claim(ClaimRequest { shard, token })
        .await?
        .into_inner()
        .id)
}

async fn finish(coordinator: &TestCoordinator, id: &str, token: u64) -> Code {
    let mut scheduler = SchedulerClient::new(coordinator.channel());
    let id = id.to_owned();
    let result = scheduler.finish(FinishRequest { id, token }).await;
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_owner_finishes_a_job() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(configure).await?;
    let id = submit(&coordinator, "job").await?;
    assert_eq!(finish(&coordinator, &id, 0).await, Code::FailedPrecondition);

    let (worker, old) = own(&coordinator).await?;
    assert_eq!(claim(&coordinator, old).await?, id);
    assert_eq!(claim(&coordinator, old).await?, "");

    worker.close().await?;
    let (_worker, new) = own(&coordinator).await?;
    assert_eq!(claim(&coordinator, new).await?, id);
    let rejected = claim(&coordinator, old).await.unwrap_err();
    assert_eq!(rejected.code(), Code::FailedPrecondition);

    assert_eq!(finish(&coordinator, &id, old).await, Code::FailedPrecondition);
    assert_eq!(finish(&coordinator, &id, new).await, Code::Ok);
    assert!(coordinator.store().get(JOBS, &id).await?.is_none());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_payload_above_the_limit_is_rejected() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(configure).await?;
    let rejected = submit(&coordinator, &"x".repeat(65_537)).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument);
    let id = submit(&coordinator, &"x".repeat(65_536)).await?;
    let (_worker, token) = own(&coordinator).await?;
    assert_eq!(claim(&coordinator, token).await?, id);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn jobs_keep_their_order_under_a_new_leader() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(configure).await?;
    let first = submit(&coordinator, "first").await?;
    let coordinator = coordinator.restart(configure).await?;
    let second = submit(&coordinator, "second").await?;
    let (_worker, token) = own(&coordinator).await?;
    assert_eq!(claim(&coordinator, token).await?, first);
    assert_eq!(claim(&coordinator, token).await?, second);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_worker_gets_every_shard_and_the_report_follows() -> Result<(), TaskError> {
    let coordinator = TestCoordinator::start(configure).await?;
    let store = coordinator.store();
    for _ in 0..10 {
        submit(&coordinator, "job").await?;
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(store.get(REPORTS, "latest").await?.unwrap().value.unfinished, 10);

    tokio::spawn(worker::run(coordinator.client().clone(), "worker-1"));
    sleep(Duration::from_secs(10)).await;
    let owners = Vec::from_iter(store.read().await?.pool_items(POOL, "").map(|item| item.owner));
    assert_eq!(owners, ["worker-1"; SHARDS as usize]);
    assert_eq!(store.get(REPORTS, "latest").await?.unwrap().value.unfinished, 0);
    Ok(())
}

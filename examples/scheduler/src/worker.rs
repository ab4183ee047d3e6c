//! A worker, which runs the jobs of the shards that the pool gives it.

use std::time::Duration;

use quorate_client::{Client, HandlerError, Item, LeaderChannel, Worker};
use tokio::signal::unix::{SignalKind, signal};

use crate::proto::scheduler_client::SchedulerClient;
use crate::proto::{ClaimRequest, FinishRequest};
use crate::state::POOL;

/// Waits for SIGTERM, and returns the time that the worker has to hand its shards over.
pub async fn sigterm() -> Duration {
    signal(SignalKind::terminate())
        .expect("SIGTERM can be handled")
        .recv()
        .await;
    Duration::from_secs(20)
}

pub async fn run(
    client: Client,
    name: &str,
    shutdown: impl Future<Output = Duration>,
) -> Result<(), HandlerError> {
    let scheduler = SchedulerClient::new(client.leader_channel().with_request_ids());
    let worker = Worker::pool(&client, POOL, name).strict();
    Ok(worker
        .stop_timeout(Duration::from_secs(3))
        .run_until(shutdown, move |shard| run_shard(scheduler.clone(), shard))
        .await?)
}

/// Is cancelled when the shard moves to another worker.
async fn run_shard(mut scheduler: SchedulerClient<LeaderChannel>, item: Item) -> Result<(), HandlerError> {
    loop {
        let (shard, token) = (item.key.clone(), item.token);
        let job = scheduler.claim(ClaimRequest { shard, token }).await?.into_inner();
        if job.id.is_empty() {
            tokio::time::sleep(Duration::from_millis(500)).await;
            continue;
        }
        println!("shard {} runs {}", item.key, job.payload);
        scheduler.finish(FinishRequest { id: job.id, token }).await?;
    }
}

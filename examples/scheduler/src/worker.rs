//! A worker, which runs the jobs of the shards that the pool gives it.

use std::time::Duration;

use futures_util::FutureExt;
use quorate_client::{Client, HandlerError, Item, LeaderChannel, Worker};
use tokio::signal::unix::{SignalKind, signal};

use crate::proto::scheduler_client::SchedulerClient;
use crate::proto::{ClaimRequest, FinishRequest};
use crate::state::POOL;

/// After a SIGTERM, the worker has 20 s to hand its shards over.
pub async fn run(client: Client, name: &str) -> Result<(), HandlerError> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let shutdown = sigterm.recv().map(|_| Duration::from_secs(20));
    let scheduler = SchedulerClient::new(client.leader_channel().with_request_ids());
    let handler = move |shard| run_shard(scheduler.clone(), shard);
    let worker = Worker::pool(&client, POOL, name).stop_timeout(Duration::from_secs(3));
    Ok(worker.run_until(shutdown, handler).await?)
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

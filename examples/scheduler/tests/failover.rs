//! Tests the scheduler on three real replicas.

use std::collections::HashMap;
use std::time::Duration;

use quorate::{LocalCluster, TaskError};
use quorate_client::{Client, PoolWorker, Worker};

use scheduler_client::SchedulerClient;

tonic::include_proto!("scheduler");

/// Starts a worker that runs no job. Returns it, and its token for each shard.
async fn own_shards(client: &Client) -> Result<(PoolWorker, HashMap<String, u64>), TaskError> {
    let (sender, mut owned) = tokio::sync::mpsc::unbounded_channel();
    let worker = Worker::pool(client, "shards", "idle").ttl(Duration::from_secs(60));
    let worker = worker.start(move |shard| {
        _ = sender.send((shard.key, shard.token));
        async { Ok(()) }
    });
    let (worker, mut tokens) = (worker.await?, HashMap::new());
    while tokens.len() < 4 {
        let shard = tokio::time::timeout(Duration::from_secs(60), owned.recv()).await?;
        tokens.extend([shard.ok_or("the worker has ended")?]);
    }
    Ok((worker, tokens))
}

#[tokio::test]
async fn each_job_is_accepted_and_claimed_once_while_leaders_die() {
    let cluster = LocalCluster::start(env!("CARGO_BIN_EXE_scheduler"))
        .await
        .unwrap();
    let client = cluster.client().with_deadline(Duration::from_secs(60));
    let scheduler = SchedulerClient::new(client.leader_channel().with_request_ids());

    let mut submissions = tokio::task::JoinSet::new();
    for _ in 0..50 {
        let mut scheduler = scheduler.clone();
        submissions.spawn(async move {
            scheduler
                .submit(SubmitRequest::default())
                .await
                .unwrap()
                .into_inner()
                .id
        });
    }
    let mut accepted = vec![submissions.join_next().await.unwrap().unwrap()];
    cluster.kill_leader().await.unwrap();
    accepted.extend(submissions.join_all().await);
    cluster.restart_killed().await.unwrap();
    cluster.kill_leader().await.unwrap();

    let (_worker, tokens) = own_shards(&client).await.unwrap();
    // All at once, and enough for every job to be in one shard.
    let mut claims = tokio::task::JoinSet::new();
    for number in 0..4 * accepted.len() {
        let (mut scheduler, shard) = (scheduler.clone(), (number % 4).to_string());
        let token = tokens[&shard];
        claims.spawn(async move {
            scheduler
                .claim(ClaimRequest { shard, token })
                .await
                .unwrap()
                .into_inner()
                .id
        });
    }
    let mut claimed = claims.join_all().await;
    claimed.retain(|id| !id.is_empty());
    accepted.sort();
    claimed.sort();
    assert_eq!(claimed, accepted);
}

/// `PREVIOUS_SCHEDULER` names the binary of the last release. Without it, this is a rolling restart.
#[tokio::test]
async fn no_job_is_lost_in_a_rolling_upgrade() -> Result<(), TaskError> {
    let current = env!("CARGO_BIN_EXE_scheduler");
    let previous = std::env::var("PREVIOUS_SCHEDULER").unwrap_or(current.to_owned());
    let cluster = LocalCluster::start(previous).await?;
    let client = cluster.client().with_deadline(Duration::from_secs(60));
    let mut scheduler = SchedulerClient::new(client.leader_channel().with_request_ids());

    let mut accepted = Vec::new();
    for name in cluster.names() {
        accepted.push(scheduler.submit(SubmitRequest::default()).await?.into_inner().id);
        cluster.restart_with(name, current).await?;
    }

    let (_worker, tokens) = own_shards(&client).await?;
    let mut claimed = Vec::new();
    for number in 0..4 * accepted.len() {
        let shard = (number % 4).to_string();
        let token = tokens[&shard];
        claimed.push(
            scheduler
                .claim(ClaimRequest { shard, token })
                .await?
                .into_inner()
                .id,
        );
    }
    claimed.retain(|id| !id.is_empty());
    claimed.sort();
    assert_eq!(claimed, accepted);
    Ok(())
}

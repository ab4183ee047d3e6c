//! A job scheduler that is built on an embedded Quorate replica. docs/build/embedding.md explains it.

mod leader;
mod proto;
mod state;
#[cfg(test)]
mod tests;
mod worker;

use std::time::{Duration, Instant};

use clap::Parser;
use quorate::{LocalCluster, Program, TaskError};
use quorate_client::Client;

use proto::SubmitRequest;
use proto::scheduler_client::SchedulerClient;

quorate::use_allocator!();

#[derive(Parser)]
enum Command {
    #[command(flatten)]
    Replica(Program),
    /// Run a worker of the cluster at QUORATE_SEEDS
    Worker { name: String },
    /// Submit a job to the cluster at QUORATE_SEEDS
    Submit { payload: String },
    /// Start three replicas and a worker, and kill the leader
    Demo,
}

fn main() -> Result<(), TaskError> {
    let runtime = tokio::runtime::Runtime::new;
    match Command::parse() {
        Command::Replica(program) => program.run(leader::configure),
        Command::Worker { name } => {
            runtime()?.block_on(async { worker::run(Client::from_env()?, &name).await })
        }
        Command::Submit { payload } => {
            runtime()?.block_on(async { submit(&Client::from_env()?, payload).await })
        }
        Command::Demo => runtime()?.block_on(demo()),
    }
}

async fn submit(client: &Client, payload: String) -> Result<(), TaskError> {
    let mut scheduler = SchedulerClient::new(client.leader_channel().with_request_ids());
    let response = scheduler.submit(SubmitRequest { payload }).await?;
    println!("accepted job {}", response.into_inner().id);
    Ok(())
}

async fn demo() -> Result<(), TaskError> {
    let cluster = LocalCluster::start(std::env::current_exe()?).await?;
    let client = cluster.client();
    println!("three replicas run at {}", cluster.seeds().join(","));
    tokio::spawn(worker::run(client.clone(), "worker-1"));
    submit(client, "the first job".into()).await?;
    tokio::time::sleep(Duration::from_secs(3)).await;

    let started = Instant::now();
    println!("killed the leader, replica {}", cluster.kill_leader().await?);
    submit(client, "the second job".into()).await?;
    println!("the takeover took {:.1?}", started.elapsed());
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok(())
}

//! A sharded cache whose shards take 2 s to load, and what its caller sees of a kill and a rolling restart.
//!
//! `cargo run -p quorate --example sharded_cache` starts a replica and three worker processes.

mod worker;

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, io};

use futures_util::future::try_join_all;
use quorate::{Coordinator, MemberConfig, MemberName};
use quorate_client::{Client, HandlerError, Pool, Routes, v1};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::sleep;

const SEED: &str = "127.0.0.1:24100";
const SHARDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Adds a line to a shard, and returns how many lines the shard has. A repeated request changes nothing.
async fn add(routes: &Routes, shard: &str, line: u64) -> Result<u64, quorate_client::Error> {
    routes
        .call_idempotent(shard, |owner| async move {
            let mut stream = TcpStream::connect(owner.address).await?;
            stream.write_all(format!("{shard} {line}").as_bytes()).await?;
            stream.shutdown().await?;
            stream.read_u64().await
        })
        .await
}

/// Calls every shard during the event, and until all have standbys again. A failed call or a lost line is an error.
async fn observe(
    pool: &Pool,
    name: &str,
    event: impl Future<Output = io::Result<()>>,
) -> Result<(), HandlerError> {
    let (routes, is_over) = (&pool.routes().await?, &AtomicBool::new(false));
    let callers = SHARDS.map(|shard| async move {
        let (mut waits, mut line) = (Vec::new(), 1);
        while !is_over.load(Ordering::Relaxed) {
            let began = Instant::now();
            let count = add(routes, shard, line).await?;
            waits.push(began.elapsed());
            if count < line {
                return Err(HandlerError::from(format!("shard {shard} has lost a line")));
            }
            line = count + 1;
            sleep(Duration::from_millis(10)).await;
        }
        Ok(waits)
    });
    let recovery = async {
        sleep(Duration::from_millis(100)).await;
        event.await?;
        sleep(worker::LOAD_TIME).await;
        let has_standby = |item: &v1::PoolItemStandbys| item.standbys.iter().any(|copy| copy.ready);
        while !pool.standbys().await?.iter().all(has_standby) {
            sleep(Duration::from_millis(100)).await;
        }
        is_over.store(true, Ordering::Relaxed);
        Ok(())
    };
    let waits = tokio::try_join!(try_join_all(callers), recovery)?.0.concat();
    let longest = waits.iter().max().ok_or("no call was made")?.as_millis();
    println!(
        "{name}: all {} calls succeeded, the slowest in {longest} ms",
        waits.len()
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), HandlerError> {
    if let [_, name, directory] = &env::args().collect::<Vec<_>>()[..] {
        return worker::run(SEED, name, directory.into()).await;
    }
    let directory = tempfile::tempdir()?;
    let member = MemberConfig {
        name: MemberName::new("replica")?,
        client_address: SEED.into(),
        peer_address: "127.0.0.1:24101".into(),
        liveness_address: "127.0.0.1:24102".into(),
    };
    let builder = Coordinator::builder()
        .name("replica")
        .replicas([member])
        .auto_compaction(Some(quorate::AutoCompaction::Periodic {
            retention: Duration::from_secs(60),
        }))
        .bind("127.0.0.1");
    let replica = builder.data_dir(directory.path().join("replica")).start().await?;
    replica.ready().await?;

    let client = Client::builder([SEED]).connect()?;
    let pool = client.pool(worker::POOL);
    let policy = v1::PoolPolicy {
        standbys: Some(1),
        move_budget_percent: Some(100),
        ..Default::default()
    };
    pool.set_policy(policy).await?;
    let start = |number: usize| {
        Command::new(env::current_exe()?)
            .arg(format!("worker-{number}"))
            .arg(directory.path())
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
    };
    let mut workers = vec![start(0)?, start(1)?, start(2)?];
    while pool.workers().await?.len() < workers.len() {
        sleep(Duration::from_millis(10)).await;
    }
    for shard in SHARDS {
        fs::write(directory.path().join(shard), "")?;
        pool.put(shard, "", 1).await?;
    }

    observe(&pool, "cold start", async { Ok(()) }).await?;
    observe(&pool, "kill -9 of a worker", workers[0].kill()).await?;
    let restart = async {
        for (number, worker) in workers.iter_mut().enumerate() {
            drop(worker.stdin.take());
            worker.wait().await?;
            *worker = start(number)?;
        }
        Ok(())
    };
    observe(&pool, "rolling restart", restart).await?;
    drop(workers);
    replica.shutdown().await;
    Ok(())
}

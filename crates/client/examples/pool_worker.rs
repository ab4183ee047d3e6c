//! A pool worker that prints when each item starts and stops. The payload selects how the item behaves.
//!
//! Usage: `pool_worker POOL NAME TTL_MS default|overlap [broken|stop-timeout|prepares]`. It connects as `QUORATE_SEEDS`, `QUORATE_TLS_*` and
//! `QUORATE_USER` say. SIGTERM drains it, and SIGINT closes it. With `NAME,NAME,...` it runs several workers, each with its own client.

use std::env;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::try_join_all;
use quorate_client::{Client, HandlerError, Item, ItemCopy, Worker};
use tokio::signal::unix::{SignalKind, signal};

struct PrintOnStop(String);

impl Drop for PrintOnStop {
    fn drop(&mut self) {
        println!("{}", self.0);
    }
}

async fn handle(item: Item, is_broken: bool) -> Result<(), HandlerError> {
    let payload = String::from_utf8_lossy(&item.payload);
    println!("start {} {} {payload}", item.key, item.token);
    let stop = PrintOnStop(format!("stop {} {}", item.key, item.token));
    match if is_broken { "fail" } else { &*payload } {
        "fail" => return Err(format!("cannot run {}", item.key).into()),
        "panic" => panic!("cannot run {}", item.key),
        "return" => return Ok(()),
        "load" => loop {
            item.loading();
            tokio::time::sleep(Duration::from_millis(100)).await;
        },
        "stuck" => {
            let guard = item.guard();
            tokio::task::spawn_blocking(move || {
                std::thread::sleep(Duration::MAX);
                drop((stop, guard));
            });
            item.ready();
        }
        "linger" => {
            let guard = item.guard();
            tokio::spawn(async move {
                guard.cancelled().await;
                tokio::time::sleep(Duration::from_millis(500)).await;
                drop(stop);
            });
            item.ready();
        }
        "echo" => {
            let (guard, last) = (item.guard(), item.clone());
            tokio::spawn(async move {
                guard.cancelled().await;
                last.report("last")
            });
            item.ready();
            let mut value = item.value();
            loop {
                if item.report(value.clone()).is_err() {
                    item.report("refused")?;
                }
                value = item.next_value(&value).await;
            }
        }
        "silent" => {}
        _ => item.ready(),
    }
    std::future::pending().await
}

async fn prepare(copy: ItemCopy) -> Result<(), HandlerError> {
    let payload = String::from_utf8_lossy(&copy.payload);
    println!("prepare {} 0 {payload}", copy.key);
    let _discard = PrintOnStop(format!("discard {} 0", copy.key));
    while env::var_os("LOADS_WHILE").is_some_and(|file| Path::new(&file).exists()) {
        copy.loading();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    match &*payload {
        "fail-early" => return Err(format!("cannot prepare {}", copy.key).into()),
        "return-early" => return Ok(()),
        _ => println!("prepared {} 0", copy.key),
    }
    let item = copy.ownership().await?;
    handle(item, false).await
}

async fn run() -> Result<(), HandlerError> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [pool, names, ttl_ms, mode, rest @ ..] = &arguments[..] else {
        return Err(
            "usage: pool_worker POOL NAME TTL_MS default|overlap [broken|stop-timeout|prepares]".into(),
        );
    };
    let ttl = Duration::from_millis(ttl_ms.parse()?);
    try_join_all(names.split(',').map(|name| work(pool, name, ttl, mode, rest))).await?;
    Ok(())
}

async fn work(
    pool: &str,
    name: &str,
    ttl: Duration,
    mode: &str,
    rest: &[String],
) -> Result<(), HandlerError> {
    let is_broken = rest == ["broken"];
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut builder = Worker::pool(&Client::from_env()?, pool, name).ttl(ttl);
    if mode == "overlap" {
        builder = builder.allow_overlap();
    }
    if rest == ["stop-timeout"] {
        builder = builder.stop_timeout(Duration::from_secs(1));
    }
    builder = builder.zone(&env::var("ZONE").unwrap_or_default());
    let mut worker = if rest == ["prepares"] {
        builder.start_prepared(prepare).await?
    } else {
        builder.start(move |item| handle(item, is_broken)).await?
    };
    tokio::select! {
        error = worker.failed() => return Err(error.into()),
        _ = terminate.recv() => worker.drain(Duration::from_secs(30)).await.map(drop)?,
        _ = interrupt.recv() => worker.close().await?,
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

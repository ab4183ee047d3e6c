//! A pool of the default mode, and one that allows an overlap. Items change, are deleted and return. Workers fail items, are drained, closed and
//! killed, and are started a second time under their name. Each handler reports its token.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Client, Error, HandlerError, Item, Pool, PoolWorker, Worker};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, ClientContext, error_line, now, random_ms};
use crate::oracle::Oracle;
use crate::phases;

const EXCLUSIVE: &str = "exclusive";
pub(super) const POOLS: [&str; 2] = [EXCLUSIVE, "plain"];
pub(super) const ITEMS: u64 = 4;
const TTL: Duration = Duration::from_secs(2);
const FAIL_ONE_IN: u64 = 20;

pub(super) async fn run(number: usize, context: &ClientContext) {
    let client = match context.client(CALL_TIMEOUT) {
        Ok(client) => client,
        Err(error) => return context.violation(format!("pools: {}", error_line(&error))),
    };
    let (name, mut was_served) = (POOLS[number % POOLS.len()], false);
    let pool = client.pool(name);
    let workers = join_all(POOLS.map(|pool| run_worker(pool, number, &client, context)));
    let load = async { tokio::join!(workers, change_items(name, &pool, context, &mut was_served)) };
    _ = timeout(phases::load_end().saturating_sub(now()), Box::pin(load)).await;
    if !was_served {
        context.violation(format!("the pool {name} was not fully served after the faults"));
    }
    let starts = context.oracle.invariants(|checks| checks.owners.starts);
    context.trace(&format!("pool items were started {starts} times"));
    client.close().await;
}

async fn change_items(name: &str, pool: &Pool, context: &ClientContext, was_served: &mut bool) {
    for round in 0..u64::MAX {
        let (key, has_faults) = ((round % ITEMS).to_string(), now() < phases::faults_end());
        if has_faults && entropy::random_u64().is_multiple_of(4) {
            delete(name, &key, pool, &context.oracle).await;
        }
        let version = u8::from(has_faults && entropy::random_u64().is_multiple_of(4));
        _ = pool.put(key, [version], 1).await;
        sleep(random_ms(100, 400)).await;
        let mut running = 0;
        for item in pool
            .list()
            .await
            .unwrap_or_default()
            .iter()
            .filter(|item| item.token != 0)
        {
            let (id, oracle) = (format!("{name}/{}", item.key), &context.oracle);
            oracle.check(oracle.invariants(|checks| checks.owners.listed(&id, item.token)));
            running += u64::from(oracle.invariants(|checks| checks.owners.is_running(&id, item.token)));
        }
        *was_served |= !has_faults && running == ITEMS;
    }
}

async fn delete(name: &str, key: &str, pool: &Pool, oracle: &Oracle) {
    let id = format!("{name}/{key}");
    let token = oracle.invariants(|checks| checks.owners.tokens(&id).next());
    if let (Ok(()), Some(token)) = (pool.delete(key).await, token) {
        oracle.invariants(|checks| checks.owners.deleted(&id, token));
    }
}

async fn run_worker(pool: &'static str, number: usize, client: &Client, context: &ClientContext) {
    loop {
        let Ok(worker) = start(pool, number, client, &context.oracle).await else {
            sleep(random_ms(100, 300)).await;
            continue;
        };
        sleep(random_ms(2_000, 8_000)).await;
        match entropy::random_u64() % 4 {
            _ if now() + TTL >= phases::faults_end() => pending::<()>().await,
            0 => _ = worker.drain(TTL).await,
            1 => _ = worker.close().await,
            2 => drop(worker),
            _ => {
                // The other host's worker loses its name, perhaps while it is cut off.
                let _second = start(pool, number ^ 1, client, &context.oracle).await;
                sleep(random_ms(100, 900)).await;
            }
        }
    }
}

async fn start(
    pool: &'static str,
    number: usize,
    client: &Client,
    oracle: &Oracle,
) -> Result<PoolWorker, Error> {
    let worker = Worker::pool(client, pool, format!("worker{number}")).ttl(TTL);
    let worker = if pool == EXCLUSIVE {
        worker
    } else {
        worker.allow_overlap()
    };
    let oracle = oracle.clone();
    worker.start(move |item| work(pool, item, oracle.clone())).await
}

struct Running<'a>(&'a Oracle, &'a str, u64);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.invariants(|checks| checks.owners.stop(self.1, self.2));
    }
}

async fn work(pool: &'static str, item: Item, oracle: Oracle) -> Result<(), HandlerError> {
    let id = format!("{pool}/{}", item.key);
    oracle.check(oracle.invariants(|checks| checks.owners.start(&id, item.token, pool == EXCLUSIVE)));
    let _running = Running(&oracle, &id, item.token);
    item.loading();
    sleep(random_ms(1, 60)).await;
    if now() < phases::faults_end() && entropy::random_u64().is_multiple_of(FAIL_ONE_IN) {
        return Err("a simulated failure".into());
    }
    item.ready();
    loop {
        item.report(item.token.to_be_bytes())?;
        sleep(random_ms(100, 900)).await;
    }
}

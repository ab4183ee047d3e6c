//! Measures what reports cost a leader, and how soon the next leader knows their minimum. The replicas are processes.

use std::time::Duration;

use quorate::LocalCluster;
use quorate_client::{Client, Worker, v1};
use quorate_wait::Wait;
use tokio::time::{Instant, interval};

use crate::echo::call;
use crate::operator::http_get;
use crate::upgrade::binary;

const PERIOD: Duration = Duration::from_millis(250);
const MEASURED: Duration = Duration::from_secs(10);
const SETUP: Duration = Duration::from_secs(600);

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

/// The leader's CPU time in seconds, and the index of its last log entry.
async fn usage(cluster: &LocalCluster) -> [f64; 2] {
    let address = cluster.http_address(&cluster.leader().await.unwrap()).unwrap();
    let page = http_get(&address, "/metrics").await;
    ["process_cpu_seconds_total ", "quorate_log_committed_index "].map(|name| {
        let value = page.lines().find_map(|line| line.strip_prefix(name));
        value.expect(name).parse().unwrap()
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a benchmark, which needs an idle machine"]
async fn benchmark() {
    let (items, workers) = (setting("TEST_ITEMS", 20_000), setting("TEST_WORKERS", 20));
    let cluster = LocalCluster::start(binary("first")).await.unwrap();
    let (client, began) = (cluster.client().with_deadline(SETUP), Instant::now());
    // Each item reports the time, so the minimum shows how far the slowest one lags.
    let now = move || u64::try_from(began.elapsed().as_millis()).unwrap();
    let mut running = Vec::new();
    for number in 0..workers {
        let own = Client::connect(cluster.seeds()).unwrap();
        let worker = Worker::pool(&own, "partitions", format!("w{number}")).start(move |item| async move {
            let mut ticks = interval(PERIOD);
            loop {
                ticks.tick().await;
                item.report(now().to_be_bytes())?;
            }
        });
        running.push(worker.await.unwrap());
    }
    let pool = client.pool("partitions");
    pool.put_all((0..items).map(|key| (format!("topic/{key}"), "", 1)))
        .await
        .unwrap();
    let is_ready = |item: &v1::PoolItem| item.state() == v1::pool_item::State::Ready;
    let all_are_ready = async || pool.list().await.unwrap().iter().all(is_ready);
    Wait::new(SETUP, MEASURED)
        .until("all items are ready", all_are_ready)
        .await;

    let channel = client.leader_channel().with_request_ids();
    let time_of = async |request: String, from: Instant| {
        call(channel.clone(), request).await.unwrap();
        from.elapsed()
    };
    let (before, from) = (usage(&cluster).await, Instant::now());
    let took = time_of(
        format!("minimum {}", u128::from(now()) + MEASURED.as_millis()),
        from,
    )
    .await;
    let after = usage(&cluster).await;
    println!(
        "{items} items on {workers} workers for {took:.1?}: {:.2} cores of the leader, {} log entries",
        (after[0] - before[0]) / took.as_secs_f64(),
        after[1] - before[1]
    );

    for round in 0..5 {
        let (leader, from) = (cluster.leader().await.unwrap(), Instant::now());
        cluster.kill(&leader).await.unwrap();
        let (write, minimum) = tokio::join!(
            time_of(format!("a/{round}"), from),
            time_of("minimum 0".to_owned(), from)
        );
        println!("after a kill: the first write in {write:.0?}, the minimum in {minimum:.0?}");
        cluster.restart_killed().await.unwrap();
    }
}

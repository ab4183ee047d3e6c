//! More calls than the leader can run. The queue's own tests have the same load in virtual time.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_client::{Client, LeaderChannel};
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, NUMBERS, WAIT};
use crate::echo::{self, Echo};
use crate::transactions::increment;

const CLOSURE: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(2);

fn slow_counter() -> Echo {
    echo::service(async |call, _| {
        call.transact(|tx| {
            tx.id()?;
            std::thread::sleep(CLOSURE);
            Ok(increment(tx)?.to_string())
        })
        .await
    })
}

async fn call(channel: LeaderChannel) -> Result<String, Status> {
    let mut request = Request::new(String::new());
    request.set_timeout(DEADLINE);
    echo::call(channel, request).await
}

#[tokio::test]
async fn a_call_that_would_miss_its_deadline_is_rejected_and_a_patient_one_waits() {
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(slow_counter())).await;
    for _ in 0..5 {
        cluster.call("").await.unwrap();
    }
    let (leader, runtime) = (cluster.guard().await, tokio::runtime::Handle::current());
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (start, mut started) = tokio::sync::mpsc::unbounded_channel();
    let blocker = tokio::task::spawn_blocking(move || {
        runtime.block_on(leader.transact(move |_| {
            start.send(()).unwrap();
            Ok(released.recv())
        }))
    });
    started.recv().await;

    // On any machine, their closures take at least the whole deadline.
    let patient = join_all((0..40).map(|_| cluster.call("")));
    let hurried = async {
        WAIT.until("a queue of 40", async || {
            cluster.unary_metric(0, "transactions_queued").await == 40.0
        })
        .await;
        let result = call(cluster.client.leader_channel().with_request_ids()).await;
        drop(release);
        result
    };
    let (patient, hurried) = tokio::join!(patient, hurried);
    assert_eq!(hurried.unwrap_err().code(), Code::ResourceExhausted);
    assert!(patient.iter().all(Result::is_ok) && blocker.await.unwrap().is_ok());
    assert_eq!(cluster.call("").await.unwrap(), "46");
    for (name, want) in [
        ("transactions_queued", 0.0),
        ("transaction_rejections_total", 1.0),
        ("transaction_wait_seconds_count", 46.0),
        // The first call had to reserve ids.
        ("transaction_reruns_total", 1.0),
    ] {
        assert_eq!(cluster.unary_metric(0, name).await, want, "{name}");
    }
}

/// Sends `count` calls at even intervals, and returns the code of each and the time at which it ended. The client
/// has its own runtime, which no closure blocks.
#[tokio::main(flavor = "current_thread")]
async fn send(seeds: Vec<String>, count: u32, during: Duration) -> Vec<(Code, Duration)> {
    let (client, began) = (Client::connect(seeds).unwrap(), Instant::now());
    let channel = client.leader_channel().with_request_ids();
    let calls = (0..count).map(async |number| {
        sleep_until(began + during * number / count).await;
        let result = call(channel.clone()).await;
        (
            result.map_or_else(|status| status.code(), |_| Code::Ok),
            began.elapsed(),
        )
    });
    join_all(calls).await
}

async fn measure() {
    const CAPACITY: u32 = 400;
    let cluster = Cluster::start(3, |_, builder| builder.leader_service(slow_counter())).await;
    let (leader, during) = (cluster.guard().await, CLOSURE * CAPACITY);
    let stored = async || {
        leader
            .store()
            .get(NUMBERS, "count")
            .await
            .unwrap()
            .map_or(0, |row| row.value)
    };
    for sent in [CAPACITY * 3 / 4, CAPACITY * 3] {
        let (seeds, before) = (cluster.seeds.clone(), stored().await);
        let calls = tokio::task::spawn_blocking(move || send(seeds, sent, during))
            .await
            .unwrap();
        let ended_with = |want| calls.iter().filter(move |(code, _)| *code == want);
        let (succeeded, rejected) = (
            ended_with(Code::Ok).count(),
            ended_with(Code::ResourceExhausted).count(),
        );
        let percent = 100 * ended_with(Code::Ok).filter(|(_, at)| *at <= during).count() / CAPACITY as usize;
        let committed = stored().await - before;
        println!(
            "{sent} calls in {during:?}: {succeeded} succeeded, {rejected} rejected, {committed} committed; {percent}% of the capacity"
        );
        assert!(leader.is_valid(), "there was an election");
        if sent < CAPACITY {
            assert_eq!(succeeded, calls.len());
        } else {
            assert!(percent >= 80);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "a benchmark, which needs an idle machine"]
async fn benchmark_with_four_threads() {
    measure().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "a benchmark, which needs an idle machine"]
async fn benchmark_with_one_thread() {
    measure().await;
}

//! Closures that are slow, endless or stuck.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate::{StoreError, Transaction};
use tokio::task::block_in_place;
use tonic::{Code, Status};

use crate::cluster::{Cluster, NUMBERS, WAIT, soon};
use crate::echo;
use crate::transactions::increment;

const BUDGET: Duration = Duration::from_secs(1);

fn assert_over_budget(status: &Status, method: &str) {
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let want = format!("/test.Echo/{method} exceeded its budget of 1s");
    assert!(status.message().contains(&want), "{status}");
}

fn misbehave(tx: &mut Transaction<'_>, how: &str) -> Result<(), StoreError> {
    loop {
        match how {
            "get" => _ = tx.get(NUMBERS, "a")?,
            "range" => _ = tx.range(NUMBERS, ..).next().transpose()?,
            "panic" => _ = tx.get(NUMBERS, "a").unwrap(),
            "ignore" if tx.get(NUMBERS, "a").is_ok() => {}
            _ => return Ok(()),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[tokio::test]
async fn an_endless_closure_runs_once_writes_nothing_and_fails_only_its_call() {
    let service = echo::service(async |call, how| {
        call.transact(|tx| {
            let count = increment(tx)?;
            misbehave(tx, &how)?;
            Ok(count.to_string())
        })
        .await
    });
    let cluster = Cluster::start(1, |_, builder| {
        builder.transaction_budget(BUDGET).leader_service(service.clone())
    })
    .await;
    for (how, want) in ["get", "range", "panic", "ignore"].into_iter().zip(1..) {
        let (bad, good) = tokio::join!(cluster.call(how), cluster.call(""));
        assert_over_budget(&bad.unwrap_err(), "Unary");
        assert_eq!(good.unwrap(), format!("{want}"));
    }
    cluster.warning(0, "/test.Echo/Unary exceeded its budget").await;
    assert!(cluster.http_get(0, "/livez").await.contains("200 OK"));
    assert_eq!(
        cluster.unary_metric(0, "transaction_run_seconds_count").await,
        8.0
    );
    assert!(cluster.unary_metric(0, "transaction_run_seconds_sum").await >= 4.0);
}

/// Counts its start, and blocks until the test drops the counter.
fn block(starts: &Weak<AtomicU64>) {
    starts.upgrade().unwrap().fetch_add(1, SeqCst);
    // All replicas share this runtime.
    block_in_place(|| {
        while starts.strong_count() > 0 {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
}

async fn start_with_stuck_method(size: usize, starts: &Arc<AtomicU64>) -> Cluster {
    let starts = Arc::downgrade(starts);
    let service = echo::service(move |call, how| {
        let starts = starts.clone();
        async move {
            let count = call.leader().transact(|tx| {
                let count = increment(tx)?;
                if how == "block" {
                    block(&starts);
                }
                Ok(count)
            });
            Ok(tonic::Response::new(count.await?.to_string()))
        }
    });
    Cluster::start(size, |_, builder| {
        builder
            .http("127.0.0.1:0")
            .transaction_budget(BUDGET)
            .leader_service(service.clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_closure_fails_its_call_and_the_liveness_of_one_replica_while_queued_calls_move_on() {
    let starts = Arc::new(AtomicU64::new(0));
    let cluster = start_with_stuck_method(3, &starts).await;
    let (number, leader) = (cluster.leader().await, cluster.guard().await);
    let queued = async {
        WAIT.until("the transaction starts", async || starts.load(SeqCst) > 0)
            .await;
        cluster.call("").await
    };
    let (stuck, queued) = tokio::join!(cluster.call("block"), queued);
    assert_over_budget(&stuck.unwrap_err(), "Unary");
    assert_eq!((queued.unwrap().as_str(), starts.load(SeqCst)), ("1", 1));
    soon(leader.lost()).await;
    cluster
        .warning(number, "a closure of /test.Echo/Unary has run for more than 2s")
        .await;
    for replica in 0..3 {
        for path in ["/livez", "/livez?verbose", "/healthz"] {
            let page = cluster.http_get(replica, path).await;
            assert_eq!(page.contains("200 OK"), replica != number, "{page}");
        }
    }

    drop(starts);
    WAIT.until("the replica is live", async || {
        cluster.http_get(number, "/livez").await.find("200 OK")
    })
    .await;
    cluster.transfer_to(number).await;
    assert_eq!(cluster.call("").await.unwrap(), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closure_that_is_stuck_in_a_response_stream_fails_the_stream() {
    let starts = Arc::new(AtomicU64::new(0));
    let cluster = start_with_stuck_method(1, &starts).await;
    let mut responses = echo::call_each(cluster.channel(0), &["", "", "", "block"]).await;
    let status = WAIT
        .until("the stream fails", async || responses.message().await.err())
        .await;
    assert_over_budget(&status, "Each");
}

/// Blocks the runtime's only thread.
async fn slow_transaction(cluster: &Cluster, seconds: u64) -> Result<u64, StoreError> {
    let slow = |tx: &mut Transaction<'_>| {
        std::thread::sleep(Duration::from_secs(seconds));
        increment(tx)
    };
    cluster.guard().await.transact(slow).await
}

#[tokio::test]
async fn below_twice_the_default_budget_a_closure_causes_no_transfer_although_it_blocks_the_runtime() {
    let cluster = Cluster::start(3, |_, builder| builder.leader_task(|_| std::future::pending())).await;
    let (_, result) = tokio::join!(
        cluster.assert_no_transfer(Duration::from_secs(12)),
        slow_transaction(&cluster, 11)
    );
    assert!(
        matches!(result, Err(StoreError::OverBudget { budget, .. }) if budget.as_secs() == 10),
        "{result:?}"
    );
}

#[tokio::test]
async fn the_only_voter_has_no_budget_by_default() {
    let cluster = Cluster::start(1, |_, builder| builder).await;
    assert_eq!(slow_transaction(&cluster, 11).await, Ok(1));
}

#[tokio::test]
async fn the_longest_budget_is_accepted() {
    let cluster = Cluster::start(1, |_, builder| builder.transaction_budget(Duration::MAX)).await;
    let leader = cluster.guard().await;
    let (first, queued) = tokio::join!(leader.transact(|tx| tx.id()), leader.transact(|tx| tx.id()));
    assert_ne!(first.unwrap(), queued.unwrap());
}

#[test]
#[should_panic(expected = "Duration::MAX turns the limit off")]
fn a_budget_of_zero_is_rejected_before_the_start() {
    let _ = quorate::Coordinator::builder().transaction_budget(Duration::ZERO);
}

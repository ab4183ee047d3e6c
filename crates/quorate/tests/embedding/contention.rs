//! Transactions beside abandoned ones, and beside the program's other writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{Table, Transaction};
use tokio::task::block_in_place;
use tokio_util::task::AbortOnDropHandle;
use tonic::Response;

use crate::cluster::{Cluster, NUMBERS, WAIT, put, soon};
use crate::echo;
use crate::transactions::{increment, single_threaded};

#[tokio::test]
async fn transactions_that_are_no_longer_polled_block_no_other_and_can_resume() {
    let (_cluster, leader) = single_threaded().await;
    // The first waits for a reservation of ids, and the others wait behind it.
    let with_id = |tx: &mut Transaction<'_>| tx.id().and_then(|_| increment(tx));
    let mut abandoned = Vec::from_iter((0..20).map(|_| Box::pin(leader.transact(with_id))));
    assert!(abandoned.iter_mut().all(|future| future.now_or_never().is_none()));
    assert_eq!(leader.transact(with_id).await, Ok(1));
    for (future, want) in abandoned.into_iter().rev().zip(2..) {
        assert_eq!(future.await, Ok(want));
    }
}

#[tokio::test]
async fn a_transaction_on_a_runtime_that_has_paused_blocks_no_other() {
    let (_cluster, leader) = single_threaded().await;
    let paused = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let entered = paused.enter();
    assert_eq!(leader.transact(|tx| tx.id()).now_or_never(), None);
    drop(entered);
    let result = leader.transact(increment).await;
    paused.shutdown_background();
    assert_eq!(result, Ok(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leaders_direct_writes_do_not_starve_a_transaction() {
    let writes = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&writes);
    let service = echo::service(move |call, way| {
        let txn = put("busy", counter.fetch_add(1, SeqCst));
        async move {
            match way.as_str() {
                "commit" => drop(call.commit(txn, ()).await?),
                "leader" => drop(call.leader().txn(txn).await?),
                _ => drop(call.leader().store().txn(txn).await?),
            }
            Ok(Response::new(way))
        }
    });
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    let leader = cluster.guard().await;
    for way in ["commit", "leader", "store"] {
        let channel = cluster.channel(0);
        let _writer = AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                echo::call(channel.clone(), way.to_owned()).await.unwrap();
            }
        }));
        // Each run lasts until a write has changed its row, unless the writer is held back.
        let slow_read = leader.transact(|tx| {
            let overtaken_at = writes.load(SeqCst) + 2;
            for _ in (0..100).take_while(|_| writes.load(SeqCst) < overtaken_at) {
                block_in_place(|| std::thread::sleep(Duration::from_millis(10)));
            }
            tx.get(NUMBERS, "busy")
        });
        slow_read.await.expect(way);
        let held_at = writes.load(SeqCst);
        WAIT.until("more writes", async || writes.load(SeqCst) > held_at + 1)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_commit_in_order_while_commits_are_held_up() {
    const EVENTS: Table<()> = Table::new("events");
    let cluster = Cluster::start(1, |_, builder| builder.check_table(NUMBERS)).await;
    let leader = cluster.guard().await;
    for round in 0..10 {
        // Commits wait until the replica has reviewed this row.
        cluster
            .etcd_put(&format!("/tables/numbers/{round}"), "typo")
            .await;
        let appends = (0..50).map(|delay| {
            let leader = leader.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                let append = leader.transact(|tx| tx.insert(EVENTS, &format!("{:020}", tx.id()?), &()));
                append.await.unwrap();
            })
        });
        soon(join_all(appends)).await.into_iter().for_each(Result::unwrap);
    }
    let snapshot = leader.store().read().await.unwrap();
    let revisions = Vec::from_iter(snapshot.range(EVENTS, ..).map(|row| row.unwrap().revision));
    assert_eq!(revisions.len(), 500);
    assert!(revisions.is_sorted(), "{revisions:?}");
}

#[tokio::test]
async fn the_store_of_a_deposed_leader_still_writes_and_warns_once() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(Arc::new(log.reopen().unwrap()))
        .finish();
    // While only one subscriber exists, tracing disables each call site that another test's thread reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _subscriber = tracing::subscriber::set_default(subscriber);
    let warnings = || {
        std::fs::read_to_string(log.path())
            .unwrap()
            .matches("leader.store().txn")
            .count()
    };
    let cluster = Cluster::start(3, |_, builder| builder).await;
    let (number, leader) = (cluster.leader().await, cluster.guard().await);
    leader.store().txn(put("a", 1)).await.unwrap();
    cluster.transfer_to((number + 1) % 3).await;
    cluster.at(number).store().txn(put("a", 2)).await.unwrap();
    assert_eq!(warnings(), 0);
    for value in [3, 4] {
        leader.store().txn(put("a", value)).await.unwrap();
        assert_eq!(warnings(), 1);
    }
}

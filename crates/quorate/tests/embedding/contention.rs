//! Transactions beside abandoned ones, and beside commits that are held up.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate::{StoreError, Table, Transaction};

use crate::cluster::{Cluster, NUMBERS, soon};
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
async fn ids_commit_in_order_while_commits_are_held_up() {
    const EVENTS: Table<()> = Table::new("events");
    let cluster = Cluster::start(1, |_, builder| builder.check_table(NUMBERS)).await;
    let leader = cluster.guard().await;
    let mut committed = 0;
    for _ in 0..10 {
        // Commits wait while the replica seeks a successor that can decode this row.
        cluster.etcd_put("/tables/numbers/a", "typo").await;
        let appends = Vec::from_iter((0..50).map(|delay| {
            let leader = leader.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                let append = leader.transact(|tx| tx.insert(EVENTS, &format!("{:020}", tx.id()?), &()));
                append.await
            })
        }));
        tokio::time::sleep(Duration::from_millis(25)).await;
        cluster.etcd_put_number("a", 1).await;
        for result in soon(join_all(appends)).await {
            match result.unwrap() {
                Ok(()) => committed += 1,
                // On a busy machine, the search can end before the repair.
                Err(StoreError::Unavailable(why)) if why.contains("cannot decode the row") => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
    let snapshot = leader.store().read().await.unwrap();
    let revisions = Vec::from_iter(snapshot.range(EVENTS, ..).map(|row| row.unwrap().revision));
    assert!(committed >= 50, "{committed}");
    assert_eq!(revisions.len(), committed);
    assert!(revisions.is_sorted(), "{revisions:?}");
}

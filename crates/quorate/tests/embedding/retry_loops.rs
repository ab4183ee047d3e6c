//! A program that retries a failed call without a pause does not block its runtime.

use quorate::{Command, LeaderGuard, Table};
use quorate_api::v1::PoolPolicy;
use quorate_wait::RetryLoops;

use crate::cluster::{Cluster, LONG, NUMBERS, put, soon, write};

const NOTHING: Command<(), ()> = Command::new("nothing");

async fn retry_leader_calls(loops: &mut RetryLoops, leader: &LeaderGuard) {
    let transact = || leader.transact(|tx| tx.insert(NUMBERS, "a", &1));
    let set_policy = || leader.set_pool_policy("jobs", PoolPolicy::default());
    loops.run("transact", async || transact().await).await;
    loops.run("ids", async || leader.ids(1).await).await;
    loops.run("timestamp", async || leader.timestamp().await).await;
    loops.run("confirm", async || leader.confirm(LONG).await).await;
    loops.run("set_pool_policy", async || set_policy().await).await;
}

#[tokio::test]
async fn the_calls_of_a_deposed_leader_yield() {
    let cluster = Cluster::start(3, |_, builder| builder).await;
    let leader = cluster.guard().await;
    put(&leader, "formed", 1).await.unwrap();
    cluster.transfer_to((cluster.leader().await + 1) % 3).await;
    soon(leader.lost()).await;
    let mut loops = RetryLoops::default();
    retry_leader_calls(&mut loops, &leader).await;
    loops.assert_all_yield();
}

#[tokio::test]
async fn the_calls_of_a_stopped_replica_yield() {
    let mut cluster = Cluster::start(1, |_, builder| builder.command(NOTHING, |_, ()| Ok(()))).await;
    let (leader, handle) = (cluster.guard().await, cluster.at(0).handle());
    let store = handle.store();
    let revision = cluster.etcd_put_number("formed", 1).await;
    let mut rows = store.watch(NUMBERS, revision);
    let mut leader_rows = store.watch(NUMBERS, revision).require_leader();
    let mut workers = store.watch_workers("jobs");
    cluster.running[0].take().unwrap().shutdown().await;

    let mut loops = RetryLoops::default();
    retry_leader_calls(&mut loops, &leader).await;
    loops.run("read", async || store.read().await).await;
    loops
        .run("raise_data_version", async || store.raise_data_version(1).await)
        .await;
    loops.run("call", async || handle.call(NOTHING, &()).await).await;
    loops.run("watch", async || rows.next().await).await;
    loops
        .run("require_leader", async || leader_rows.next().await)
        .await;
    loops.run("watch_workers", async || workers.next().await).await;
    loops.assert_all_yield();
}

#[tokio::test]
async fn the_writes_to_a_full_store_yield() {
    const BYTES: Table<Vec<u8>> = Table::raw("");
    let cluster = Cluster::start(1, |_, builder| builder.kv_quota_bytes(Some(1 << 20))).await;
    let leader = cluster.guard().await;
    write(&leader, |tx| tx.put(BYTES, "large", &vec![0; 1 << 20]))
        .await
        .unwrap();

    let transact = || leader.transact(|tx| tx.insert(NUMBERS, "a", &1));
    let mut loops = RetryLoops::default();
    loops.run("transact", async || transact().await).await;
    loops.assert_all_yield();
}

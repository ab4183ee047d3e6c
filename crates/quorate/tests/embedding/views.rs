//! Derived state with consumers that are slow, that panic, or that miss changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use quorate::{StoreError, View, unstable};
use tokio::sync::mpsc;
use tonic::Response;

use crate::cluster::{Cluster, NUMBERS, WAIT, put, soon, write};
use crate::echo;

#[derive(Default)]
struct Consumer {
    is_blocked: AtomicBool,
    panics_once: AtomicBool,
    changes: AtomicU64,
}

/// A view of the sum of all numbers.
fn sum() -> (View<u64>, Arc<Consumer>) {
    let consumer = Arc::new(Consumer::default());
    let control = Arc::clone(&consumer);
    let view = View::of(NUMBERS, move |sum: &mut u64, change| {
        consumer.changes.fetch_add(1, SeqCst);
        while consumer.is_blocked.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(1));
        }
        *sum += change.new.map_or(0, |row| row.value);
        assert!(!consumer.panics_once.swap(false, SeqCst), "as planned");
        *sum -= change.old.map_or(0, |row| row.value);
        std::thread::sleep(Duration::from_millis(2));
    });
    (view, control)
}

#[tokio::test]
async fn tasks_and_calls_wait_for_a_slow_view_and_a_takeover_loads_nothing() {
    let views = [sum(), sum(), sum()];
    let (sender, mut sums) = mpsc::unbounded_channel();
    let cluster = Cluster::start(3, |number, builder| {
        let (view, sender) = (views[number].0.clone(), sender.clone());
        let read = move || {
            let view = view.clone();
            async move { view.read(u64::to_string).await }
        };
        let read_in_task = read.clone();
        builder
            .view(&views[number].0)
            .leader_service(echo::service(move |_, _| {
                let sum = read();
                async { Ok(Response::new(sum.await)) }
            }))
            .leader_task(move |_| {
                let (sum, sender) = (read_in_task(), sender.clone());
                async move { Ok(sender.send(sum.await)?) }
            })
    })
    .await;
    assert_eq!(soon(sums.recv()).await.unwrap(), "0");
    let (first, leader) = (cluster.leader().await, cluster.guard().await);
    let next = (first + 1) % 3;
    views[next].1.is_blocked.store(true, SeqCst);
    for count in 1..=30 {
        put(&leader, &count.to_string(), 1).await.unwrap();
        assert_eq!(
            views[first].0.read(|sum| *sum).await,
            count,
            "the leader reads its own write"
        );
    }
    cluster.transfer_to(next).await;
    let (response, ()) = tokio::join!(echo::call(cluster.channel(next), String::new()), async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        views[next].1.is_blocked.store(false, SeqCst);
    });
    assert_eq!(response.unwrap(), "30");
    assert_eq!(soon(sums.recv()).await.unwrap(), "30");
    assert_eq!(views[next].1.changes.load(SeqCst), 30);
}

#[tokio::test]
async fn a_view_is_rebuilt_after_a_compaction_or_a_panic() {
    let (view, consumer) = sum();
    let cluster = Cluster::start(1, |_, builder| builder.view(&view)).await;
    let (store, leader) = (cluster.at(0).store(), cluster.guard().await);
    consumer.is_blocked.store(true, SeqCst);
    let blocked_at = cluster.etcd_put_number("deleted", 1_000).await;
    WAIT.until("the first change", async || consumer.changes.load(SeqCst) == 1)
        .await;
    cluster.etcd_write(&[("/tables/numbers/deleted", None)]).await;
    // A replica keeps the last compacted changes for its watchers, up to a size.
    while store.watch(NUMBERS, blocked_at).next().await != Err(StoreError::Compacted) {
        let filler = "x".repeat(1 << 20);
        let rows = [("/tables/numbers/a", Some("1")), ("filler", Some(&*filler))];
        cluster.compact(cluster.etcd_write(&rows).await).await;
    }
    consumer.is_blocked.store(false, SeqCst);
    put(&leader, "b", 2).await.unwrap();
    assert_eq!(view.read(|sum| *sum).await, 3);

    consumer.panics_once.store(true, SeqCst);
    put(&leader, "b", 5).await.unwrap();
    assert_eq!(view.read(|sum| *sum).await, 6);
}

#[tokio::test]
async fn the_view_of_a_replica_that_catches_up_from_a_snapshot_is_right() {
    let views = [sum(), sum(), sum()];
    let every = quorate::SnapshotEvery { entries: 10, keep: 0 };
    let mut cluster = Cluster::start(3, |number, builder| {
        builder.snapshot(every).view(&views[number].0)
    })
    .await;
    let (follower, leader) = ((cluster.leader().await + 1) % 3, cluster.guard().await);
    let reaches = async |want| {
        WAIT.until("the sum", async || {
            views[follower].0.read(|sum| (*sum == want).then_some(())).await
        })
        .await
    };
    put(&leader, "deleted", 1_000).await.unwrap();
    reaches(1_000).await;
    cluster.running[follower].take().unwrap().shutdown().await;
    for value in 1..=50 {
        let update = write(&leader, |tx| {
            tx.put(NUMBERS, "a", &value);
            tx.delete(NUMBERS, "deleted");
        });
        update.await.unwrap();
        let revision = leader.store().read_local().unwrap().revision();
        cluster.compact(revision).await;
    }
    let replica = unstable::replica(cluster.at(cluster.leader().await));
    WAIT.until("a purged log", async || {
        futures_util::future::try_join_all((0..100).map(|_| write(&leader, |_| {})))
            .await
            .unwrap();
        replica.status().purged.filter(|index| index.0 > 100)
    })
    .await;
    cluster.running[follower] = Some(cluster.builders[follower].clone().start().await.unwrap());
    reaches(50).await;
    assert!(
        views[follower].1.changes.load(SeqCst) < 50,
        "the replica skipped changes"
    );
}

#[tokio::test]
async fn a_slow_view_is_never_older_than_a_watch_event() {
    let (view, _) = sum();
    let cluster = Cluster::start(1, |_, builder| builder.view(&view)).await;
    let store = cluster.at(0).store();
    let mut watch = store.watch(NUMBERS, 0);
    let keys = Vec::from_iter((0..40).map(|key| key.to_string()));
    let writes = futures_util::future::join_all(keys.iter().map(|key| cluster.etcd_put_number(key, 1)));
    let reads = async {
        let mut events = 0;
        while events < 40 {
            events += soon(watch.next()).await.unwrap().len() as u64;
            assert!(view.read(|sum| *sum).await >= events);
        }
    };
    let complete = soon(view.wait_for(|sum| (*sum == 40).then_some(())));
    tokio::join!(writes, reads, complete);

    let mut changes = view.watch();
    for (key, is_change) in [("/tables/others/a", false), ("/tables/numbers/a", true)] {
        cluster.etcd_put(key, "1").await;
        view.read(|_| ()).await;
        assert_eq!(
            futures_util::FutureExt::now_or_never(changes.changed()).is_some(),
            is_change
        );
    }
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the view of u64 is read, but was not passed to Builder::view")]
async fn a_view_that_no_builder_has_does_not_hang() {
    soon(sum().0.read(|_| ())).await;
}

//! Reports and values between the leader's program and Rust handlers.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use quorate::{ItemSpec, LeaderGuard, Report, StoreError, TestCoordinator};
use quorate_client::{Client, HandlerError, Item, PoolWorker, Worker};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, LONG, put, soon, write};

const QUIET: Duration = Duration::from_secs(5);

type Reports = BTreeMap<String, Option<Report>>;

fn data(reports: &Reports) -> Vec<(&str, Option<&[u8]>)> {
    let entries = reports.iter();
    Vec::from_iter(entries.map(|(key, report)| (&key[..], report.as_ref().map(|report| &report.data[..]))))
}

/// Waits until each of `count` items has reported `want`.
async fn all_report(leader: &LeaderGuard, count: usize, want: &str) -> Reports {
    let is_wanted = |report: &Option<Report>| report.as_ref().is_some_and(|report| report.data == want);
    let mut watch = leader.watch_reports("pool", "");
    let wait = watch.wait_for(|reports| reports.len() == count && reports.values().all(is_wanted));
    soon(wait).await.unwrap().clone()
}

async fn put_items(leader: &LeaderGuard, keys: &[&str]) {
    let items = Vec::from_iter(keys.iter().map(|key| ItemSpec::new(*key, "")));
    leader.sync_items("pool", "", items).await.unwrap();
}

async fn set_value(leader: &LeaderGuard, value: &str) {
    let set = write(leader, |tx| tx.set_item_value("pool", "a", value.as_bytes()));
    set.await.unwrap();
}

/// Reports each value once, also the first.
async fn echo(item: Item) -> Result<(), HandlerError> {
    let mut value = item.value();
    loop {
        item.report(value.clone())?;
        value = item.next_value(&value).await;
    }
}

async fn start_echo(client: &Client, name: &str) -> PoolWorker {
    Worker::pool(client, "pool", name)
        .ttl(LONG)
        .start(echo)
        .await
        .unwrap()
}

/// A worker whose items the test acts for.
async fn start_puppet(client: &Client) -> (PoolWorker, mpsc::UnboundedReceiver<Item>) {
    let (sender, items) = mpsc::unbounded_channel();
    let worker = Worker::pool(client, "pool", "w").start(move |item| {
        sender.send(item).unwrap();
        pending()
    });
    (worker.await.unwrap(), items)
}

#[tokio::test(start_paused = true)]
async fn every_item_under_the_prefix_is_unknown_until_its_owner_reports() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let leader = coordinator.leader();
    let mut watch = leader.watch_reports("pool", "f/");
    assert!(watch.next().await.unwrap().is_empty());
    put_items(leader, &["f/a", "f/b", "g"]).await;
    assert_eq!(
        data(soon(watch.next()).await.unwrap()),
        [("f/a", None), ("f/b", None)]
    );

    let (worker, mut started) = start_puppet(coordinator.client()).await;
    let mut items = BTreeMap::new();
    while items.len() < 3 {
        let item = soon(started.recv()).await.unwrap();
        items.insert(item.key.clone(), item);
    }
    items["g"].report("other").unwrap();
    assert!(timeout(QUIET, watch.next()).await.is_err());
    items["f/a"].report("").unwrap();
    let reports = soon(watch.next()).await.unwrap();
    assert_eq!(data(reports), [("f/a", Some(&b""[..])), ("f/b", None)]);
    assert_eq!(reports["f/a"].as_ref().unwrap().token, items["f/a"].token);

    sleep(QUIET).await;
    let listed = coordinator.client().pool("pool").list().await.unwrap();
    assert!(
        (5_000..6_000).contains(&listed[0].report_age_ms.unwrap()),
        "{listed:?}"
    );
    assert_eq!(listed[1].report_age_ms, None);

    put_items(leader, &["f/a"]).await;
    assert_eq!(data(soon(watch.next()).await.unwrap()), [("f/a", Some(&b""[..]))]);
    worker.close().await.unwrap();
    assert_eq!(data(soon(watch.next()).await.unwrap()), [("f/a", None)]);
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_is_not_heard_while_its_handler_lingers() {
    for is_deleted in [false, true] {
        let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
        let leader = coordinator.leader();
        put_items(leader, &["a"]).await;
        let (_worker, mut started) = start_puppet(coordinator.client()).await;
        let old = soon(started.recv()).await.unwrap();
        let lingering = old.guard();
        old.report("old").unwrap();
        all_report(leader, 1, "old").await;
        let mut watch = leader.watch_reports("pool", "");
        watch.next().await.unwrap();

        if is_deleted {
            put_items(leader, &[]).await;
            assert!(leader.reports("pool", "").unwrap().is_empty());
            put_items(leader, &["a"]).await;
        } else {
            let restart = write(leader, |tx| tx.put_item("pool", "a", b"new payload", 1));
            restart.await.unwrap();
        }
        assert_eq!(data(&leader.reports("pool", "").unwrap()), [("a", None)]);
        assert_eq!(data(soon(watch.next()).await.unwrap()), [("a", None)]);
        old.report("late").unwrap();
        assert!(timeout(QUIET, watch.next()).await.is_err());

        drop(lingering);
        let new = soon(started.recv()).await.unwrap();
        new.report("new").unwrap();
        old.report("later").unwrap();
        assert_eq!(
            data(soon(watch.next()).await.unwrap()),
            [("a", Some(&b"new"[..]))]
        );
    }
}

/// Reports "first", and "last" once it is cancelled. It fails instead if its value is set.
async fn report_twice(item: Item) -> Result<(), HandlerError> {
    item.report("first")?;
    item.ready();
    let (guard, ending) = (item.guard(), item.clone());
    tokio::spawn(async move {
        guard.cancelled().await;
        ending.report("last").unwrap();
    });
    item.next_value(b"").await;
    Err("failed".into())
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_an_owners_last_report_once_and_before_those_of_the_next_owner() {
    for end in ["drain", "close", "fail"] {
        let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
        let (leader, client) = (coordinator.leader(), coordinator.client());
        put_items(leader, &["a"]).await;
        let old = Worker::pool(client, "pool", "old").start(report_twice);
        let old = old.await.unwrap();
        let first = all_report(leader, 1, "first")
            .await
            .remove("a")
            .flatten()
            .unwrap();
        let _new = start_echo(client, "new").await;
        let [mut slow, mut waiting, mut after_put] = [(); 3].map(|()| leader.watch_reports("pool", ""));
        slow.next().await.unwrap();
        match end {
            "drain" => assert_eq!(old.drain(LONG).await.unwrap(), 0),
            "close" => old.close().await.unwrap(),
            _ => set_value(leader, "fail").await,
        }
        let present = if end == "fail" { "fail" } else { "" };
        all_report(leader, 1, present).await;
        let present = [("a", Some(present.as_bytes()))];

        let last = soon(slow.next()).await.unwrap()["a"].clone().unwrap();
        assert_eq!((last.token, &last.data[..]), (first.token, &b"last"[..]), "{end}");
        assert_eq!(data(soon(slow.next()).await.unwrap()), present);
        assert_eq!(data(waiting.wait_for(|_| true).await.unwrap()), present);

        put_items(leader, &[]).await;
        put_items(leader, &["a"]).await;
        let reports = after_put.next().await.unwrap();
        assert!(
            reports
                .values()
                .flatten()
                .all(|report| report.token > first.token)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_restarts_nothing_and_reaches_a_later_owner() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let leader = coordinator.leader();
    let token_after = async |value| all_report(leader, 1, value).await["a"].as_ref().unwrap().token;
    put_items(leader, &["a"]).await;
    let first = start_echo(coordinator.client(), "first").await;
    let token = token_after("").await;
    for value in ["1", "", "2"] {
        set_value(leader, value).await;
        assert_eq!(token_after(value).await, token);
    }

    first.close().await.unwrap();
    let (_second, mut started) = start_puppet(coordinator.client()).await;
    assert_eq!(soon(started.recv()).await.unwrap().value(), b"2");
}

#[tokio::test(start_paused = true)]
async fn a_promoted_standby_has_the_newest_value_and_reports() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let (leader, client) = (coordinator.leader(), coordinator.client());
    let policy = quorate::PoolPolicy {
        standbys: Some(1),
        ..Default::default()
    };
    leader.set_pool_policy("pool", policy).await.unwrap();
    put_items(leader, &["a"]).await;
    let owner = start_echo(client, "owner").await;
    all_report(leader, 1, "").await;
    let (sender, mut prepared) = mpsc::unbounded_channel();
    let standby = Worker::pool(client, "pool", "standby").start_prepared(move |copy| {
        sender.send(()).unwrap();
        async move {
            let item = copy.ownership().await?;
            assert_eq!(item.value(), b"1");
            item.ready();
            echo(item).await
        }
    });
    let _standby = standby.await.unwrap();
    soon(prepared.recv()).await.unwrap();
    sleep(QUIET).await;
    set_value(leader, "1").await;
    owner.close().await.unwrap();
    all_report(leader, 1, "1").await;
    set_value(leader, "2").await;
    all_report(leader, 1, "2").await;
    assert!(prepared.is_empty(), "the copy was not promoted, or it failed");
}

#[tokio::test(start_paused = true)]
async fn a_barrier_on_several_batches_of_items_survives_a_restart() {
    const ITEMS: usize = 1_100;
    let items =
        |value: &str| Vec::from_iter((0..ITEMS).map(|key| ItemSpec::new(key.to_string(), "").value(value)));
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let old = coordinator.leader().clone();
    let _worker = start_echo(coordinator.client(), "w").await;
    old.sync_items("pool", "", items("1")).await.unwrap();
    let before = all_report(&old, ITEMS, "1").await;

    let mut watch = old.watch_reports("pool", "");
    let (ended, coordinator) =
        tokio::join!(watch.wait_for(|_| false), coordinator.restart(|builder| builder));
    assert!(matches!(ended, Err(StoreError::NotLeader)), "{ended:?}");
    assert!(matches!(old.reports("pool", ""), Err(StoreError::NotLeader)));
    let coordinator = coordinator.unwrap();
    let new = coordinator.leader();
    assert!(new.reports("pool", "").unwrap().values().all(Option::is_none));
    all_report(new, ITEMS, "1").await;
    new.sync_items("pool", "", items("2")).await.unwrap();
    let after = all_report(new, ITEMS, "2").await;
    let tokens =
        |reports: Reports| Vec::from_iter(reports.into_values().flatten().map(|report| report.token));
    assert_eq!(tokens(before), tokens(after));
}

/// The handler reports only once, and no other replica has the log to lead in between.
#[tokio::test]
async fn a_leader_that_regains_its_majority_has_the_reports() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let (number, old) = (cluster.leader().await, cluster.guard().await);
    put_items(&old, &["a"]).await;
    let _worker = start_echo(&cluster.client, "w").await;
    all_report(&old, 1, "").await;

    let (behind, other) = ((number + 1) % 3, (number + 2) % 3);
    cluster.running[behind].take().unwrap().shutdown().await;
    put(&old, "missed", 1).await.unwrap();
    cluster.running[other].take().unwrap().shutdown().await;
    soon(old.lost()).await;
    cluster.running[behind] = Some(cluster.builders[behind].clone().start().await.unwrap());
    all_report(&cluster.guard().await, 1, "").await;
}

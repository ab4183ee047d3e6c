//! Checks of an item's owner, values, watches of items, and large sets of them.

use quorate::{
    Command, CommandError, ItemSpec, LeaderGuard, NotExecuted, PoolItem, StoreError, TestCoordinator,
};
use quorate_client::Worker;
use quorate_client::v1::pool_item::State;
use quorate_coordinator::{POOL_ITEMS_MAX, POOLS_BYTES_MAX, pool_item_bytes};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::cluster::{NUMBERS, soon, write};

/// A worker whose handlers outlast their items until `may_stop` is cancelled.
struct SlowWorker {
    tokens: mpsc::UnboundedReceiver<u64>,
    may_stop: CancellationToken,
    task: JoinHandle<Result<(), quorate_client::Error>>,
}

impl SlowWorker {
    fn start(coordinator: &TestCoordinator) -> Self {
        let ((sender, tokens), may_stop) = (mpsc::unbounded_channel(), CancellationToken::new());
        let gate = may_stop.clone();
        let task = tokio::spawn(Worker::pool(coordinator.client(), "pool", "w").run(move |item| {
            let (guard, gate) = (item.guard(), gate.clone());
            tokio::spawn(async move {
                gate.cancelled().await;
                drop(guard);
            });
            item.ready();
            sender.send(item.token).unwrap();
            std::future::pending()
        }));
        Self {
            tokens,
            may_stop,
            task,
        }
    }

    async fn next_token(&mut self) -> u64 {
        soon(self.tokens.recv()).await.unwrap()
    }
}

async fn start() -> TestCoordinator {
    TestCoordinator::start(|builder| builder).await.unwrap()
}

async fn put_item(leader: &LeaderGuard, key: &str) {
    write(leader, |tx| tx.put_item("pool", key, b"payload", 1))
        .await
        .unwrap();
}

async fn write_as(leader: &LeaderGuard, token: u64) -> Result<(), StoreError> {
    write(leader, |tx| {
        tx.put(NUMBERS, "writer", &token);
        tx.require_owner("pool", "a", token);
    })
    .await
}

async fn items(coordinator: &TestCoordinator, prefix: &str) -> Vec<PoolItem> {
    let snapshot = coordinator.store().read().await.unwrap();
    snapshot.pool_items("pool", prefix).collect()
}

fn assert_not_owner(result: Result<(), StoreError>) {
    assert!(matches!(result, Err(StoreError::NotOwner { .. })), "{result:?}");
}

fn assert_invalid(result: Result<(), StoreError>, parts: &[&str]) {
    let Err(StoreError::Invalid(message)) = result else {
        panic!("{result:?}");
    };
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[tokio::test(start_paused = true)]
async fn the_owner_of_a_deleted_item_cannot_write_after_it_is_created_again() {
    let coordinator = start().await;
    let (leader, mut worker) = (coordinator.leader(), SlowWorker::start(&coordinator));
    put_item(leader, "a").await;
    let old = worker.next_token().await;
    write_as(leader, old).await.unwrap();
    assert_not_owner(write_as(leader, old + 1).await);

    let recreate = write(leader, |tx| {
        tx.delete(NUMBERS, "writer");
        tx.delete_item("pool", "a");
        tx.put_item("pool", "a", b"payload", 1);
        tx.require_owner("pool", "a", old);
    });
    // The second closure runs before the first has committed.
    let (recreated, late) = tokio::join!(biased; recreate, write_as(leader, old));
    recreated.unwrap();
    assert_not_owner(late);
    assert_eq!(items(&coordinator, "a").await[0].token, old);
    assert!(
        coordinator
            .store()
            .get(NUMBERS, "writer")
            .await
            .unwrap()
            .is_none()
    );

    worker.may_stop.cancel();
    let new = worker.next_token().await;
    assert_not_owner(write_as(leader, old).await);
    write_as(leader, new).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_caller_is_told_that_it_is_not_the_owner() {
    const CHECK: Command<u64, ()> = Command::new("check");
    let coordinator = TestCoordinator::start(|builder| {
        builder.command(CHECK, |tx, token| {
            tx.require_owner("pool", "a", *token);
            Ok(())
        })
    });
    let coordinator = coordinator.await.unwrap();
    let status = Status::from(write_as(coordinator.leader(), 7).await.unwrap_err());
    let want = r#"the token 7 is not that of the owner of the item "a" in the pool "pool""#;
    assert_eq!(
        (status.code(), status.message()),
        (Code::FailedPrecondition, want)
    );

    // An item without an owner is listed with the token 0.
    put_item(coordinator.leader(), "a").await;
    let result = coordinator.handle().call(CHECK, &0).await;
    assert!(
        matches!(result, Err(CommandError::NotExecuted(NotExecuted::NotOwner, _))),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_value_restarts_nothing_and_survives_a_restart() {
    let coordinator = start().await;
    let mut worker = SlowWorker::start(&coordinator);
    put_item(coordinator.leader(), "a").await;
    let token = worker.next_token().await;
    let set = write(coordinator.leader(), |tx| {
        tx.set_item_value("pool", "a", &[7; 1024]);
        tx.set_item_value("pool", "missing", b"ignored");
    });
    set.await.unwrap();
    let too_long = write(coordinator.leader(), |tx| {
        tx.set_item_value("pool", "a", &[0; 1025])
    });
    assert_invalid(too_long.await, &[r#"item "a" of the pool "pool""#, "1024 bytes"]);

    let coordinator = coordinator.restart(|builder| builder).await.unwrap();
    let listed = items(&coordinator, "").await;
    assert_eq!((listed.len(), &listed[0].value[..]), (1, &[7; 1024][..]));
    write_as(coordinator.leader(), token).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_watch_shows_a_deleted_item_until_its_handler_has_ended() {
    let coordinator = start().await;
    let (leader, store) = (coordinator.leader(), coordinator.store());
    let mut watch = store.watch_items("pool", "feed/");
    soon(watch.wait_for(|items| items.is_empty())).await.unwrap();
    put_item(leader, "feed/a").await;
    put_item(leader, "other").await;
    let changes = soon(watch.next()).await.unwrap();
    assert_eq!((changes.len(), &changes[0].old), (1, &None));

    let worker = SlowWorker::start(&coordinator);
    soon(watch.wait_for(|items| items["feed/a"].state() == State::Ready))
        .await
        .unwrap();
    write(leader, |tx| tx.set_item_value("pool", "feed/a", b"v"))
        .await
        .unwrap();
    assert_eq!(
        soon(watch.next()).await.unwrap()[0].new.as_ref().unwrap().value,
        b"v"
    );

    leader.sync_items("pool", "feed/", []).await.unwrap();
    let stopping = soon(watch.next()).await.unwrap().remove(0).new.unwrap();
    assert_eq!(
        (stopping.deleted, stopping.state(), &*stopping.owner),
        (true, State::Stopping, "w")
    );
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(items(&coordinator, "feed/").await, [stopping]);
    assert_eq!(store.read_local().unwrap().pool_item("pool", "feed/a"), None);

    worker.may_stop.cancel();
    assert_eq!(soon(watch.next()).await.unwrap()[0].new, None);
    assert_eq!(items(&coordinator, "").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_item_goes_with_its_workers_session() {
    let coordinator = start().await;
    let mut worker = SlowWorker::start(&coordinator);
    put_item(coordinator.leader(), "a").await;
    worker.next_token().await;
    coordinator.leader().sync_items("pool", "", []).await.unwrap();
    let mut watch = coordinator.store().watch_items("pool", "");
    assert_eq!(soon(watch.next()).await.unwrap().len(), 1);
    worker.task.abort();
    soon(watch.wait_for(|items| items.is_empty())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_set_that_exceeds_a_transaction_is_synced_and_leaves_other_prefixes() {
    let coordinator = start().await;
    let leader = coordinator.leader();
    put_item(leader, "feed0").await;
    // The first set has too many bytes for one transaction, and the second too many operations.
    for (numbers, bytes) in [(0..40, 64 << 10), (20..5_120, 1), (0..0, 0)] {
        let keys = Vec::from_iter(numbers.map(|number| format!("feed/{number:04}")));
        let spec = |key| ItemSpec::new(key, vec![1_u8; bytes]).weight(2).value("v");
        leader
            .sync_items("pool", "feed/", keys.iter().map(spec))
            .await
            .unwrap();
        let listed = items(&coordinator, "feed/").await;
        assert!(listed.iter().map(|item| &item.key).eq(&keys));
        let is_right =
            |item: &PoolItem| item.payload.len() == bytes && item.weight == 2 && item.value == b"v";
        assert!(listed.iter().all(is_right));
    }
    assert_eq!(items(&coordinator, "").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_sync_changes_only_what_differs() {
    let coordinator = start().await;
    let (leader, mut worker) = (coordinator.leader(), SlowWorker::start(&coordinator));
    let spec = || ItemSpec::new("a", "payload");
    leader.sync_items("pool", "", [spec()]).await.unwrap();
    let token = worker.next_token().await;
    for (spec, weight) in [
        (spec().value("v"), 1),
        (spec().weight(3), 3),
        (spec().weight(0), 1),
        (spec(), 1),
    ] {
        leader.sync_items("pool", "", [spec]).await.unwrap();
        let item = items(&coordinator, "").await.remove(0);
        assert_eq!((item.weight, &item.value[..]), (weight, &b"v"[..]));
        write_as(leader, token).await.unwrap();
    }

    // An item that is still stopping counts as missing.
    leader.sync_items("pool", "", []).await.unwrap();
    leader
        .sync_items("pool", "", [ItemSpec::new("a", "")])
        .await
        .unwrap();
    worker.may_stop.cancel();
    assert!(worker.next_token().await > token);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_item_is_named_and_nothing_is_synced() {
    let coordinator = start().await;
    let leader = coordinator.leader();
    put_item(leader, "feed/old").await;
    let bad = || ItemSpec::new("feed/bad", "");
    for (item, key, why) in [
        (ItemSpec::new("else", ""), "else", "does not start with"),
        (ItemSpec::new("feed/good", ""), "feed/good", "twice"),
        (
            ItemSpec::new("feed/bad", vec![0_u8; 65_537]),
            "feed/bad",
            "payload",
        ),
        (bad().weight(u64::MAX), "feed/bad", "weight"),
        (bad().value([0_u8; 1025]), "feed/bad", "value"),
    ] {
        let result = leader.sync_items("pool", "feed/", [ItemSpec::new("feed/good", ""), item]);
        assert_invalid(
            result.await,
            &[&format!(r#"item "{key}" of the pool "pool""#), why],
        );
    }
    let listed = items(&coordinator, "").await;
    assert_eq!((listed.len(), &*listed[0].key), (1, "feed/old"));

    let put = write(leader, |tx| tx.put_item("pool", "heavy", b"", u64::MAX));
    assert_invalid(put.await, &[r#"item "heavy" of the pool "pool""#, "weight"]);
}

#[tokio::test(start_paused = true)]
async fn a_set_that_needs_one_pool_too_many_is_rejected() {
    let coordinator = start().await;
    let fill = write(coordinator.leader(), |tx| {
        for number in 0..quorate_coordinator::POOLS_MAX {
            tx.put_item(&number.to_string(), "k", b"", 1);
        }
    });
    fill.await.unwrap();
    let specs = ["a", "b", "c"].map(|key| ItemSpec::new(key, ""));
    let result = coordinator.leader().sync_items("pool", "", specs).await;
    assert_invalid(result, &["list of pools"]);
}

async fn keys(coordinator: &TestCoordinator, prefix: &str) -> Vec<String> {
    let listed = items(coordinator, prefix).await;
    listed.into_iter().map(|item| item.key).collect()
}

#[tokio::test(start_paused = true)]
async fn a_set_with_one_item_too_many_changes_nothing() {
    let coordinator = start().await;
    let leader = coordinator.leader();
    // The item outside the prefix counts, and the one that the set replaces does not.
    put_item(leader, "other").await;
    put_item(leader, "feed/old").await;
    let specs = (0..POOL_ITEMS_MAX).map(|number| ItemSpec::new(format!("feed/{number}"), ""));
    let result = leader.sync_items("pool", "feed/", specs).await;
    assert_invalid(result, &["would have 100001 items", "nothing was changed"]);
    assert_eq!(keys(&coordinator, "").await, ["feed/old", "other"]);
}

#[tokio::test(start_paused = true)]
async fn a_set_may_take_the_last_byte_of_the_pools_but_no_more() {
    const FULL_BYTES: usize = 64 << 10;
    let coordinator = start().await;
    let leader = coordinator.leader();
    let spec = |key: &str, bytes: usize| ItemSpec::new(key, vec![0_u8; bytes - pool_item_bytes(key, &[])]);
    let filler = (1..POOLS_BYTES_MAX / FULL_BYTES).map(|number| spec(&number.to_string(), FULL_BYTES));
    leader.sync_items("filler", "", filler).await.unwrap();
    let (half, value) = (FULL_BYTES / 2, [1_u8; 100]);
    let sync = |specs: [ItemSpec; 2]| leader.sync_items("pool", "", specs);
    sync([spec("a", half - 100).value(value), spec("b", half)])
        .await
        .unwrap();

    // The value that "a" keeps counts too.
    let result = sync([spec("a", half - 99), spec("c", half)]).await;
    assert_invalid(result, &[&format!("would have {} bytes", POOLS_BYTES_MAX + 1)]);
    assert_eq!(keys(&coordinator, "").await, ["a", "b"]);

    // Each set needs room that a later key, a value, a payload or a deletion frees.
    sync([spec("a", half), spec("b", half - 100)]).await.unwrap();
    sync([spec("a", half + 100).value(""), spec("b", half - 100)])
        .await
        .unwrap();
    sync([spec("a", half).value(value), spec("b", half - 100)])
        .await
        .unwrap();
    sync([spec("b", half - 100), spec("c", half + 100)])
        .await
        .unwrap();
    assert_eq!(keys(&coordinator, "").await, ["b", "c"]);
}

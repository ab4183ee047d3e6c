//! Targets, the view of a pool, and routes to replicas.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::time::Duration;

use futures_util::FutureExt;
use quorate::{ItemSpec, PoolItem, PoolWatch, StoreError, Target, TestCoordinator};
use quorate_client::v1::pool_item::State;
use quorate_client::{AttemptError, Error, Outcome, PoolWorker, Worker};
use tokio::time::{sleep, timeout};

use crate::cluster::{LONG, soon, write};

async fn start() -> TestCoordinator {
    TestCoordinator::start(|builder| builder).await.unwrap()
}

async fn join(coordinator: &TestCoordinator, name: &str) -> PoolWorker {
    let worker = Worker::pool(coordinator.client(), "p", name)
        .zone("east")
        .label("kind", "gpu")
        .capacity(7);
    let started = worker.start(|item| async move {
        if item.payload == b"bad" {
            return Err("a bad payload".into());
        }
        item.ready();
        pending().await
    });
    started.await.unwrap()
}

async fn until(pool: &mut PoolWatch, key: &str, holds: impl Fn(&PoolItem) -> bool) -> PoolItem {
    while !pool.items().get(key).is_some_and(&holds) {
        let changes = timeout(LONG, pool.next()).await;
        assert!(
            matches!(changes, Ok(Ok(_))),
            "{changes:?} at {:?}",
            pool.items().get(key)
        );
    }
    pool.items()[key].clone()
}

fn runs_on(name: &str) -> impl Fn(&PoolItem) -> bool {
    move |item| item.owner == name && item.state() == State::Ready
}

#[tokio::test(start_paused = true)]
async fn an_item_follows_its_target_and_says_why_it_waits() {
    let coordinator = start().await;
    let (leader, client) = (coordinator.leader(), coordinator.client().pool("p"));
    let mut pool = leader.watch_pool("p");
    let _a = join(&coordinator, "a").await;
    client.put_at("k", "", 1, Target::Worker("b")).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    let item = until(&mut pool, "k", |_| true).await;
    assert!(
        item.state() == State::Waiting && item.waits_for.contains("b"),
        "{item:?}"
    );
    let a = &pool.workers()["a"];
    assert_eq!(
        (&*a.zone, &*a.labels["kind"], a.capacity, a.items),
        ("east", "gpu", 7, 0)
    );

    let b = join(&coordinator, "b").await;
    let first = until(&mut pool, "k", runs_on("b")).await;
    assert_eq!(first.waits_for, "");
    write(leader, |tx| tx.set_item_target("p", "k", Target::Worker("a")))
        .await
        .unwrap();
    assert!(until(&mut pool, "k", runs_on("a")).await.token > first.token);

    write(leader, |tx| tx.set_item_target("p", "k", Target::Wait("no room")))
        .await
        .unwrap();
    let item = until(&mut pool, "k", |item| item.state() == State::Waiting).await;
    assert_eq!(
        (item.target(), &*item.waits_for),
        (Target::Wait("no room"), "no room")
    );

    b.close().await.unwrap();
    assert!(client.set_target("k", Target::Any).await.unwrap());
    let item = until(&mut pool, "k", runs_on("a")).await;
    assert_eq!(Some(item), client.get("k").await.unwrap());
    assert_eq!(Vec::from_iter(pool.workers().keys()), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn puts_and_restarts_keep_a_target_and_a_deletion_ends_it() {
    let coordinator = start().await;
    let target_is = async |coordinator: &TestCoordinator, want| {
        let item = coordinator.client().pool("p").get("k").await.unwrap().unwrap();
        assert_eq!(item.target(), want);
    };
    for (payload, first) in [("one", "a"), ("two", "b")] {
        let item = ItemSpec::new("k", payload).first_target(Target::Worker(first));
        coordinator.leader().sync_items("p", "", [item]).await.unwrap();
        target_is(&coordinator, Target::Worker("a")).await;
    }
    coordinator.client().pool("p").put("k", "three", 2).await.unwrap();
    let coordinator = coordinator.restart(|builder| builder).await.unwrap();
    target_is(&coordinator, Target::Worker("a")).await;

    // The old handler still runs when the item is put again.
    let _a = join(&coordinator, "a").await;
    until(&mut coordinator.leader().watch_pool("p"), "k", runs_on("a")).await;
    let put_again = write(coordinator.leader(), |tx| {
        tx.delete_item("p", "k");
        tx.put_item("p", "k", b"", 1);
    });
    put_again.await.unwrap();
    target_is(&coordinator, Target::Any).await;
}

#[tokio::test(start_paused = true)]
async fn an_item_that_fails_never_leaves_its_target() {
    let coordinator = start().await;
    let _workers = [join(&coordinator, "a").await, join(&coordinator, "b").await];
    let mut pool = coordinator.leader().watch_pool("p");
    coordinator
        .client()
        .pool("p")
        .put_at("k", "bad", 1, Target::Worker("b"))
        .await
        .unwrap();
    let item = until(&mut pool, "k", |item| {
        assert_ne!(item.owner, "a");
        item.failures >= 4
    });
    assert_eq!(item.await.error, "a bad payload");
}

#[tokio::test(start_paused = true)]
async fn a_bad_target_changes_nothing() {
    let coordinator = start().await;
    let (pool, long) = (coordinator.client().pool("p"), "é".repeat(5_000));
    assert!(!pool.set_target("k", Target::Worker("a")).await.unwrap());
    for target in [
        Target::Worker(""),
        Target::Wait(""),
        Target::Worker(&long),
        Target::Worker("a\n"),
    ] {
        let result = pool.put_at("k", "", 1, target).await;
        assert!(
            matches!(result, Err(Error::Invalid { .. } | Error::Refused { .. })),
            "{target:?}: {result:?}"
        );
        let result = write(coordinator.leader(), |tx| {
            tx.put_item("p", "k", b"", 1);
            tx.set_item_target("p", "k", target);
        });
        assert!(matches!(result.await, Err(StoreError::Invalid(_))));
    }
    assert!(coordinator.client().pools().await.unwrap().is_empty());
    pool.put_at("k", "", 1, Target::Wait(&long)).await.unwrap();
    assert_eq!(pool.get("k").await.unwrap().unwrap().waits_for, long[..254]);
}

#[tokio::test(start_paused = true)]
async fn a_call_to_any_replica_passes_over_those_that_did_not_execute_it() {
    let coordinator = start().await;
    let _workers = [join(&coordinator, "a").await, join(&coordinator, "b").await];
    let pool = coordinator.client().pool("p");
    let routes = pool.routes().await.unwrap();
    for (key, worker) in [
        ("m", "a"),
        ("m/0", "a"),
        ("m/1", "b"),
        ("m/2", "absent"),
        ("m0", "b"),
    ] {
        pool.put_at(key, "", 1, Target::Worker(worker)).await.unwrap();
    }
    routes.owner("m0").await.unwrap();
    let mut owners = Vec::new();
    while owners.len() < 2 {
        owners = soon(routes.next_owners("m/", &owners)).await.unwrap();
    }
    assert_eq!(
        Vec::from_iter(owners.iter().map(|owner| &owner.key)),
        ["m/0", "m/1"]
    );

    let mut first_choices = BTreeSet::new();
    for _ in 0..100 {
        let mut tried = Vec::new();
        let call = routes.call_any("m/", |owner| {
            tried.push(owner.name);
            ready(
                (tried.len() == 3)
                    .then_some(())
                    .ok_or(AttemptError::not_executed("refused")),
            )
        });
        call.await.unwrap();
        assert_ne!(tried[0], tried[1]);
        first_choices.insert(tried.remove(0));
    }
    assert_eq!(first_choices.len(), 2);

    let outcome = |result: Result<(), Error>| match result {
        Err(Error::Unavailable { outcome, .. }) => outcome,
        other => panic!("{other:?}"),
    };
    let mut attempts = 0;
    let broken = routes.call_any("m/", |_| {
        attempts += 1;
        ready(Err("reset".into()))
    });
    assert_eq!((outcome(broken.await), attempts), (Outcome::Unknown, 1));
    let unserved = routes.call_any("none/", |_| ready(Ok(())));
    assert_eq!(outcome(unserved.await), Outcome::NotExecuted);
}

#[tokio::test(start_paused = true)]
async fn only_an_idempotent_call_leaves_a_replica_that_is_deleted() {
    let coordinator = start().await;
    let _a = join(&coordinator, "a").await;
    let pool = coordinator.client().pool("p");
    let routes = pool.routes().await.unwrap();
    pool.put("m/old", "", 1).await.unwrap();
    routes.owner("m/old").await.unwrap();
    let mut at_most_once = routes
        .call_any("m/", |owner| {
            sleep(Duration::from_secs(3)).map(|()| Ok(owner.key))
        })
        .boxed();
    let mut idempotent = routes
        .call_any_idempotent("m/", |owner| async move {
            if owner.key == "m/old" {
                pending::<()>().await;
            }
            Ok::<_, Error>(owner.key)
        })
        .boxed();
    assert!((&mut at_most_once).now_or_never().is_none() && (&mut idempotent).now_or_never().is_none());
    pool.delete("m/old").await.unwrap();
    pool.put("m/new", "", 1).await.unwrap();
    assert_eq!(idempotent.await.unwrap(), "m/new");
    assert_eq!(at_most_once.await.unwrap(), "m/old");
}

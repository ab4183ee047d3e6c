//! Why an item waits, and why its earlier runs have ended.

use std::future::pending;
use std::time::Duration;

use quorate::{Target, TestCoordinator};
use quorate_client::v1::pool_item::State;
use quorate_client::v1::{ExplainedPoolItem, PoolPolicy};
use quorate_client::{Pool, PoolWorker, Worker};
use tokio::time::sleep;

async fn start() -> (TestCoordinator, Pool) {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let pool = coordinator.client().pool("p");
    (coordinator, pool)
}

async fn join(coordinator: &TestCoordinator, name: &str) -> PoolWorker {
    let started = Worker::pool(coordinator.client(), "p", name).start(|item| async move {
        match &*item.payload {
            b"bad" => return Err("a bad payload".into()),
            b"hang" => item.loading(),
            _ => item.ready(),
        }
        pending().await
    });
    started.await.unwrap()
}

async fn after(seconds: u64, pool: &Pool) -> ExplainedPoolItem {
    sleep(Duration::from_secs(seconds)).await;
    pool.explain("k").await.unwrap().unwrap()
}

/// The worker and the cause of each past run, the newest first.
fn runs(item: &ExplainedPoolItem) -> Vec<(&str, &str)> {
    let runs = &item.history.as_ref().unwrap().runs;
    runs.iter().map(|run| (&*run.worker, &*run.cause)).collect()
}

#[tokio::test(start_paused = true)]
async fn each_move_has_its_cause_and_each_state_its_age() {
    let (coordinator, pool) = start().await;
    pool.put("k", "one", 1).await.unwrap();
    let item = after(30, &pool).await;
    assert_eq!(
        (item.state(), &*item.reason),
        (State::Waiting, "the pool has no worker")
    );
    assert!((30_000..31_000).contains(&item.state_age_ms.unwrap()), "{item:?}");

    let a = join(&coordinator, "a").await;
    let item = after(20, &pool).await;
    assert_eq!(
        (item.state(), &*item.reason, runs(&item)),
        (State::Ready, "", vec![])
    );
    assert!((19_000..21_000).contains(&item.state_age_ms.unwrap()), "{item:?}");
    assert_eq!(pool.pending().await.unwrap(), []);

    pool.put("k", "two", 1).await.unwrap();
    after(10, &pool).await;
    let b = join(&coordinator, "b").await;
    pool.drain("a").await.unwrap();
    after(10, &pool).await;
    a.close().await.unwrap();
    let _c = join(&coordinator, "c").await;
    drop(b);
    after(30, &pool).await;
    let _d = join(&coordinator, "d").await;
    pool.set_target("k", Target::Worker("d")).await.unwrap();
    after(10, &pool).await;
    pool.set_target("k", Target::Wait("no room")).await.unwrap();
    let item = after(10, &pool).await;
    assert_eq!((item.state(), &*item.reason), (State::Waiting, "no room"));
    assert!((9_000..11_000).contains(&item.state_age_ms.unwrap()), "{item:?}");
    let want = [
        ("d", "it must wait: no room"),
        ("c", "it has the new target d"),
        ("b", "its worker has crashed or lost its session"),
        ("a", "its worker is being drained"),
        ("a", "it has a new payload"),
    ];
    assert_eq!(runs(&item), want);
    let history = item.history.unwrap();
    assert!(history.age_ms >= 120_000, "{history:?}");
    assert!(
        (19_000..21_000).contains(&history.runs[4].ready_for_ms.unwrap()),
        "{history:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failure_and_a_missed_deadline_are_causes() {
    let (coordinator, pool) = start().await;
    let policy = PoolPolicy {
        load_deadline_ms: Some(30_000),
        ..PoolPolicy::default()
    };
    pool.set_policy(policy).await.unwrap();
    let _a = join(&coordinator, "a").await;
    pool.put("k", "hang", 1).await.unwrap();
    let item = after(10, &pool).await;
    assert_eq!(
        (item.state(), &*item.reason),
        (State::Loading, "a has not reported it ready")
    );
    // An item that has no better worker gets ten deadlines.
    let item = after(300, &pool).await;
    assert_eq!(runs(&item), [("a", "its load has missed the deadline")]);
    assert_eq!(item.history.unwrap().runs[0].ready_for_ms, None);

    pool.put("k", "bad", 1).await.unwrap();
    let item = after(60, &pool).await;
    assert_eq!(runs(&item)[0], ("a", "it has failed: a bad payload"));
    assert!(item.reason.contains("tried again in"), "{item:?}");
    assert_eq!(pool.pending().await.unwrap()[0].error, "a bad payload");
}

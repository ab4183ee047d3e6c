//! A pool's items, owners and policy, in process.

use quorate::{PoolPolicy, StoreError, TestCoordinator};
use quorate_client::Worker;
use tokio::sync::mpsc;

use crate::cluster::{soon, write};

#[tokio::test(start_paused = true)]
async fn a_snapshot_lists_items_and_finds_exact_keys() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let keys = Vec::from_iter((0..150).map(|number| format!("{number:03}")));
    let put = coordinator.leader().transact(|tx| {
        for key in &keys {
            tx.put_item("pool", key, key.as_bytes(), 2);
        }
        tx.put_item("other", "1", b"", 1);
        tx.put_item("other", "10", b"", 1);
        Ok(())
    });
    put.await.unwrap();
    let snapshot = coordinator.store().read().await.unwrap();
    let list = |pool, prefix| Vec::from_iter(snapshot.pool_items(pool, prefix).map(|item| item.key));
    assert_eq!(list("pool", ""), keys);
    assert_eq!(list("pool", "0"), keys[..100]);
    assert!(list("none", "").is_empty());

    let item = snapshot.pool_item("pool", "007").unwrap();
    assert_eq!((&item.payload[..], item.weight, item.token), (&b"007"[..], 2, 0));
    assert!(snapshot.pool_item("other", "1").is_some());
    for key in ["", "1", "\0", &"x".repeat(100_000)] {
        assert_eq!(snapshot.pool_item("pool", key), None);
        assert_eq!(snapshot.pool_item(key, "007"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn an_item_names_its_owner_and_the_token_that_it_got() {
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    write(coordinator.leader(), |tx| tx.put_item("pool", "a", b"", 1))
        .await
        .unwrap();
    let (sender, mut tokens) = mpsc::unbounded_channel();
    let worker = Worker::pool(coordinator.client(), "pool", "w").address("w:7000");
    tokio::spawn(worker.run(move |item| {
        sender.send(item.token).unwrap();
        std::future::pending()
    }));
    let token = soon(tokens.recv()).await.unwrap();
    let item = coordinator
        .store()
        .read()
        .await
        .unwrap()
        .pool_item("pool", "a")
        .unwrap();
    assert_eq!((&*item.owner, &*item.address, item.token), ("w", "w:7000", token));
}

#[tokio::test(start_paused = true)]
async fn a_policy_changes_only_valid_fields_that_are_set_and_only_in_its_term() {
    let standbys = |count| PoolPolicy {
        standbys: Some(count),
        ..Default::default()
    };
    let coordinator = TestCoordinator::start(|builder| builder).await.unwrap();
    let (leader, pool) = (coordinator.leader().clone(), coordinator.client().pool("pool"));
    leader.set_pool_policy("pool", standbys(1)).await.unwrap();
    let by_operator = PoolPolicy {
        max_items_per_worker: Some(7),
        ..Default::default()
    };
    pool.set_policy(by_operator).await.unwrap();
    leader.set_pool_policy("pool", standbys(1)).await.unwrap();
    for (name, count) in [("pool", 99), ("", 1)] {
        let result = leader.set_pool_policy(name, standbys(count)).await;
        assert!(matches!(result, Err(StoreError::Invalid(_))), "{result:?}");
    }

    let coordinator = coordinator.restart(|builder| builder).await.unwrap();
    leader.set_pool_policy("pool", standbys(2)).await.unwrap_err();
    let policy = coordinator.store().read().await.unwrap().pool_policy("pool");
    assert_eq!((policy.standbys, policy.max_items_per_worker), (Some(1), Some(7)));
    assert_eq!(policy, pool.policy().await.unwrap());
}

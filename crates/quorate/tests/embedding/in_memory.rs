//! `TestCoordinator`.

use std::time::Duration;

use quorate::{Builder, StoreError, TestCoordinator, View};
use tokio::sync::mpsc;

use crate::cluster::{NUMBERS, soon};
use crate::echo;

/// Each call increments the row that it names.
fn counter(builder: Builder) -> Builder {
    builder
        .check_table(NUMBERS)
        .leader_service(echo::service(|call, key| async move {
            call.transact(|tx| {
                let count = tx.get(NUMBERS, &key)?.unwrap_or(0) + 1;
                tx.put(NUMBERS, &key, &count);
                Ok(count.to_string())
            })
            .await
        }))
}

async fn increment(coordinator: &TestCoordinator) -> String {
    echo::call(coordinator.channel(), "a".to_owned()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_coordinators_share_nothing() {
    let first = TestCoordinator::start(counter).await.unwrap();
    let second = TestCoordinator::start(counter).await.unwrap();
    assert_eq!(increment(&first).await, "1");
    assert_eq!(increment(&first).await, "2");
    assert_eq!(increment(&second).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_restart_keeps_rows_and_channels_and_ends_the_term() {
    let view = View::of(NUMBERS, |last: &mut u64, change| {
        *last = change.new.unwrap().value
    });
    let configure = |builder| counter(builder).view(&view);
    let mut coordinator = TestCoordinator::start(configure).await.unwrap();
    let channel = coordinator.channel();
    for count in 1..=3 {
        let response = echo::call(channel.clone(), "a".to_owned()).await.unwrap();
        assert_eq!(response, count.to_string());
        let old = coordinator.leader().clone();
        coordinator = coordinator.restart(configure).await.unwrap();
        assert!(coordinator.leader().token() > old.token());
        assert_eq!(old.transact(|_| Ok(())).await, Err(StoreError::NotLeader));
        assert_eq!(view.read(|last| *last).await, count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_data_version_is_raised_and_an_older_build_is_rejected() {
    let newer = |builder| counter(builder).data_version(1);
    let coordinator = TestCoordinator::start(newer).await.unwrap();
    coordinator.store().raise_data_version(1).await.unwrap();
    let coordinator = coordinator.restart(counter).await.unwrap();
    let rejected = echo::call(coordinator.channel(), "a".to_owned())
        .await
        .unwrap_err();
    assert!(rejected.message().contains("supports only 0"), "{rejected}");
    assert_eq!(increment(&coordinator.restart(newer).await.unwrap()).await, "1");
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_a_deployment_have_no_effect() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let deployed = |builder| {
        counter(builder)
            .name("real")
            .data_dir(&data)
            .joins(true)
            .own_threads(true)
    };
    let coordinator = TestCoordinator::start(deployed).await.unwrap();
    assert_eq!(increment(&coordinator).await, "1");
    assert!(!data.exists());
}

#[tokio::test(start_paused = true)]
async fn a_term_lasts_until_the_coordinator_is_dropped() {
    let (sender, mut terms) = mpsc::unbounded_channel();
    let task = move |leader| {
        sender.send(leader).unwrap();
        std::future::pending()
    };
    let coordinator = TestCoordinator::start(|builder| counter(builder).leader_task(task))
        .await
        .unwrap();
    let leader = soon(terms.recv()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(increment(&coordinator).await, "1");
    assert!(leader.is_valid());
    drop(coordinator);
    assert!(soon(terms.recv()).await.is_none());
}

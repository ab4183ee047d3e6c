//! The counters and the watches of a restored cluster.

use std::path::Path;

use futures_util::FutureExt;
use quorate::unstable::backup::LoadedBackup;
use quorate::{MemberConfig, StoreError, unstable};
use tokio::time::Instant;

use crate::cluster::{Cluster, LONG, NUMBERS, soon};

/// Takes an id in each way, a timestamp and the token.
async fn counters(cluster: &Cluster) -> [u64; 5] {
    let leader = cluster.guard().await;
    let for_client = unstable::replica(cluster.at(0))
        .take_ids(1, Instant::now() + LONG)
        .await;
    [
        for_client.unwrap().unwrap(),
        leader.ids(10).await.unwrap().start,
        leader.transact(|tx| tx.id()).await.unwrap(),
        leader.timestamp().await.unwrap().0,
        leader.token(),
    ]
}

#[tokio::test]
async fn ids_and_timestamps_rise_across_two_restores_of_one_backup() {
    let mut cluster = Cluster::start(1, |_, builder| builder).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    cluster.guard().await.ids(1).await.unwrap();
    let backup = unstable::replica(cluster.at(0))
        .backup(Instant::now() + LONG)
        .await;
    std::fs::write(&file, Vec::from_iter(backup.unwrap()).concat()).unwrap();
    let member = unstable::replica(cluster.at(0)).members().borrow()[0].clone();
    let name = member.name.clone();
    let members = [MemberConfig {
        name: member.name,
        client_address: member.client_address,
        peer_address: member.peer_address,
        liveness_address: member.liveness_address,
    }];

    let mut before = counters(&cluster).await;
    // The restart puts the timestamps ahead of the clock.
    for step in ["restart", "restore", "restore-again"] {
        cluster.running[0].take().unwrap().shutdown().await;
        let mut builder = cluster.builders[0].clone();
        if step != "restart" {
            // A restored cluster may use 1,000 ids for each millisecond until the next restore.
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            let data = directory.path().join(step);
            Box::pin(unstable::backup::restore(&file, &data, &name, &members, step))
                .await
                .unwrap();
            builder = builder.data_dir(data);
        }
        cluster.running[0] = Some(builder.start().await.unwrap());
        let after = counters(&cluster).await;
        assert!(
            after[..3].iter().min() > before[..3].iter().max(),
            "{step}: {before:?} {after:?}"
        );
        assert!(
            after[3] > before[3] && (after[4] > before[4] || step == "restart"),
            "{step}: {before:?} {after:?}"
        );
        before = after;
    }
}

async fn save(cluster: &Cluster, file: &Path) {
    let (mut download, mut bytes) = (cluster.client.snapshots().save().await.unwrap(), Vec::new());
    while let Some(chunk) = download.chunk().await.unwrap() {
        bytes.extend(chunk);
    }
    std::fs::write(file, bytes).unwrap();
}

/// Returns the last revision.
async fn write(cluster: &Cluster, count: u64) -> u64 {
    let mut revision = 0;
    for value in 0..count {
        revision = cluster.etcd_put_number("a", value).await;
    }
    revision
}

#[tokio::test]
async fn a_watch_from_before_any_restore_fails_also_after_more_new_writes_than_were_lost() {
    let mut cluster = Cluster::start(1, |_, builder| builder).await;
    let directory = tempfile::tempdir().unwrap();
    let (path, members) = (
        |name: &str| directory.path().join(name),
        [cluster.at(0).member_config().clone()],
    );
    for file in ["older", "newer"] {
        write(&cluster, 1).await;
        save(&cluster, &path(file)).await;
    }
    let mut positions = vec![write(&cluster, 2).await];
    for (step, file) in ["newer", "of-restored", "newer", "older"].into_iter().enumerate() {
        let data = path(&format!("data-{step}"));
        unstable::backup::restore(&path(file), &data, &members[0].name, &members, "")
            .await
            .unwrap();
        cluster.restart_with(0, |builder| builder.data_dir(data)).await;
        let seeds = quorate_client::Client::builder(cluster.seeds.clone());
        cluster.client = seeds.deadline(LONG).connect().unwrap();
        save(&cluster, &path("of-restored")).await;

        let (store, latest) = (
            cluster.at(0).store(),
            write(&cluster, 3 * positions.len() as u64).await,
        );
        for position in &positions {
            assert!(*position < latest, "{step}: {position} at {latest}");
            let resumed = soon(store.watch(NUMBERS, *position).next()).await;
            assert_eq!(
                resumed,
                Err(StoreError::Compacted),
                "{step}: {position} at {latest}"
            );
        }
        assert_eq!(store.watch(NUMBERS, latest - 1).next().await.unwrap().len(), 1);
        positions.push(latest);
    }

    let (backup, data) = (LoadedBackup::read(&path("newer")).unwrap(), path("with-history"));
    Box::pin(backup.restore(&data, &members[0].name, &members, "kept"))
        .await
        .unwrap();
    cluster.restart_with(0, |builder| builder.data_dir(data)).await;
    let store = cluster.at(0).store();
    assert_eq!(store.watch(NUMBERS, 0).next().await.unwrap().len(), 2);
    for position in positions {
        let mut feed = store.watch(NUMBERS, position).require_leader();
        assert_eq!(soon(feed.next()).await, Err(StoreError::Compacted));
    }
}

#[tokio::test]
async fn a_watch_may_start_ahead_of_its_replica_or_a_little_ahead_of_the_cluster() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    cluster.stop(2).await;
    let revision = write(&cluster, 5).await;
    cluster.running[2] = Some(cluster.builders[2].clone().start().await.unwrap());
    let store = cluster.at(2).store();
    let mut resumed = store.watch(NUMBERS, revision).require_leader();
    let mut early = store.watch(NUMBERS, revision + 3);
    assert!(resumed.next().now_or_never().is_none());
    let (resumed, early, _) = tokio::join!(soon(resumed.next()), soon(early.next()), write(&cluster, 4));
    for (changes, want) in [(resumed, revision + 1), (early, revision + 4)] {
        assert_eq!(changes.unwrap()[0].new.as_ref().unwrap().revision, want);
    }
    let beyond_all = soon(store.watch(NUMBERS, u64::MAX).next()).await;
    assert_eq!(beyond_all, Err(StoreError::Compacted));
}

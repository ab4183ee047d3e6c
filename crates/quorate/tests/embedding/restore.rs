//! The counters of a restored cluster.

use quorate::MemberConfig;
use tokio::time::Instant;

use crate::cluster::{Cluster, LONG};

/// Takes an id in each way, a timestamp and the token.
#[allow(deprecated)]
async fn counters(cluster: &Cluster) -> [u64; 5] {
    let leader = cluster.guard().await;
    let for_client = cluster.at(0).replica().take_ids(1, Instant::now() + LONG).await;
    [
        for_client.unwrap().unwrap(),
        leader.ids(10).await.unwrap().start,
        leader.transact(|tx| tx.id()).await.unwrap(),
        leader.timestamp().await.unwrap().0,
        leader.token(),
    ]
}

#[tokio::test]
#[allow(deprecated)]
async fn ids_and_timestamps_rise_across_two_restores_of_one_backup() {
    let mut cluster = Cluster::start(1, |_, builder| builder).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    cluster.guard().await.ids(1).await.unwrap();
    let backup = cluster.at(0).replica().backup(Instant::now() + LONG).await;
    std::fs::write(&file, Vec::from_iter(backup.unwrap()).concat()).unwrap();
    let member = cluster.at(0).replica().members().borrow()[0].clone();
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
            Box::pin(quorate::backup::restore(&file, &data, &name, &members, step))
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

//! Tests taking backups through the gRPC API and through the library.

use std::collections::BTreeMap;

use quorate::unstable::backup::inspect;
use quorate_api::v1;
use quorate_api::v1::save_snapshot_response::Part;
use quorate_api::v1::snapshots_client::SnapshotsClient;
use tokio::time::Instant;
use tonic::{Code, Streaming};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, database, trailer, with_timeout};

async fn download(
    cluster: &Cluster,
    number: usize,
) -> Result<Streaming<v1::SaveSnapshotResponse>, tonic::Status> {
    let mut client = SnapshotsClient::new(cluster.channel(number));
    let request = v1::SaveSnapshotRequest {};
    Ok(with_timeout(client.save(request)).await?.into_inner())
}

/// Writes a few megabytes, so that a backup does not fit into a connection's buffers.
async fn write_megabytes(cluster: &Cluster) {
    let client = cluster.client();
    for number in 0..40 {
        let properties: BTreeMap<String, String> = (0..60)
            .map(|key| (format!("p{key}"), "x".repeat(4_000)))
            .collect();
        let request = v1::CreateDatabaseRequest {
            properties,
            ..database(&format!("d{number}"))
        };
        client.root().create_database(request).await.unwrap();
    }
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_serves_a_backup_that_starts_with_its_summary() {
    let cluster = Cluster::start(3).await;
    // Two backups of one state are compared: the leader must make no background write between them.
    cluster.wait_until_idle().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let status = download(&cluster, follower)
        .await
        .expect_err("a follower serves no backup");
    assert_eq!(trailer(&status, "quorate-outcome"), Some("not-executed"));
    assert!(trailer(&status, "quorate-leader-address").is_some(), "{status:?}");

    let mut messages = download(&cluster, leader).await.unwrap();
    let first = with_timeout(messages.message())
        .await
        .unwrap()
        .and_then(|message| message.part);
    let Some(Part::Summary(summary)) = first else {
        panic!("{first:?}");
    };
    let mut bytes = Vec::new();
    while let Some(message) = with_timeout(messages.message()).await.unwrap() {
        match message.part {
            Some(Part::Chunk(chunk)) => bytes.extend(chunk),
            other => panic!("{other:?}"),
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    std::fs::write(&path, &bytes).unwrap();
    let contents = inspect(&path).unwrap();
    assert_eq!(contents.cluster.to_bytes(), *summary.cluster_id);
    assert_eq!(contents.digest.to_be_bytes(), *summary.state_digest);
    assert_eq!(
        (contents.last.index.0, contents.revision.0),
        (summary.index, summary.revision)
    );
    let names: Vec<&str> = contents
        .members
        .iter()
        .map(|member| member.name.as_str())
        .collect();
    assert_eq!(names.len(), 3, "{names:?}");

    // The same backup through the library.
    let backup = cluster.replica(leader).backup(Instant::now() + LONG_TIMEOUT);
    let backup = backup.await.unwrap();
    assert_eq!(backup.cluster, contents.cluster);
    std::fs::write(&path, backup.flatten().collect::<Vec<u8>>()).unwrap();
    assert_eq!(inspect(&path).unwrap().content_digest, contents.content_digest);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_downloads_block_only_other_downloads() {
    let cluster = Cluster::start(1).await;
    write_megabytes(&cluster).await;
    let first = download(&cluster, 0).await.unwrap();
    let _second = download(&cluster, 0).await.unwrap();
    let status = download(&cluster, 0).await.expect_err("two are in flight");
    assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    assert_eq!(trailer(&status, "quorate-outcome"), Some("not-executed"));
    let client = cluster.client();
    client
        .root()
        .create_database(database("meanwhile"))
        .await
        .unwrap();
    client.close().await;
    drop(first);
    let third = WAIT
        .until("a download slot is free", || async {
            download(&cluster, 0).await.ok()
        })
        .await;
    drop(third);
    // Stopping must not wait for the download that is still stalled.
    cluster.stop().await;
}

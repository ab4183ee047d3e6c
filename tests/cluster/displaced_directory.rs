//! Data directories that are moved or emptied under running replicas.

use std::fs;
use std::time::Duration;

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{PutRequest, SnapshotRequest};
use tokio::time::timeout;

use crate::damage::wait_for_http;
use crate::disaster::{create_database, has_database, replica_list, restore};
use crate::support::{LONG_TIMEOUT, TestCluster, channel, terminate, test_dir};

async fn assert_takes_no_write(cluster: &TestCluster) {
    let put = PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let mut kv = KvClient::new(channel(&cluster.seeds()[0]));
    let result = timeout(Duration::from_secs(1), kv.put(put)).await;
    assert!(!matches!(result, Ok(Ok(_))), "the write was acknowledged");
    for process in cluster.processes() {
        wait_for_http(process, "/readyz", "emptied, moved or replaced").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_moved_directory_stops_only_its_replica_and_moving_all_back_undoes_the_stop() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let leaders = cluster.leader().await.data_dir();
    fs::rename(&leaders, leaders.with_extension("moved")).unwrap();
    create_database(&client, "during").await;

    let directories = || cluster.processes().iter().map(|process| process.data_dir());
    for directory in directories().filter(|directory| *directory != leaders) {
        fs::rename(&directory, directory.with_extension("moved")).unwrap();
    }
    assert_takes_no_write(&cluster).await;
    for directory in directories() {
        fs::rename(directory.with_extension("moved"), &directory).unwrap();
    }
    create_database(&client, "after").await;
    assert!(has_database(&client, "during").await);
    cluster.assert_converged().await;
    cluster.assert_no_crash();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_memory_is_restored_in_place_after_every_directory_was_emptied() {
    for size in [1, 3] {
        let cluster = TestCluster::start(size).await;
        create_database(&cluster.client().unwrap(), "books").await;
        cluster.assert_converged().await;
        for process in cluster.processes() {
            fs::remove_dir_all(process.data_dir()).unwrap();
            fs::create_dir(process.data_dir()).unwrap();
        }
        assert_takes_no_write(&cluster).await;

        let mut maintenance = MaintenanceClient::new(channel(&cluster.seeds()[0]));
        let mut chunks = maintenance
            .snapshot(SnapshotRequest {})
            .await
            .unwrap()
            .into_inner();
        let (directory, mut bytes) = (test_dir(), Vec::new());
        while let Some(chunk) = chunks.message().await.unwrap() {
            bytes.extend(chunk.blob);
        }
        let backup = directory.path().join("memory.snap");
        fs::write(&backup, bytes).unwrap();
        for process in cluster.processes() {
            restore(&backup, process, &replica_list(cluster.processes()));
        }
        futures_util::future::join_all(cluster.processes().iter().map(terminate)).await;
        for process in cluster.processes() {
            process.start().unwrap();
        }
        cluster.ready(LONG_TIMEOUT).await.unwrap();
        assert!(has_database(&cluster.client().unwrap(), "books").await);
    }
}

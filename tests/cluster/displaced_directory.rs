//! Data directories that are moved or emptied under running replicas.

use std::fs;
use std::time::Duration;

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{
    AuthUserChangePasswordRequest, AuthenticateRequest, MoveLeaderRequest, PutRequest, SnapshotRequest,
    StatusRequest,
};
use tokio::time::timeout;
use tonic::Status;

use crate::damage::wait_for_http;
use crate::disaster::{create_database, has_database, replica_list, restore};
use crate::proxy::auth::{enable_auth, login};
use crate::proxy::with_headers;
use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, assert_exit_code, channel, kill, terminate, test_dir};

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

async fn save(address: &str, headers: &[(&'static str, &str)]) -> Result<Vec<u8>, Status> {
    let mut maintenance = MaintenanceClient::new(channel(address));
    let response = timeout(
        LONG_TIMEOUT,
        maintenance.snapshot(with_headers(SnapshotRequest {}, headers)),
    )
    .await;
    let (mut chunks, mut bytes) = (
        response.expect("the backup does not hang")?.into_inner(),
        Vec::new(),
    );
    while let Some(chunk) = chunks.message().await? {
        bytes.extend(chunk.blob);
    }
    Ok(bytes)
}

/// Logs in as etcd's Go client does, which a replica without a leader normally sends to another replica.
async fn go_login(address: &str, password: &str) -> Result<String, Status> {
    let request = AuthenticateRequest {
        name: "root".to_owned(),
        password: password.to_owned(),
    };
    let response = AuthClient::new(channel(address))
        .authenticate(with_headers(request, &[("client-api-version", "3.5")]))
        .await;
    Ok(response?.into_inner().token)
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

        let (directory, bytes) = (test_dir(), save(&cluster.seeds()[0], &[]).await.unwrap());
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_memory_needs_no_entry_of_the_log() {
    let cluster = TestCluster::start(1).await;
    let address = &cluster.seeds()[0];
    fs::remove_dir_all(cluster.processes()[0].data_dir()).unwrap();
    // Together these exceed the part of the log that is kept in memory.
    let puts = (0..40).map(async |_| {
        let put = PutRequest {
            key: "k".into(),
            value: vec![0; 1 << 20].into(),
            ..Default::default()
        };
        KvClient::new(channel(address))
            .put(with_headers(put, &[("grpc-timeout", "2S")]))
            .await
            .unwrap_err();
    });
    futures_util::future::join_all(puts).await;
    assert!(!save(address, &[]).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_passwords_open_a_backup_only_while_there_is_no_intact_leader() {
    let cluster = TestCluster::start_with(3, |config| config.argument("--profile=region")).await;
    let leader = cluster.leader().await;
    let follower = cluster
        .processes()
        .iter()
        .find(|process| process.name() != leader.name())
        .unwrap();
    let (direct, address) = (channel(&leader.client_address()), &follower.client_address());
    enable_auth(direct.clone()).await;
    let old_token = login(channel(address), "root").await;
    fs::remove_dir_all(follower.data_dir()).unwrap();
    // The follower cannot save a new vote, and so applies nothing after this election.
    let others = || {
        cluster
            .processes()
            .iter()
            .filter(|process| process.name() != follower.name())
    };
    let target_id = others()
        .find(|process| process.name() != leader.name())
        .unwrap()
        .node()
        .0;
    let transfer = with_headers(MoveLeaderRequest { target_id }, &[("token", &old_token)]);
    MaintenanceClient::new(direct.clone())
        .move_leader(transfer)
        .await
        .unwrap();
    wait_for_http(follower, "/readyz", "emptied, moved or replaced").await;
    let change = AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    AuthClient::new(direct)
        .user_change_password(with_headers(change, &[("token", &old_token)]))
        .await
        .unwrap();
    assert!(
        save(address, &[("token", &old_token), ("grpc-timeout", "1S")])
            .await
            .is_err()
    );
    go_login(address, "root").await.unwrap_err();

    futures_util::future::join_all(others().map(kill)).await;
    go_login(address, "wrong").await.unwrap_err();
    assert!(save(address, &[("grpc-timeout", "1S")]).await.is_err());
    let token = go_login(address, "root").await.unwrap();
    assert!(!save(address, &[("token", &token)]).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_without_its_directory_ends_on_sigterm() {
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let old = cluster.leader().await;
    fs::remove_dir_all(old.data_dir()).unwrap();
    create_database(&client, "during").await;
    let others = || {
        cluster
            .processes()
            .iter()
            .filter(|process| process.name() != old.name())
    };
    let has_successor = async || {
        let mut maintenance = MaintenanceClient::new(channel(&others().next().unwrap().client_address()));
        let status = maintenance.status(StatusRequest {}).await;
        status.is_ok_and(|status| others().any(|process| process.node().0 == status.get_ref().leader))
    };
    WAIT.until("a successor", has_successor).await;
    create_database(&client, "after").await;
    terminate(old).await;
    assert_exit_code(old, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_continues_after_every_lock_file_was_deleted() {
    let cluster = TestCluster::start(3).await;
    let locks = || {
        cluster
            .processes()
            .iter()
            .map(|process| process.data_dir().join("LOCK"))
    };
    for lock in locks() {
        fs::remove_file(lock).unwrap();
    }
    create_database(&cluster.client().unwrap().with_deadline(LONG_TIMEOUT), "after").await;
    WAIT.until("the lock files", async || locks().all(|lock| lock.exists()))
        .await;
    cluster.assert_converged().await;
    cluster.assert_no_crash();
}

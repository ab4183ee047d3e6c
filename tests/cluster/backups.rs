//! Checks that this build restores a backup from every release, and serves it with one member absent.
//!
//! Each release wrote two files in `backups/` that never change: a backup, and its `snapshot inspect` output.
//!
//! To record them, run this test with `RECORD_BACKUP=VERSION`, and that release in `QUORATE_RELEASED_BINARY`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{env, fs};

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest,
    DeleteRangeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use quorate_client::v1;
use quorate_local::ClusterConfig;
use quorate_state::feature::FEATURE_LEVEL_MAX;
use serde_json::Value;

use crate::directories::{create_sample_state, use_counters};
use crate::disaster::{path_text, replica_list, restore_with, run_for_json};
use crate::support::{TestCluster, WAIT, channel, create_collection, status, test_dir};
use crate::{pool_and_table, pool_state};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_from_each_release_restores_completely() {
    if let Some(version) = env::var("RECORD_BACKUP")
        .ok()
        .filter(|version| !version.is_empty())
    {
        record_backup(&version).await;
    }
    for version in [
        "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0",
    ] {
        check_backup_of_version(version).await;
    }
}

fn backups() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/backups")
}

async fn create_history_and_users(cluster: &TestCluster) {
    let mut kv = KvClient::new(channel(&cluster.seeds()[0]));
    for (key, value) in [("changed", "first"), ("changed", "second"), ("deleted", "v")] {
        let put = PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        };
        kv.put(put).await.unwrap();
    }
    let delete = DeleteRangeRequest {
        key: "deleted".into(),
        ..Default::default()
    };
    kv.delete_range(delete).await.unwrap();

    let mut auth = AuthClient::new(channel(&cluster.seeds()[0]));
    for name in ["root", "alice"] {
        let user = AuthUserAddRequest {
            name: name.to_owned(),
            password: "secret".to_owned(),
            ..Default::default()
        };
        auth.user_add(user).await.unwrap();
    }
    let role = AuthRoleAddRequest {
        name: "root".to_owned(),
    };
    auth.role_add(role).await.unwrap();
    let grant = AuthUserGrantRoleRequest {
        user: "root".to_owned(),
        role: "root".to_owned(),
    };
    auth.user_grant_role(grant).await.unwrap();
}

async fn record_backup(version: &str) {
    let program = env::var_os("QUORATE_RELEASED_BINARY").expect("set QUORATE_RELEASED_BINARY");
    let program = fs::canonicalize(program).unwrap();
    let directory = test_dir();
    let config = ClusterConfig::new(&program, directory.path());
    let cluster = TestCluster::start_in_dir(directory, 3, |_| config).await;
    let client = cluster.client().unwrap();
    create_history_and_users(&cluster).await;
    create_sample_state(&cluster, &client).await;
    client.close().await;

    let run = |arguments: &[&str]| {
        let output = Command::new(&program)
            .args(arguments)
            .current_dir(backups())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    let file = format!("{version}.snap");
    run(&["snapshot", "save", &file, "--seeds", &cluster.seeds()[0]]);
    let inspected = run(&["snapshot", "inspect", &file, "--output", "json"]);
    fs::write(backups().join(format!("{version}.json")), inspected).unwrap();
}

async fn check_backup_of_version(version: &str) {
    let backup = backups().join(format!("{version}.snap"));
    let recorded: Value = serde_json::from_slice(&fs::read(backup.with_extension("json")).unwrap()).unwrap();
    let inspected = run_for_json(&["snapshot", "inspect", path_text(&backup)]);
    for (key, value) in recorded
        .as_object()
        .unwrap()
        .iter()
        .filter(|(key, _)| *key != "file")
    {
        assert_eq!(&inspected[key], value, "{key}");
    }

    if version == "0.4.0" {
        let counts = ["keys", "leases", "pools", "pool_items", "etcd_revision"].map(|name| &inspected[name]);
        assert_eq!(counts, [32, 1, 1, 1, 36]);
    }

    let cluster = TestCluster::stopped_in_dir(test_dir(), 3, |config| config).await;
    let restored_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let replicas = replica_list(cluster.processes());
    for process in cluster.processes() {
        // A restore would otherwise compact the history.
        let restored = restore_with(&backup, process, &replicas, &["--keep-history"]);
        assert_eq!(restored["content_digest"], recorded["content_digest"]);
    }
    let (present, absent) = cluster.processes().split_at(2);
    cluster.start_only(present).await;

    let client = cluster.client().unwrap();
    let (id, token) = use_counters(&client).await;
    let floor = u64::try_from(restored_at.as_millis()).unwrap() * 1_000;
    assert!(id > floor && token > floor, "{version}: id {id}, token {token}");
    let leader = cluster.leader().await;
    WAIT.until("the highest feature level", async || {
        status(&client, leader).await.feature_level == FEATURE_LEVEL_MAX
    })
    .await;
    let by_alias = v1::DescribeCollectionRequest {
        name: "library".to_owned(),
        ..Default::default()
    };
    let described = client.root().describe_collection(by_alias).await.unwrap();
    assert_eq!(described.collection.unwrap().name, "books");
    pool_and_table::assert_kept(version, &cluster, &client).await;
    pool_state::assert_kept(version, &cluster, &client).await;
    create_collection(&client, "written_by_a_later_build", 1).await;
    client.close().await;
    cluster.start_only(absent).await;
    cluster.assert_converged().await;

    let channel = channel(&cluster.seeds()[0]);
    let mut kv = KvClient::new(channel.clone());
    let mut get = async |key: &'static str, revision| {
        let request = RangeRequest {
            key: key.into(),
            revision,
            ..Default::default()
        };
        kv.range(request).await.unwrap().into_inner().kvs.pop()
    };
    assert_eq!(get("changed", 0).await.unwrap().value, "second");
    assert_eq!(get("changed", 2).await.unwrap().value, "first");
    assert_eq!(get("deleted", 0).await, None);
    assert_eq!(get("k29", 0).await.unwrap().mod_revision, 35);
    let lease = LeaseTimeToLiveRequest {
        id: get("k0", 0).await.unwrap().lease,
        keys: true,
    };
    let lease = LeaseClient::new(channel.clone())
        .lease_time_to_live(lease)
        .await
        .unwrap();
    assert_eq!(lease.into_inner().keys.len(), 15);

    let mut auth = AuthClient::new(channel);
    auth.auth_enable(AuthEnableRequest::default()).await.unwrap();
    let login = AuthenticateRequest {
        name: "alice".to_owned(),
        password: "secret".to_owned(),
    };
    auth.authenticate(login).await.unwrap();
}

//! Tests calls that arrive before a new cluster has elected its first leader.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{PutRequest, StatusRequest};
use quorate_api::v1::root_client::RootClient;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, database, trailer};
use crate::gateway::post;
use crate::http::get;

fn put() -> PutRequest {
    PutRequest {
        key: "k".into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_of_each_api_waits_for_the_first_leader() {
    for size in [1, 3] {
        let mut cluster = Cluster::unstarted(size).await;
        cluster.start_replica(0).await;
        let address = cluster.members[0].client_address.clone();
        let (mut kv, mut root) = (
            KvClient::new(cluster.channel(0)),
            RootClient::new(cluster.channel(0)),
        );
        let store = cluster.coordinator(0).store();
        let calls = [
            ("kv/range", json!({"key": "aw=="})),
            ("kv/txn", json!({"success": [{"request_put": {"key": "aw=="}}]})),
            ("lease/grant", json!({"TTL": 60})),
            ("lease/timetolive", json!({"ID": 7})),
            ("lock/lock", json!({"name": "bA=="})),
            ("auth/role/add", json!({"name": "reader"})),
            ("cluster/member/list", json!({"linearizable": true})),
            ("maintenance/alarm", json!({})),
        ];
        let (put, created, read, ..) = tokio::join!(
            kv.put(put()),
            root.create_database(database("books")),
            store.read(),
            join_all(calls.map(|(path, body)| post(&address, path, body))),
            async {
                sleep(Duration::from_millis(200)).await;
                for number in 1..size {
                    cluster.start_replica(number).await;
                }
            },
        );
        put.unwrap();
        read.unwrap();
        if let Err(status) = created {
            assert!(trailer(&status, "quorate-leader-address").is_some(), "{status}");
        }
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_its_peers_a_replica_answers_probes_and_gives_up_on_calls() {
    let mut cluster = Cluster::unstarted(3).await;
    cluster.start_replica(0).await;
    let mut kv = KvClient::new(cluster.channel(0));
    let held = tokio::spawn(async move { kv.put(put()).await });
    sleep(Duration::from_millis(200)).await;

    let _ = MaintenanceClient::new(cluster.channel(0))
        .status(StatusRequest {})
        .await;
    assert_eq!(get(cluster.http_address(0), "/readyz").await.code, 503);
    assert_eq!(get(&cluster.members[0].client_address, "/health").await.code, 503);
    assert!(!held.is_finished(), "the probes must not wait as the put does");
    assert_eq!(
        held.await.unwrap().unwrap_err().message(),
        "etcdserver: no leader"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_join_holds_no_call() {
    let mut cluster = Cluster::unstarted(3).await;
    cluster.start_joining(0).await;
    let read = || cluster.replica(0).read_anywhere(Instant::now() + LONG_TIMEOUT);
    WAIT.until("a read fails at once", async || {
        matches!(read().now_or_never(), Some(Err(_)))
    })
    .await;
    cluster.stop().await;
}

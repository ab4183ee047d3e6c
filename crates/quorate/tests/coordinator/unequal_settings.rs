//! Tests the warnings about settings that must be equal on all replicas.

use quorate::AutoCompaction;
use quorate_api::v1::StatusRequest;
use quorate_api::v1::cluster_client::ClusterClient;

use crate::cluster::{Cluster, WAIT, rpc};

async fn unequal_at(cluster: &Cluster, number: usize) -> Vec<String> {
    let status = rpc(ClusterClient::new(cluster.channel(number)).status(StatusRequest::default())).await;
    let warnings = status
        .warnings
        .iter()
        .filter(|text| text.ends_with("the same value"));
    Vec::from_iter(warnings.map(|text| text.split(' ').next().unwrap().to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_warns_of_each_unequal_setting_until_it_is_corrected() {
    let mut cluster = Cluster::configured(3, |_, builder| {
        builder.require_login(false).require_permissions(false)
    })
    .await;
    cluster.stop_replica(2).await;
    let different = cluster
        .builder(2)
        .open_client_port(true)
        .require_login(true)
        .require_permissions(true)
        .operator_address(cluster.reserve_address().await)
        .auto_compaction(Some(AutoCompaction::Revisions { keep: 5_000 }))
        .kv_quota_bytes(Some(1 << 30));
    cluster.insert_replica(2, different.start().await.unwrap());
    let want = [
        "auto_compaction_retention",
        "open_client_port",
        "operator_address",
        "quota_backend_bytes",
        "require_login",
        "require_permissions",
    ];
    for number in 0..2 {
        WAIT.until("the warnings appear", async || {
            unequal_at(&cluster, number).await == want
        })
        .await;
    }

    cluster.stop_replica(2).await;
    cluster.start_replica(2).await;
    for number in 0..3 {
        WAIT.until("the warnings end", async || {
            unequal_at(&cluster, number).await.is_empty()
        })
        .await;
    }
    cluster.stop().await;
}

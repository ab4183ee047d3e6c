//! Checks that an idle replica holds no old state image, which would keep overwritten values in memory.

use std::sync::Arc;

use quorate_api::etcdserverpb::CompactionRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::v1::WatchRoutesRequest;
use quorate_api::v1::pool_routes_client::PoolRoutesClient;
use quorate_kv::KvRange;
use tokio::time::Instant;

use crate::cluster::{Cluster, LONG_TIMEOUT, WAIT, database, rpc};
use crate::etcd::put;
use crate::http::get;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_value_is_freed_after_a_restart_a_catalog_change_and_an_election() {
    let mut cluster = Cluster::start(3).await;
    let mut kv = KvClient::new(cluster.channel(0));
    rpc(kv.put(put("key", "old"))).await;
    cluster
        .client()
        .root()
        .create_database(database("books"))
        .await
        .unwrap();
    cluster.stop_replica(2).await;
    cluster.start_replica(2).await;
    let range = KvRange {
        key: "key".into(),
        ..KvRange::default()
    };
    let mut old_rows = Vec::new();
    let mut unread_streams = Vec::new();
    for number in 0..3 {
        let image = cluster
            .replica(number)
            .read_anywhere(Instant::now() + LONG_TIMEOUT)
            .await;
        old_rows.push(Arc::downgrade(
            &image.unwrap().kv_range(&range).unwrap().rows[0].row,
        ));
        let request = WatchRoutesRequest {
            pool: "p".to_owned(),
            position: Vec::new(),
        };
        unread_streams.push(rpc(PoolRoutesClient::new(cluster.channel(number)).watch_routes(request)).await);
        for path in ["/metrics", "/console.json"] {
            get(cluster.http_address(number), path).await;
        }
    }
    cluster.transfer_leadership().await;
    assert!(old_rows.iter().all(|row| row.strong_count() > 0));

    rpc(kv.put(put("key", "new"))).await;
    // The last 8 MiB of compacted changes stay in memory for watchers.
    for _ in 0..6 {
        rpc(kv.put(put("other", vec![0; 1 << 20]))).await;
    }
    let revision = rpc(kv.put(put("other", ""))).await.header.unwrap().revision;
    rpc(kv.compact(CompactionRequest {
        revision,
        physical: true,
    }))
    .await;
    WAIT.until("the old value is freed", async || {
        old_rows.iter().all(|row| row.strong_count() == 0)
    })
    .await;
    cluster.stop().await;
}

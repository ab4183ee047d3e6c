//! The metrics of pools.

use quorate_client::Worker;

use crate::callers::enable_auth;
use crate::cluster::{Cluster, WAIT};

#[tokio::test]
async fn the_metrics_name_each_pool_unless_clients_need_a_login() {
    let cluster = Cluster::start(1, |_, builder| builder.http("127.0.0.1:0").require_login(true)).await;
    let wait_for = async |lines: &[&str]| {
        WAIT.until("the metrics", async || {
            let page = cluster.http_get(0, "/metrics").await;
            let has_all = lines.iter().all(|want| page.lines().any(|line| line == *want));
            has_all.then_some(page)
        })
        .await
    };
    wait_for(&["quorate_pool_items 0", "quorate_pool_standbys_missing 0"]).await;

    for (pool, key) in [("classified", "a"), ("classified", "b"), ("quo\"te", "a")] {
        cluster.client.pool(pool).put(key, "", 1).await.unwrap();
    }
    let worker = Worker::pool(&cluster.client, "classified", "w").start(|_| std::future::pending());
    let _worker = worker.await.unwrap();
    wait_for(&[
        r#"quorate_pool_items{pool="classified"} 2"#,
        r#"quorate_pool_items_waiting{pool="classified"} 0"#,
        r#"quorate_pool_items_waiting{pool="quo\"te"} 1"#,
        r#"quorate_pool_workers{pool="classified"} 1"#,
        r#"quorate_pool_workers{pool="quo\"te"} 0"#,
        r#"quorate_workers_sick{pool="classified"} 0"#,
        "quorate_workers_sick 0",
    ])
    .await;

    enable_auth(&cluster).await;
    let page = wait_for(&["quorate_pool_items 3"]).await;
    assert!(!page.contains("classified"), "{page}");
}

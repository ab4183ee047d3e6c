//! A client's catalog cache stays current while leaders are killed.

use quorate_client::v1;

use crate::support::{LONG_TIMEOUT, TestCluster, create_collection, wait_for_exit};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catalog_cache_misses_no_change_when_leaders_are_killed() {
    let cluster = TestCluster::start_with(3, |config| config.profile("lan")).await;
    let client = cluster.client().unwrap().with_deadline(LONG_TIMEOUT);
    let (root, catalog) = (client.root(), client.catalog());
    catalog.refresh().await.unwrap();
    for round in 0..4 {
        let leader = cluster.leader().await;
        leader.kill().unwrap();
        for number in 0..10 {
            let name = format!("c{round}_{number}");
            create_collection(&client, &name, 1).await;
            let revision = catalog.refresh().await.unwrap();
            assert!(catalog.status().revision >= revision);
            let known = catalog
                .collection("", &name)
                .unwrap()
                .expect("the collection is cached");
            let drop = v1::DropCollectionRequest {
                name: name.clone(),
                ..Default::default()
            };
            root.drop_collection(drop).await.unwrap();
            catalog.refresh().await.unwrap();
            assert!(
                catalog.collection_by_id(known.collection.id).unwrap().is_none(),
                "{name}"
            );
        }
        wait_for_exit(leader).await;
        cluster.restart(leader).await;
    }
    client.close().await;
}

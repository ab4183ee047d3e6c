//! Tests that the client's catalog cache, which proxies use, matches what the Raft leader reports.

use std::collections::BTreeMap;

use quorate_api::v1;
use quorate_client::{Catalog, CatalogCollection, Client, Worker};

use crate::cluster::{Cluster, WAIT, collection, with_timeout};

async fn query_node(client: &Client, name: &str) -> Worker {
    let worker = Worker::builder(client, v1::WorkerKind::QueryNode, name, format!("{name}:21123"));
    worker.on_assign(|_, _| async { Ok(()) }).start().await.unwrap()
}

/// Returns the cached collection if it equals what the leader reports.
async fn cached_if_current(client: &Client, catalog: &Catalog, name: &str) -> Option<CatalogCollection> {
    catalog.refresh().await.unwrap();
    let cached = catalog.collection("default", name).unwrap()?;
    let (database, collection) = (String::new(), name.to_owned());
    let root = client.root();
    let described = root
        .describe_collection(v1::DescribeCollectionRequest {
            name: collection.clone(),
            ..Default::default()
        })
        .await
        .unwrap();
    let partitions = root
        .list_partitions(v1::ListPartitionsRequest {
            collection: collection.clone(),
            ..Default::default()
        })
        .await
        .unwrap();
    let indexes = client
        .indexes()
        .list_indexes(v1::ListIndexesRequest {
            collection: collection.clone(),
            ..Default::default()
        })
        .await
        .unwrap();
    let leaders = client
        .query()
        .get_shard_leaders(v1::GetShardLeadersRequest { database, collection })
        .await
        .unwrap();
    let partitions: BTreeMap<_, _> = partitions
        .partitions
        .into_iter()
        .map(|p| (p.name, p.id))
        .collect();
    let indexes: BTreeMap<_, _> = indexes.indexes.into_iter().map(|i| (i.name.clone(), i)).collect();
    let is_same = Some(&cached.collection) == described.collection.as_ref()
        && cached.partitions == partitions
        && cached.indexes == indexes
        && cached.shard_leaders == leaders.shards;
    is_same.then(|| CatalogCollection::clone(&cached))
}

/// How many shard leaders there are, and whether one of them is on `node`.
fn shard_leaders(cached: &CatalogCollection, node: &str) -> (usize, bool) {
    let all = cached.shard_leaders.iter().flat_map(|shard| &shard.leaders);
    let nodes: Vec<_> = all.filter_map(|leader| leader.node.as_ref()).collect();
    (nodes.len(), nodes.iter().any(|other| other.name == node))
}

async fn create_loaded_collection(client: &Client) {
    let books = v1::CreateCollectionRequest {
        shards: 2,
        ..collection("books")
    };
    let root = client.root();
    root.create_collection(books).await.unwrap();
    let collection = || "books".to_owned();
    let partition = v1::CreatePartitionRequest {
        collection: collection(),
        name: "p".to_owned(),
        ..Default::default()
    };
    root.create_partition(partition).await.unwrap();
    let alias = v1::CreateAliasRequest {
        collection: collection(),
        alias: "b".to_owned(),
        ..Default::default()
    };
    root.create_alias(alias).await.unwrap();
    let index = v1::CreateIndexRequest {
        collection: collection(),
        field: "vector".to_owned(),
        index_type: "HNSW".to_owned(),
        params: [("M", "16"), ("efConstruction", "200")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..Default::default()
    };
    client.indexes().create_index(index).await.unwrap();
    let load = v1::LoadCollectionRequest {
        collection: collection(),
        replicas: 2,
        ..Default::default()
    };
    client.query().load_collection(load).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cache_stays_current_when_the_raft_leader_and_a_query_node_stop() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let client = cluster.client();
    let catalog = client.catalog();
    create_loaded_collection(&client).await;
    let cached = cached_if_current(&client, &catalog, "b").await;
    // The whole collection is being loaded, so `is_loaded` is true for any partition id, such as 7.
    assert!(cached.is_some_and(|cached| !cached.is_searchable() && cached.is_loaded(7)));

    let (q1, q2) = (query_node(&client, "q1").await, query_node(&client, "q2").await);
    let cached = WAIT
        .until("both query nodes lead shards", || async {
            let cached = cached_if_current(&client, &catalog, "books").await?;
            (shard_leaders(&cached, "q1") == (4, true)).then_some(cached)
        })
        .await;
    assert!(cached.is_searchable());

    // Stop the leader, which may also serve the cache's watch, and then a query node.
    let leader = cluster.leader().await;
    cluster.stop_replica(leader).await;
    drop(q1);
    WAIT.until("q1 leads no shards any more", || async {
        let cached = cached_if_current(&client, &catalog, "books").await?;
        (shard_leaders(&cached, "q1") == (2, false)).then_some(())
    })
    .await;
    cluster.start_replica(leader).await;
    with_timeout(cluster.coordinator(leader).ready()).await.unwrap();

    let release = v1::ReleaseCollectionRequest {
        collection: "books".to_owned(),
        ..Default::default()
    };
    client.query().release_collection(release).await.unwrap();
    catalog.refresh().await.unwrap();
    let cached = catalog.collection("", "books").unwrap().unwrap();
    assert!(cached.load.is_none() && cached.shard_leaders.is_empty());
    q2.close().await.unwrap();
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refresh_sees_the_latest_write_without_waiting_for_a_progress_message() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let (client, other) = (cluster.client(), cluster.client());
    let catalog = client.catalog();
    with_timeout(async {
        for round in 0..20 {
            let name = format!("c{round}");
            other.root().create_collection(collection(&name)).await.unwrap();
            catalog.refresh().await.unwrap();
            assert!(catalog.collection("", &name).unwrap().is_some(), "{name}");
            // These writes cause no catalog event. The watch would report their revision only after
            // seconds, so `refresh` must request a progress message.
            let query = other.query();
            query
                .suspend_balance(v1::SuspendBalanceRequest::default())
                .await
                .unwrap();
            query
                .resume_balance(v1::ResumeBalanceRequest::default())
                .await
                .unwrap();
            let revision = catalog.refresh().await.unwrap();
            assert!(catalog.status().revision >= revision);
            if round == 10 {
                cluster.transfer_leadership().await;
            }
        }
    })
    .await;
    client.close().await;
    other.close().await;
    cluster.stop().await;
}

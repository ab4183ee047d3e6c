//! Tests the client's catalog cache, fed by a watch, when the cluster falls silent or compacts its history.

use std::time::Duration;

use quorate_client::{Catalog, Error, Outcome, v1};
use tokio::time::{sleep, timeout};

use crate::assertions::assert_unavailable;
use crate::cluster::Cluster;

fn created(revision: u64, kind: v1::resource::Kind) -> v1::Event {
    v1::Event {
        revision,
        after: Some(v1::Resource { kind: Some(kind) }),
        ..Default::default()
    }
}

/// A watch response that creates a collection and shows that the replica is up to date.
fn collection(revision: u64, name: &str) -> v1::WatchResponse {
    let database = v1::Database {
        id: 1,
        name: "default".to_owned(),
        ..Default::default()
    };
    let collection = v1::Collection {
        id: revision,
        database_id: 1,
        name: name.to_owned(),
        ..Default::default()
    };
    let events = vec![
        created(revision, v1::resource::Kind::Database(database)),
        created(revision, v1::resource::Kind::Collection(collection)),
    ];
    v1::WatchResponse {
        revision,
        events,
        synced: true,
        leader_contact_ms: Some(100),
        ..Default::default()
    }
}

async fn restart_one_by_one(cluster: &Cluster) {
    for node in 1..=3 {
        cluster.kill(node);
        cluster.restart(node).await;
    }
}

fn is_cached(catalog: &Catalog, name: &str) -> bool {
    let found = catalog.collection("", name);
    found.expect("the cache is fresh").is_some()
}

fn lookup_error(catalog: &Catalog) -> String {
    let error = catalog.collection("", "books").expect_err("the cache is stale");
    assert_unavailable(&error, Outcome::NotExecuted);
    error.to_string()
}

#[tokio::test(start_paused = true)]
async fn a_stale_catalog_reports_its_age_and_recovers() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().history = vec![collection(5, "books")];
    // `reached(n)` waits until the cache has applied revision n.
    let catalog = client.catalog();
    assert!(lookup_error(&catalog).contains("refresh it first"));
    assert_eq!((catalog.status().revision, catalog.status().age), (0, None));

    catalog.reached(5).await.expect("the revision arrives");
    let books = catalog
        .collection("default", "books")
        .expect("the cache is fresh");
    assert_eq!(books.expect("the collection is cached").collection.id, 5);
    assert!(!is_cached(&catalog, "maps"));
    assert_eq!(catalog.status().age, Some(Duration::from_millis(100)));

    sleep(Duration::from_secs(20)).await;
    assert_eq!(catalog.status().age, Some(Duration::from_millis(20_100)));
    let message = lookup_error(&catalog);
    assert!(message.contains("for 20.1s"), "{message}");
    let any_age = catalog.with_age_max(Duration::MAX);
    assert!(any_age.collection("", "books").expect("no age limit").is_some());
    let missed = timeout(Duration::from_secs(60), catalog.reached(6)).await;
    let missed = missed
        .expect("within the client's deadline")
        .expect_err("no replica has the revision");
    assert!(
        missed.to_string().contains("did not reach revision 6 within 10s"),
        "{missed}"
    );

    // The watch's replica dies, and the next one has a newer revision. All handles share one cache.
    cluster.model().history.push(collection(6, "maps"));
    restart_one_by_one(&cluster).await;
    client
        .catalog()
        .reached(6)
        .await
        .expect("another replica delivers revision 6");
    assert!(is_cached(&catalog, "maps"));
    assert!(is_cached(&catalog, "books"));

    client.close().await;
    assert!(matches!(catalog.reached(7).await, Err(Error::Unavailable { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_catalog_is_rebuilt_after_a_compaction() {
    let cluster = Cluster::of_three().await;
    let client = cluster.client();
    cluster.model().history = vec![collection(5, "books")];
    let catalog = client.catalog();
    catalog.reached(5).await.expect("the revision arrives");
    {
        let mut model = cluster.model();
        model.compacted_below = 40;
        model.history = vec![collection(45, "maps")];
    }
    restart_one_by_one(&cluster).await;
    catalog.reached(45).await.expect("the state is delivered again");
    assert!(is_cached(&catalog, "maps"));
    assert!(!is_cached(&catalog, "books"));
}

//! Workers and sessions, as the embedding program sees them.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_api::v1;
use quorate_api::v1::attach_request::Kind;
use quorate_api::v1::cluster_client::ClusterClient;
use quorate_api::v1::sessions_client::SessionsClient;
use quorate_client::Worker;

use crate::cluster::{Cluster, WAIT, soon};

#[tokio::test]
async fn a_follower_lists_and_watches_the_workers_of_a_pool_with_their_labels() {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let follower = (cluster.leader().await + 1) % 3;
    let store = cluster.at(follower).store();
    let join = |key, value| {
        let builder = Worker::pool(&cluster.client, "brokers", "b1").address("b1:9092");
        builder
            .label("rack", "r0")
            .label(key, value)
            .start(async |_| Ok(()))
    };
    for (key, value) in [("", "a"), ("a=b", "c"), ("rack", "a b")] {
        let error = join(key, value).await.unwrap_err().to_string();
        assert!(error.contains("KEY=VALUE"), "{error}");
    }
    let mut watch = store.watch_workers("brokers");
    let (joined, worker) = tokio::join!(soon(watch.next()), join("rack", "r1"));
    let listed = store
        .read()
        .await
        .unwrap()
        .workers("brokers")
        .remove("b1")
        .unwrap();
    assert_eq!(listed.labels, [("rack".to_owned(), "r1".to_owned())].into());
    assert_eq!(listed.address, "b1:9092");
    assert_eq!(joined, store.watch_workers("brokers").next().await);
    assert_eq!(joined.unwrap()[0].new, Some(listed));

    cluster.client.pool("brokers").drain("b1").await.unwrap();
    assert!(
        soon(watch.next()).await.unwrap()[0]
            .new
            .as_ref()
            .unwrap()
            .draining
    );
    worker.unwrap().close().await.unwrap();
    assert_eq!(soon(watch.next()).await.unwrap()[0].new, None);
    cluster.stop(follower).await;
    soon(watch.next()).await.unwrap_err();
}

#[tokio::test]
async fn a_plain_session_that_dies_with_the_leader_does_not_wait_for_its_ttl() {
    only_the_dead_session_ends(async |cluster, leader| cluster.running[leader] = None).await;
}

#[tokio::test]
async fn a_session_that_dies_during_a_transfer_does_not_wait_for_its_ttl() {
    only_the_dead_session_ends(async |cluster, leader| cluster.transfer_to((leader + 1) % 3).await).await;
}

fn of_one_process<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("quorate-process", 7.into());
    request
}

async fn only_the_dead_session_ends(replace_leader: impl AsyncFnOnce(&mut Cluster, usize)) {
    let mut cluster = Cluster::start(3, |_, builder| builder).await;
    let proxy = |name: &str| v1::Worker {
        kind: v1::WorkerKind::Proxy.into(),
        name: name.to_owned(),
        address: format!("{name}:1"),
        ..Default::default()
    };
    let live = cluster
        .client
        .session(proxy("live"), Duration::from_secs(600))
        .open()
        .await
        .unwrap();
    let leader = cluster.leader().await;
    // A bare stream, which nothing resumes.
    let open = v1::OpenSession {
        worker: Some(proxy("dead")),
        ttl_ms: 600_000,
        ..Default::default()
    };
    let requests = stream::iter([v1::AttachRequest {
        kind: Some(Kind::Open(open)),
    }])
    .chain(stream::pending());
    let mut dead = SessionsClient::new(cluster.channel(leader))
        .attach(of_one_process(requests))
        .await
        .unwrap();
    dead.get_mut().message().await.unwrap().unwrap();
    let sessions = cluster.client.sessions();
    let list = async || {
        sessions
            .list(v1::ListSessionsRequest::default())
            .await
            .unwrap()
            .sessions
    };
    assert_eq!(list().await.len(), 2);
    let mut topologies = Vec::new();
    for number in 0..3 {
        let request = of_one_process(v1::WatchTopologyRequest::default());
        topologies.push(
            ClusterClient::new(cluster.channel(number))
                .watch_topology(request)
                .await
                .unwrap(),
        );
    }
    // The close of a younger stream is no evidence.
    tokio::time::sleep(Duration::from_millis(600)).await;
    drop(topologies);
    replace_leader(&mut cluster, leader).await;
    let left = WAIT
        .until("an item is gone", async || {
            Some(list().await).filter(|left| left.len() < 2)
        })
        .await;
    assert_eq!(left[0].session_id, live.id());
}

//! Tests the allocation of timestamps and ids through the API.

use std::collections::BTreeSet;

use quorate_api::v1;
use quorate_client::{Client, Error};
use quorate_testkit::timestamp_load::TimestampLoad;
use quorate_types::limits::TIMESTAMPS_PER_REQUEST_MAX;
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::cluster::{
    Cluster, LONG_TIMEOUT, malformed_field, receive, request_stream, rpc, trailer, with_timeout,
};

type TimestampsClient = v1::timestamps_client::TimestampsClient<tonic::transport::Channel>;

async fn open_stream(
    cluster: &Cluster,
    replica_index: usize,
) -> (
    mpsc::Sender<v1::AllocTimestampRequest>,
    Streaming<v1::AllocTimestampResponse>,
) {
    let mut client = TimestampsClient::new(cluster.channel(replica_index));
    let (requests, outgoing) = request_stream(8_192);
    (requests, rpc(client.alloc_timestamp_stream(outgoing)).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_responds_in_order_and_an_invalid_count_ends_it() {
    let cluster = Cluster::start(1).await;
    cluster.wait_until_idle().await;
    let (requests, mut responses) = open_stream(&cluster, 0).await;
    for count in 1..=5_000 {
        requests.send(v1::AllocTimestampRequest { count }).await.unwrap();
    }
    let mut next_min = 0;
    for count in 1..=5_000 {
        let response = receive(&mut responses).await;
        assert!(response.first >= next_min);
        assert_eq!(response.count, count);
        next_min = response.first + u64::from(count);
    }
    drop(requests);
    assert_eq!(with_timeout(responses.message()).await.unwrap(), None);

    for count in [0, TIMESTAMPS_PER_REQUEST_MAX + 1, u32::MAX] {
        let request = v1::AllocTimestampRequest { count };
        let mut client = TimestampsClient::new(cluster.channel(0));
        assert_eq!(
            malformed_field(&client.alloc_timestamp(request).await.unwrap_err()),
            "count"
        );
        // All are queued before the stream opens, because the invalid one closes it.
        let (requests, outgoing) = request_stream(3);
        for count in [TIMESTAMPS_PER_REQUEST_MAX, count, 1] {
            requests.send(v1::AllocTimestampRequest { count }).await.unwrap();
        }
        let mut responses = rpc(client.alloc_timestamp_stream(outgoing)).await;
        assert!(
            with_timeout(responses.message()).await.unwrap().is_some(),
            "the request before the invalid one succeeds"
        );
        assert_eq!(
            malformed_field(&with_timeout(responses.message()).await.unwrap_err()),
            "count"
        );
    }
    let timestamps = cluster.client().timestamps();
    for count in [0, TIMESTAMPS_PER_REQUEST_MAX + 1] {
        assert!(matches!(timestamps.take(count).await, Err(Error::Invalid { .. })));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_redirects_and_a_stream_ends_when_leadership_moves() {
    let cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let request = v1::AllocTimestampRequest { count: 1 };
    let mut unary = TimestampsClient::new(cluster.channel(follower));
    let redirect = unary.alloc_timestamp(request).await.unwrap_err();
    let address = cluster.members[leader].client_address.as_str();
    assert_eq!(trailer(&redirect, "quorate-leader-address"), Some(address));

    let (requests, mut responses) = open_stream(&cluster, leader).await;
    requests.send(request).await.unwrap();
    assert!(with_timeout(responses.message()).await.unwrap().is_some());
    let next = cluster.transfer_leadership().await;
    let redirect = with_timeout(responses.message()).await.unwrap_err();
    let address = cluster.members[next].client_address.as_str();
    assert_eq!(trailer(&redirect, "quorate-leader-address"), Some(address));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_increase_for_all_clients_across_planned_leader_changes() {
    let mut cluster = Cluster::start(3).await;
    cluster.wait_until_idle().await;
    let clients: Vec<Client> = (0..3).map(|_| cluster.client()).collect();
    // 80 tasks request one timestamp at a time, and 10 tasks request 10,000.
    let load = TimestampLoad::start(&clients, (0..90).map(|task| if task < 80 { 1 } else { 10_000 }));
    for round in 0..4 {
        load.progress(5_000, LONG_TIMEOUT).await.unwrap();
        if round % 2 == 0 {
            cluster.transfer_leadership().await;
        } else {
            let leader = cluster.leader().await;
            cluster.stop_replica(leader).await;
            cluster.start_replica(leader).await;
            with_timeout(cluster.coordinator(leader).ready()).await.unwrap();
        }
    }
    load.progress(5_000, LONG_TIMEOUT).await.unwrap();
    let stats = load.stats();
    println!(
        "{} responses, the longest pause {:?}",
        stats.answers, stats.longest_pause
    );
    assert_eq!(stats.violations, Vec::<String>::new());
    drop(load);
    for client in clients {
        client.close().await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_callers_get_distinct_ids_from_few_log_entries() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let ids = client.ids();
    let taken = futures_util::future::join_all((1..=1_000).map(|count| ids.take(count))).await;
    let mut all = BTreeSet::new();
    for (taken, count) in taken.into_iter().zip(1..) {
        let taken = taken.unwrap();
        assert_eq!(taken.end - taken.start, count);
        all.extend(taken);
    }
    assert_eq!(all.len(), 500_500);
    let position = cluster.replica(0).read_stale().unwrap().image.applied_index();
    assert!(position.unwrap().0 < 100, "too many log entries: {position:?}");
    assert!(matches!(ids.take(0).await, Err(Error::Invalid { .. })));
    client.close().await;
    cluster.stop().await;
}

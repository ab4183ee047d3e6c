//! The proxy serves only the cluster that its seeds name. All times are simulated.

use std::sync::Arc;
use std::time::Duration;

use quorate::MemoryLatency;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::v3lockpb::LockRequest;
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_host::{LastReadError, channel_endpoint, connect_lazy_with_keepalive};
use tokio::time::{sleep, timeout};

use super::memory_network::{Action, MemoryNetwork};
use super::{get, put, range, watch, with_headers};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_cluster_at_a_freed_address_is_not_served() {
    for is_dns_stale in [false, true] {
        let (network, names) = (MemoryNetwork::default(), ["a", "b", "c"]);
        let ours = network.cluster(&names, 1, MemoryLatency::default()).await;
        let _proxy = network.proxy(&names).await;
        for replica in ours {
            replica.shutdown().await;
        }
        if !is_dns_stale {
            network.set_name("b", 9);
        }
        let _theirs = network.cluster(&["other"], 2, MemoryLatency::default()).await;
        sleep(if is_dns_stale { 30 } else { 70 } * SECOND).await;
        let error = KvClient::new(network.channel())
            .put(put("key"))
            .await
            .unwrap_err();
        assert_eq!(error.message(), "etcdserver: no leader");
    }
}

#[tokio::test(start_paused = true)]
async fn the_majority_of_the_seeds_chooses_the_cluster_even_if_it_starts_last() {
    let network = MemoryNetwork::default();
    let _theirs = network.cluster(&["other"], 9, MemoryLatency::default()).await;
    let _proxy = network.proxy(&["other", "a", "b"]).await;
    KvClient::new(network.channel()).put(put("key")).await.unwrap();
    let _ours = network
        .cluster(&["a", "b", "c"], 1, MemoryLatency::default())
        .await;
    sleep(10 * SECOND).await;
    assert_eq!(super::get(&network.channel(), "key").await, None);
}

#[tokio::test(start_paused = true)]
async fn an_address_that_is_reused_between_the_probe_and_the_dial_is_not_used() {
    let network = MemoryNetwork::default();
    let _ours = network.cluster(&["a"], 1, MemoryLatency::default()).await;
    let _proxy = network.proxy(&["a"]).await;
    KvClient::new(network.channel()).put(put("ours")).await.unwrap();
    let _theirs = network.cluster(&["other"], 1, MemoryLatency::default()).await;
    sleep(3 * SECOND).await;
    assert!(get(&network.channel(), "ours").await.is_some());
    assert!(network.metric("failed_dials").await > 0);
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_led_to_another_member_is_resolved_again() {
    let (network, names) = (MemoryNetwork::default(), ["a", "b", "c"]);
    let _ours = network.cluster(&names, 1, MemoryLatency::default()).await;
    sleep(5 * SECOND).await;
    network.set_name("b", 1);
    network.set_name("c", 1);
    let _proxy = network.proxy(&names).await;
    network.set_name("b", 2);
    network.set_name("c", 3);
    sleep(3 * SECOND).await;
    let dials = |name| network.inner.dial_count(&format!("{name}:2379"));
    let settled = names.map(dials);
    assert!(!settled.contains(&0), "{settled:?}");
    sleep(10 * SECOND).await;
    assert_eq!(names.map(dials), settled, "a right connection was dropped");
}

#[tokio::test(start_paused = true)]
async fn when_the_seeds_move_to_another_cluster_nothing_carries_over() {
    let network = MemoryNetwork::default();
    let _old = network.cluster(&["old"], 1, MemoryLatency::default()).await;
    let _new = network.cluster(&["new"], 2, MemoryLatency::default()).await;
    network.set_name("service", 1);
    let _proxy = network.proxy(&["service"]).await;
    let mut kv = KvClient::new(network.channel());
    kv.put(put("old")).await.unwrap();
    let mut events = watch(network.channel(), "key", &[]).await;

    network.set_fault(|packet| {
        if packet.host == 1 {
            Action::Stall
        } else {
            Action::Pass
        }
    });
    network.set_name("service", 2);
    // The proxy takes a lock on its own connection, in a task that outlives the client.
    let mut locks = LockClient::new(network.channel());
    let (written, locked, event) = tokio::join!(
        kv.put(with_headers(put("key"), &[("grpc-timeout", "60S")])),
        locks.lock(LockRequest {
            name: "lock".into(),
            lease: 0
        }),
        timeout(60 * SECOND, events.message()),
    );
    assert!(written.is_err() && locked.is_err() && event.unwrap().is_err());
    sleep(10 * SECOND).await;
    let header = kv.range(range("key")).await.unwrap().into_inner().header;
    assert_eq!(header.unwrap().revision, 1, "the new cluster was written to");
    kv.put(put("new")).await.unwrap();

    // The proxy follows its seeds back, although the cluster in use still works.
    network.set_fault(|_| Action::Pass);
    network.set_name("service", 1);
    sleep(15 * SECOND).await;
    assert!(get(&network.channel(), "old").await.is_some());
    assert_eq!(network.metric("cluster_changes").await, 2);
}

/// The Rust client checks the cluster id once for each of these channels.
#[tokio::test(start_paused = true)]
async fn a_channel_of_the_rust_client_does_not_redial_into_another_cluster() {
    let network = MemoryNetwork::default();
    let mut ours = network.cluster(&["a"], 1, MemoryLatency::default()).await;
    let (endpoint, error) = (
        channel_endpoint("a:2379", SECOND).unwrap(),
        LastReadError::default(),
    );
    let (channel, _) =
        connect_lazy_with_keepalive(endpoint, Arc::new(network.inner.clone()), &error, SECOND, SECOND);
    sleep(3 * SECOND).await;
    let mut kv = KvClient::new(channel);
    kv.put(put("key")).await.unwrap();
    ours.remove(0).shutdown().await;
    let _theirs = network.cluster(&["other"], 1, MemoryLatency::default()).await;
    for _ in 0..3 {
        sleep(SECOND).await;
        kv.put(put("key")).await.unwrap_err();
    }
}

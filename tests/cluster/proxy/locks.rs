//! Locks and elections while the proxy switches replicas.

use quorate_api::v3electionpb::election_client::ElectionClient;
use quorate_api::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_api::v3lockpb::{LockRequest, UnlockRequest};

use super::leases::grant_with_key;
use super::process::Proxy;
use super::{get, pause_current_replica, receive};
use crate::support::{LONG_TIMEOUT, TestCluster, WAIT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_keep_their_order_and_a_resumed_replica_releases_no_lock() {
    let cluster = TestCluster::start(3).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let channel = proxy.channel();
    let mut calls = Vec::new();
    for lease in 1..=4 {
        grant_with_key(&proxy.address, lease).await;
        let (mut locks, name) = (LockClient::new(proxy.channel()), "lock".into());
        calls.push(tokio::spawn(async move {
            locks.lock(LockRequest { name, lease }).await
        }));
        WAIT.until("the lock's key", async || {
            get(&channel, &format!("lock/{lease}")).await.is_some()
        })
        .await;
    }
    let [first, second, cancelled, last] = calls.try_into().unwrap();
    let paused = pause_current_replica(&cluster, &proxy).await;
    cancelled.abort();
    WAIT.until("the key is gone", async || {
        get(&channel, "lock/3").await.is_none()
    })
    .await;
    assert!(!second.is_finished());

    let mut locks = LockClient::new(channel.clone());
    let key = first.await.unwrap().unwrap().into_inner().key;
    locks.unlock(UnlockRequest { key }).await.unwrap();
    let key = second.await.unwrap().unwrap().into_inner().key;
    paused.resume().unwrap();
    cluster.ready(LONG_TIMEOUT).await.unwrap();
    pause_current_replica(&cluster, &proxy).await;
    assert!(get(&channel, "lock/2").await.is_some() && !last.is_finished());
    locks.unlock(UnlockRequest { key }).await.unwrap();
    assert_eq!(last.await.unwrap().unwrap().into_inner().key, "lock/4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_observer_sees_each_value_once() {
    let cluster = TestCluster::start(3).await;
    let proxy = Proxy::start(&cluster.seeds()).await;
    let mut elections = ElectionClient::new(proxy.channel());
    let campaign = |value: &'static str| CampaignRequest {
        name: "election".into(),
        lease: 0,
        value: value.into(),
    };
    let leader = elections
        .campaign(campaign("first"))
        .await
        .unwrap()
        .into_inner()
        .leader;
    let mut standby = elections.clone();
    let standby = tokio::spawn(async move { standby.campaign(campaign("standby")).await });
    let name = "election".into();
    let mut observer = elections
        .observe(LeaderRequest { name })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(receive(&mut observer).await.kv.unwrap().value, "first");

    pause_current_replica(&cluster, &proxy).await;
    WAIT.until("a resumed stream", async || {
        proxy.metric("resumed_streams_total").await > 0
    })
    .await;
    let proclamation = ProclaimRequest {
        leader: leader.clone(),
        value: "second".into(),
    };
    elections.proclaim(proclamation).await.unwrap();
    assert_eq!(receive(&mut observer).await.kv.unwrap().value, "second");
    elections.resign(ResignRequest { leader }).await.unwrap();
    standby.await.unwrap().unwrap();
    assert_eq!(receive(&mut observer).await.kv.unwrap().value, "standby");
}

//! etcd locks and elections across a leader crash and client disconnects.

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::{LeaseGrantRequest, RangeRequest};
use quorate_api::v3electionpb::election_client::ElectionClient;
use quorate_api::v3electionpb::{CampaignRequest, LeaderRequest, ResignRequest};
use quorate_api::v3lockpb::lock_client::LockClient;
use quorate_api::v3lockpb::{LockRequest, UnlockRequest};
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::support::{LONG_TIMEOUT, TestCluster, WAIT, channel, kill};

async fn grant(channel: &Channel, id: i64) {
    let grant = LeaseGrantRequest { ttl: 600, id };
    let granted = LeaseClient::new(channel.clone()).lease_grant(grant).await;
    granted.unwrap();
}

fn lock(lease: i64) -> LockRequest {
    LockRequest {
        name: "l".into(),
        lease,
    }
}

async fn wait_for_keys(channel: &Channel, prefix: &str, count: i64) {
    let mut keys = KvClient::new(channel.clone());
    let all = RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        count_only: true,
        ..RangeRequest::default()
    };
    WAIT.until("the count of keys", async || {
        keys.range(all.clone()).await.unwrap().into_inner().count == count
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_keep_waiting_across_a_leader_change() {
    let cluster = TestCluster::start(3).await;
    let followers = cluster.followers().await;
    let followers = [0, 1].map(|index| followers[index].client_address());
    let (node_a, node_b) = (channel(&followers[0]), channel(&followers[1]));
    for id in 1..=4 {
        grant(&node_a, id).await;
    }
    let held = LockClient::new(node_a.clone())
        .lock(lock(1))
        .await
        .unwrap()
        .into_inner();
    let lock_waiter = tokio::spawn({
        let mut locks = LockClient::new(node_b.clone());
        async move { locks.lock(lock(2)).await }
    });
    wait_for_keys(&node_a, "l", 2).await;
    let campaign = |lease| CampaignRequest {
        name: "e".into(),
        lease,
        value: format!("{lease}").into(),
    };
    let mut elections = ElectionClient::new(node_a.clone());
    let first = elections.campaign(campaign(1)).await.unwrap().into_inner().leader;
    let candidate = tokio::spawn({
        let mut elections = ElectionClient::new(node_b.clone());
        async move { elections.campaign(campaign(2)).await }
    });
    wait_for_keys(&node_a, "e", 2).await;
    let name = LeaderRequest { name: "e".into() };
    let mut observed = ElectionClient::new(node_b.clone())
        .observe(name)
        .await
        .unwrap()
        .into_inner();
    let response = timeout(LONG_TIMEOUT, observed.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(response.kv.unwrap().value, "1");

    let leader = cluster.leader().await;
    kill(leader).await;
    // When this returns, a new leader has served a write.
    grant(&node_a, 5).await;
    assert!(
        !lock_waiter.is_finished() && !candidate.is_finished(),
        "the waiters must still be waiting"
    );
    let unlock = UnlockRequest { key: held.key };
    LockClient::new(node_a.clone()).unlock(unlock).await.unwrap();
    let won = timeout(LONG_TIMEOUT, lock_waiter).await.unwrap().unwrap();
    assert_eq!(won.unwrap().into_inner().key, "l/2");
    elections.resign(ResignRequest { leader: first }).await.unwrap();
    let elected = timeout(LONG_TIMEOUT, candidate).await.unwrap().unwrap();
    assert_eq!(elected.unwrap().into_inner().leader.unwrap().key, "e/2");
    let response = timeout(LONG_TIMEOUT, observed.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert_eq!(response.kv.unwrap().value, "2");

    // A waiter whose connection breaks leaves the queue.
    let lock_waiter = tokio::spawn({
        let mut locks = LockClient::new(channel(&followers[1]));
        async move { locks.lock(lock(3)).await }
    });
    wait_for_keys(&node_a, "l", 2).await;
    lock_waiter.abort();
    wait_for_keys(&node_a, "l", 1).await;
    cluster.restart(leader).await;
    cluster.assert_converged().await;
}

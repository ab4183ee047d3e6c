//! etcd leases in whole clusters: they expire, but never early, at every replica and across leader crashes.

use std::time::Duration;

use bytes::Bytes;
use quorate_kv::{KvCommand, KvOp, KvPut, KvRange, KvRejection, KvReply, KvTxn};
use quorate_machine::{Command, Rejection, Reply};
use quorate_replica::Replica;
use quorate_wait::Wait;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{TIMEOUT, TestCluster, in_30s};

const TTL_S: u64 = 1;
const TTL: Duration = Duration::from_secs(TTL_S);

async fn grant(replica: &Replica, lease: i64) {
    let command = Command::Kv(KvCommand::GrantLease { lease, ttl_s: TTL_S });
    let granted = replica.propose_anywhere(command, in_30s()).await.unwrap().0;
    assert!(
        matches!(granted, Ok(Reply::Kv(KvReply::LeaseGranted { .. }))),
        "{granted:?}"
    );
}

async fn put(replica: &Replica, key: &'static str, lease: i64) -> bool {
    let put = KvPut {
        key: Bytes::from_static(key.as_bytes()),
        lease,
        ..KvPut::default()
    };
    let command = Command::from(KvTxn {
        success: vec![KvOp::Put(put)],
        ..KvTxn::default()
    });
    match replica.propose_anywhere(command, in_30s()).await.unwrap().0 {
        Ok(_) => true,
        Err(Rejection::Kv(KvRejection::LeaseNotFound { .. })) => false,
        other => panic!("{other:?}"),
    }
}

async fn exists(replica: &Replica, key: &'static str) -> bool {
    let range = KvRange {
        key: Bytes::from_static(key.as_bytes()),
        ..KvRange::default()
    };
    let image = replica.read_anywhere(in_30s()).await.unwrap();
    image.kv_range(&range).unwrap().count == 1
}

async fn wait_for_expiry(replica: &Replica, key: &'static str) {
    let wait = Wait::new(TIMEOUT, Duration::from_millis(5));
    wait.until("the lease expires", async || !exists(replica, key).await)
        .await;
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn an_unrenewed_lease_expires_with_its_keys_and_not_early() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    for index in 0..3 {
        let (replica, lease) = (cluster.replica(index), 7 + i64::try_from(index).unwrap());
        let begun = Instant::now();
        grant(replica, lease).await;
        put(replica, "a", lease).await;
        wait_for_expiry(replica, "a").await;
        assert!(begun.elapsed() >= TTL, "{:?}", begun.elapsed());
        assert_eq!(replica.renew_kv_lease(lease, in_30s()).await.unwrap(), None);
        assert_eq!(replica.kv_lease_time(lease, in_30s()).await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_new_cluster_grants_leases_even_if_one_member_fails_liveness_checks() {
    let mut cluster = TestCluster::new(3);
    cluster.fail_liveness_checks(0);
    for index in 0..3 {
        cluster.start(index).await;
    }
    let leader = cluster.leader().await;
    grant(cluster.replica(leader), 7).await;
}

/// Renews the lease `renewals` times. Returns false if it has expired, and asserts that this was not early.
async fn renew_repeatedly(replica: &Replica, lease: i64, renewals: usize, renewed_at: &mut Instant) -> bool {
    for _ in 0..renewals {
        let begun = Instant::now();
        match replica.renew_kv_lease(lease, in_30s()).await.unwrap() {
            Some(time) => {
                assert_eq!(time.ttl_s, TTL_S);
                assert!(time.left <= TTL);
                *renewed_at = begun;
            }
            None => {
                assert!(
                    renewed_at.elapsed() >= TTL,
                    "the lease ended {:?} after a renewal",
                    renewed_at.elapsed()
                );
                return false;
            }
        }
        sleep(TTL / 20).await;
    }
    true
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_lease_renewed_at_any_replica_survives_a_leader_crash() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let others: Vec<_> = (0..3).filter(|index| *index != leader).collect();
    let begun = Instant::now();
    grant(cluster.replica(others[0]), 7).await;
    put(cluster.replica(others[0]), "a", 7).await;
    let mut renewed_at = begun;
    // If the machine stalls for longer than the TTL, the lease may expire, and the test ends early.
    for index in [others[0], leader, others[1]] {
        if !renew_repeatedly(cluster.replica(index), 7, 10, &mut renewed_at).await {
            return;
        }
    }
    cluster.crash(leader);
    for index in others {
        if !renew_repeatedly(cluster.replica(index), 7, 10, &mut renewed_at).await {
            return;
        }
    }
    assert!(begun.elapsed() > 2 * TTL, "the lease outlived its TTL");
    cluster.start(leader).await;
    let ready = timeout(TIMEOUT, cluster.replica(leader).ready()).await;
    ready.expect("ready in time").unwrap();
    if renew_repeatedly(cluster.replica(leader), 7, 10, &mut renewed_at).await {
        let lives = exists(cluster.replica(leader), "a").await;
        assert!(lives || renewed_at.elapsed() >= TTL);
    }
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_new_leader_restarts_every_lease_timer_and_expires_the_lease() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    grant(cluster.replica(leader), 7).await;
    put(cluster.replica(leader), "a", 7).await;
    cluster.crash(leader);
    let crashed = Instant::now();
    wait_for_expiry(cluster.replica(other), "a").await;
    // The timer started no earlier than the new leader's term.
    assert!(crashed.elapsed() >= TTL);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn a_lease_that_is_revoked_and_granted_again_has_its_full_time() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let replica = cluster.replica((leader + 1) % 3);
    grant(replica, 7).await;
    sleep(TTL / 2).await;
    let revoke = Command::Kv(KvCommand::RevokeLease { lease: 7 });
    // The lease may have expired already, if the machine stalled.
    let _ = replica.propose_anywhere(revoke, in_30s()).await.unwrap();
    let begun = Instant::now();
    grant(replica, 7).await;
    put(replica, "a", 7).await;
    wait_for_expiry(replica, "a").await;
    assert!(begun.elapsed() >= TTL);
}

#[tokio::test]
#[ignore = "in real time; the gate runs it"]
async fn batched_lease_requests_each_get_their_own_result() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let replica = cluster.replica((leader + 1) % 3);
    grant(replica, 1).await;
    let begun = Instant::now();
    let renew = |lease| async move { (lease, replica.renew_kv_lease(lease, in_30s()).await.unwrap()) };
    let results = futures_util::future::join_all((0..500).map(|number| renew(number % 3))).await;
    for (lease, time) in results {
        match lease {
            1 => assert!(time.is_some() || begun.elapsed() >= TTL),
            _ => assert_eq!(time, None, "lease {lease}"),
        }
    }
}

//! Tests of requests to a replica whose local state is older than the cluster's. `enable_auth` creates root,
//! and a user `one` that may read the key `a` through the role `r`. `AuthGuard` trusts the local state for
//! `BARRIER_VALID_FOR` after a ReadIndex round. `start_lagging` hides later writes from the replica; its
//! argument says whether the replica knows that it is behind.

use std::time::Duration;

use quorate_api::etcdserverpb::cluster_server::Cluster as _;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::maintenance_server::Maintenance as _;
use quorate_api::etcdserverpb::{
    AlarmRequest, HashKvRequest, HashRequest, MemberListRequest, MemberRemoveRequest, MoveLeaderRequest,
    RangeRequest, SnapshotRequest,
};
use quorate_kv::KvAuthChange;
use quorate_machine::Command;
use tokio::time::{Instant, advance};
use tonic::{Request, Status};

use super::freshness::{BARRIER_VALID_FOR, FALLBACK_AFTER};
use super::testing::{as_root, enable_auth, request_as};
use super::{AuthGuard, Credentials};
use crate::cluster::Cluster;
use crate::convert::member::Scheme;
use crate::error;
use crate::kv::Kv;
use crate::maintenance::Maintenance;
use crate::testing::{TestReplica, compaction, get_request};

const CALLS: [&str; 10] = [
    "Range",
    "Compact",
    "Snapshot",
    "Hash",
    "HashKV",
    "Alarm",
    "MoveLeader",
    "MemberRemove",
    "MemberList",
    "LeaseKeepAlive",
];

fn replica_with_a_key() -> TestReplica {
    let replica = TestReplica::new();
    replica.put(&[("a", "secret")]);
    replica
}

fn serializable(user: &str) -> Request<RangeRequest> {
    request_as(
        user,
        RangeRequest {
            serializable: true,
            ..get_request("a")
        },
    )
}

/// Makes a call without credentials, as the first call after the replica's start.
async fn call(replica: &TestReplica, name: &str) -> Result<(), Status> {
    let guard = AuthGuard::new();
    let kv = Kv::new(replica.clone(), guard.clone());
    let maintenance = Maintenance::new(replica.clone(), guard.clone());
    let cluster = Cluster {
        replica: replica.clone(),
        guard: guard.clone(),
        scheme: Scheme::Http,
        list_access: crate::cluster::MemberListAccess::new(false),
    };
    match name {
        "Range" => kv.range(serializable("")).await.map(drop),
        "Compact" => kv.compact(Request::new(compaction(2))).await.map(drop),
        "Snapshot" => maintenance
            .snapshot(Request::new(SnapshotRequest {}))
            .await
            .map(drop),
        "Hash" => maintenance.hash(Request::new(HashRequest {})).await.map(drop),
        "HashKV" => maintenance
            .hash_kv(Request::new(HashKvRequest { revision: 0 }))
            .await
            .map(drop),
        "Alarm" => maintenance
            .alarm(Request::new(AlarmRequest::default()))
            .await
            .map(drop),
        "MoveLeader" => maintenance
            .move_leader(Request::new(MoveLeaderRequest { target_id: 1 }))
            .await
            .map(drop),
        "MemberRemove" => cluster
            .member_remove(Request::new(MemberRemoveRequest { id: 4 }))
            .await
            .map(drop),
        "MemberList" => cluster
            .member_list(Request::new(MemberListRequest { linearizable: true }))
            .await
            .map(drop),
        "LeaseKeepAlive" => {
            let credentials = Credentials::default();
            let required = guard.require_for_keepalive(replica, &credentials, 7, Instant::now());
            required.await.map_err(error::denied)
        }
        other => panic!("no such call: {other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_missed_auth_enable_catches_up_and_rejects_anonymous_calls() {
    for name in CALLS {
        let replica = replica_with_a_key();
        replica.start_lagging(false);
        enable_auth(&replica);
        let status = call(&replica, name).await.expect_err(name);
        assert!(
            status.message().ends_with("user name is empty"),
            "{name}: {status:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_joining_replica_without_a_leader_serves_nothing() {
    for name in CALLS {
        let replica = replica_with_a_key();
        let knows_it_is_behind = true;
        replica.start_lagging(knows_it_is_behind);
        enable_auth(&replica);
        replica.fail_without_leader();
        let status = call(&replica, name).await.expect_err(name);
        assert!(status.message().contains("leader"), "{name}: {status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_reaches_serializable_reads_on_a_lagging_replica() {
    let kv = Kv::new(replica_with_a_key(), AuthGuard::new());
    enable_auth(&kv.replica);
    kv.range(serializable("one")).await.unwrap();
    kv.replica.start_lagging(false);
    let (user, role) = ("one".to_owned(), "r".to_owned());
    let revoke = Command::from(KvAuthChange::RevokeRole { user, role });
    kv.replica.apply_all([as_root(&kv.replica, revoke)]);
    advance(BARRIER_VALID_FOR).await;
    let status = kv.range(serializable("one")).await.expect_err("revoked");
    assert_eq!(status.message(), "etcdserver: permission denied");
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_only_a_cluster_without_a_root_user_is_readable() {
    let kv = Kv::new(replica_with_a_key(), AuthGuard::new());
    kv.replica.fail_without_leader();
    let began = Instant::now();
    let mut short_timeout = serializable("");
    short_timeout.set_timeout(Duration::from_millis(10));
    kv.range(short_timeout)
        .await
        .expect_err("the deadline ends before the fallback to local state is allowed");
    kv.range(serializable(""))
        .await
        .expect("readable without a root user");
    assert!(began.elapsed() >= FALLBACK_AFTER);
    let began = Instant::now();
    kv.range(serializable(""))
        .await
        .expect("readable without a root user");
    assert!(began.elapsed() < FALLBACK_AFTER, "only the first request waits");
    call(&kv.replica, "HashKV")
        .await
        .expect("readable without a root user");

    kv.replica.stop_failing();
    enable_auth(&kv.replica);
    kv.replica.fail_without_leader();
    let status = kv
        .range(serializable("root"))
        .await
        .expect_err("no leader confirms the state");
    assert_eq!(status.message(), "etcdserver: no leader");
}

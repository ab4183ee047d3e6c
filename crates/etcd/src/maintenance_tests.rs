//! Tests of the `Maintenance` service on an in-memory replica that is node 2, the leader of three voters.

use futures_util::TryStreamExt;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::lease_server::Lease as _;
use quorate_api::etcdserverpb::maintenance_server::Maintenance as _;
use quorate_api::etcdserverpb::{AlarmMember, AlarmType, LeaseGrantRequest, TxnRequest};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::*;
use crate::kv::Kv;
use crate::lease::Lease;
use crate::lease::policy::LeasePolicy;
use crate::testing::{
    TestReplica, compaction, delete, delete_request, error_of, failure, get_request, header, is_absent, put,
    put_request, txn,
};

fn services() -> (Kv<TestReplica>, Maintenance<TestReplica>) {
    let replica = TestReplica::new();
    (
        Kv::new(replica.clone(), AuthGuard::new()),
        Maintenance::new(replica, AuthGuard::new()),
    )
}

async fn write(kv: &Kv<TestReplica>, keys: &[&str]) {
    for key in keys {
        kv.put(Request::new(put_request(key, "v"))).await.unwrap();
    }
}

async fn hash_kv(service: &Maintenance<TestReplica>, revision: i64) -> RpcResult<HashKvResponse> {
    service.hash_kv(Request::new(HashKvRequest { revision })).await
}

#[tokio::test]
async fn status_reports_the_replicas_state() {
    let (kv, service) = services();
    write(&kv, &["a", "b"]).await;
    let status = service.status(Request::new(StatusRequest {})).await;
    let status = status.unwrap().into_inner();
    assert_eq!(status.header, header(3));
    assert_eq!((status.leader, status.raft_term), (2, 3));
    assert!(status.raft_index >= status.raft_applied_index && status.raft_applied_index > 0);
    assert!(status.db_size > 0 && status.db_size == status.db_size_in_use);
    assert!(
        status.version.starts_with("3.6.") && status.errors.is_empty(),
        "{status:?}"
    );

    service.replica.set_leader(None);
    service.replica.fail_without_leader();
    let status = service.status(Request::new(StatusRequest {})).await;
    let status = status.expect("status works without a leader").into_inner();
    assert_eq!(
        (status.leader, &status.errors[..]),
        (0, &["etcdserver: no leader".to_owned()][..])
    );
}

#[tokio::test]
async fn a_full_quota_blocks_growth_until_a_compaction_frees_space() {
    let (kv, service) = services();
    write(&kv, &["a", "a", "b", "c"]).await;
    service.replica.set_free_quota(1);
    let alarms = async || {
        let alarms = service.alarm(Request::new(AlarmRequest::default())).await;
        alarms.unwrap().into_inner().alarms
    };
    assert_eq!(alarms().await, []);
    write(&kv, &["b"]).await;

    let full = failure(
        Code::ResourceExhausted,
        "etcdserver: mvcc: database space exceeded",
    );
    assert_eq!(error_of(kv.put(Request::new(put_request("d", "v"))).await), full);
    let run_txn = |success, failure| {
        kv.txn(Request::new(TxnRequest {
            compare: vec![is_absent("a")],
            success,
            failure,
        }))
    };
    assert_eq!(
        error_of(run_txn(vec![put("d")], vec![]).await),
        full,
        "a put is rejected even in the branch that is not taken"
    );
    let nested = txn(&[], vec![put("d")], vec![]);
    assert_eq!(error_of(run_txn(vec![], vec![nested]).await), full);
    let lease = Lease::new(
        service.replica.clone(),
        AuthGuard::new(),
        CancellationToken::new(),
        &LeasePolicy::default(),
    );
    let grant = LeaseGrantRequest { ttl: 60, id: 7 };
    assert_eq!(error_of(lease.lease_grant(Request::new(grant)).await), full);
    let no_space = AlarmMember {
        member_id: 2,
        alarm: AlarmType::Nospace.into(),
    };
    assert_eq!(alarms().await, [no_space]);

    let read = kv.range(Request::new(get_request("b"))).await;
    assert_eq!(read.unwrap().into_inner().count, 1);
    run_txn(vec![], vec![delete("c", "")]).await.unwrap();
    let deleted = kv.delete_range(Request::new(delete_request("b", ""))).await;
    let revision = deleted.unwrap().into_inner().header.unwrap().revision;
    let compact = compaction(revision);
    kv.compact(Request::new(compact)).await.unwrap();
    assert_eq!(alarms().await, []);
    write(&kv, &["d"]).await;
}

#[tokio::test]
async fn only_a_physical_compaction_waits_until_the_history_is_freed() {
    for physical in [false, true] {
        let (kv, service) = services();
        write(&kv, &vec!["a"; 5_000]).await;
        let mut request = compaction(5_000);
        request.physical = physical;
        kv.compact(Request::new(request)).await.unwrap();
        assert_eq!(service.replica.has_compacted_history(), !physical);
    }
}

#[tokio::test]
async fn keys_are_hashed_up_to_a_revision() {
    let ((kv, first), (other_kv, other)) = (services(), services());
    write(&kv, &["a", "b", "a"]).await;
    write(&other_kv, &["a", "b"]).await;
    let hash = |response: RpcResult<HashKvResponse>| response.unwrap().into_inner();
    let at_revision_3 = hash(hash_kv(&first, 3).await);
    assert_eq!(
        (
            at_revision_3.header,
            at_revision_3.hash_revision,
            at_revision_3.compact_revision
        ),
        (header(4), 3, -1)
    );
    let current = hash(hash_kv(&other, 0).await);
    assert_eq!((current.hash, current.hash_revision), (at_revision_3.hash, 3));
    assert_eq!(
        hash(hash_kv(&other, -1).await).hash_revision,
        3,
        "a negative revision means the current revision"
    );
    let at_revision_4 = hash(hash_kv(&first, 0).await);
    assert_eq!(at_revision_4.hash_revision, 4);
    assert_ne!(at_revision_4.hash, at_revision_3.hash);

    let compact = compaction(3);
    kv.compact(Request::new(compact)).await.unwrap();
    let again = hash(hash_kv(&first, 3).await);
    assert_eq!((again.hash, again.compact_revision), (at_revision_3.hash, 3));
    assert_eq!(
        error_of(hash_kv(&first, 2).await),
        failure(
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted"
        )
    );
    for future in [5, i64::MAX] {
        assert_eq!(
            error_of(hash_kv(&first, future).await),
            failure(
                Code::OutOfRange,
                "etcdserver: mvcc: required revision is a future revision"
            )
        );
    }
}

#[tokio::test]
async fn hash_depends_only_on_the_state() {
    let ((kv, first), (other_kv, other)) = (services(), services());
    let hash = async |service: &Maintenance<TestReplica>| {
        let response = service.hash(Request::new(HashRequest {})).await;
        response.unwrap().into_inner()
    };
    assert_eq!(hash(&first).await, hash(&other).await);
    write(&kv, &["a"]).await;
    assert_eq!(hash(&first).await.header, header(2));
    assert_ne!(hash(&first).await.hash, hash(&other).await.hash);
    write(&other_kv, &["a"]).await;
    assert_eq!(hash(&first).await, hash(&other).await);
}

#[tokio::test]
async fn concurrent_hashes_and_snapshots_are_limited() {
    let (_, service) = services();
    let busy = failure(Code::ResourceExhausted, "etcdserver: too many requests");
    let permits = service.hash_permits.try_acquire_many(2).unwrap();
    assert_eq!(error_of(hash_kv(&service, 0).await), busy);
    drop(permits);
    assert!(hash_kv(&service, 0).await.is_ok());

    let snapshot = async || service.snapshot(Request::new(SnapshotRequest {})).await;
    let (first, second) = (snapshot().await, snapshot().await);
    assert!(first.is_ok() && second.is_ok());
    assert_eq!(error_of(snapshot().await), busy);
    drop(first);
    assert!(snapshot().await.is_ok(), "a dropped stream releases its permit");
}

#[tokio::test]
async fn snapshot_chunks_report_the_remaining_bytes() {
    let (_, service) = services();
    let chunks = service.snapshot(Request::new(SnapshotRequest {})).await;
    let chunks: Vec<_> = chunks.unwrap().into_inner().try_collect().await.unwrap();
    let seen: Vec<_> = chunks
        .iter()
        .map(|chunk| (&chunk.blob[..], chunk.remaining_bytes))
        .collect();
    // The test replica's snapshot consists of these three chunks.
    assert_eq!(seen, [(&b"piece"[..], 7), (b"by", 5), (b"piece", 0)]);

    service.replica.fail_without_leader();
    let (code, text) = error_of(service.snapshot(Request::new(SnapshotRequest {})).await);
    assert_eq!(code, Code::FailedPrecondition, "clients do not retry this code");
    assert!(text.contains("no current leader"), "{text}");
    service.replica.fail_with(Unavailable::Stopped);
    let rejected = error_of(service.snapshot(Request::new(SnapshotRequest {})).await);
    assert_eq!(rejected, failure(Code::Unavailable, "etcdserver: server stopped"));
}

#[tokio::test]
async fn only_the_leader_transfers_leadership_and_only_to_voters() {
    let move_to = async |service: &Maintenance<TestReplica>, target_id| {
        let request = MoveLeaderRequest { target_id };
        service.move_leader(Request::new(request)).await
    };
    let (_, service) = services();
    let bad = failure(Code::FailedPrecondition, "etcdserver: bad leader transferee");
    for target in [0, 4, 5, u64::MAX] {
        assert_eq!(error_of(move_to(&service, target).await), bad, "{target}");
    }
    let moved = move_to(&service, 3).await.unwrap().into_inner();
    assert_eq!(moved, MoveLeaderResponse { header: None });
    let not_leader = failure(Code::FailedPrecondition, "etcdserver: not leader");
    assert_eq!(error_of(move_to(&service, 2).await), not_leader);

    let (_, service) = services();
    service.replica.divert_transfers_to(1);
    let too_long = failure(
        Code::Unknown,
        "etcdserver: request timed out, leader transfer took too long",
    );
    assert_eq!(error_of(move_to(&service, 3).await), too_long);
}

#[tokio::test]
async fn defragment_succeeds_downgrade_is_rejected_and_listing_alarms_needs_a_leader() {
    let (_, service) = services();
    let done = service.defragment(Request::new(DefragmentRequest {})).await;
    assert_eq!(done.unwrap().into_inner(), DefragmentResponse { header: None });

    let downgrade = async |action, version: &str| {
        let request = DowngradeRequest {
            action,
            version: version.to_owned(),
        };
        error_of(service.downgrade(Request::new(request)).await)
    };
    let (validate, cancel) = (0, 2);
    assert_eq!(
        downgrade(validate, "3.4").await,
        failure(
            Code::InvalidArgument,
            "etcdserver: invalid downgrade target version"
        )
    );
    assert_eq!(
        downgrade(cancel, "").await,
        failure(Code::FailedPrecondition, "etcdserver: no inflight downgrade job")
    );

    service.replica.fail_without_leader();
    let cut_off = error_of(alarm_call(&service, AlarmAction::Get, 0).await);
    assert_eq!(cut_off, failure(Code::Unavailable, "etcdserver: no leader"));
}

async fn alarm_call(
    service: &Maintenance<TestReplica>,
    action: AlarmAction,
    alarm: i32,
) -> RpcResult<AlarmResponse> {
    let request = AlarmRequest {
        action: action.into(),
        member_id: 7,
        alarm,
    };
    service.alarm(Request::new(request)).await
}

#[tokio::test]
async fn an_alarm_is_listed_and_blocks_puts_until_it_is_cleared() {
    use AlarmAction::{Activate, Deactivate, Get};
    let (kv, service) = services();
    let (none, no_space, corrupt, unknown) = (0, 1, 2, 77);
    let (full, damaged) = (Some(Code::ResourceExhausted), Some(Code::DataLoss));
    // The action, its alarm type, the alarms in the response, and the error of a put afterwards.
    let steps = [
        (Activate, none, vec![], None),
        (Activate, no_space, vec![no_space], full),
        (Activate, no_space, vec![no_space], full),
        (Activate, corrupt, vec![corrupt], damaged),
        (Get, none, vec![no_space, corrupt], damaged),
        (Get, corrupt, vec![corrupt], damaged),
        (Get, unknown, vec![], damaged),
        (Deactivate, unknown, vec![], damaged),
        (Deactivate, corrupt, vec![corrupt], full),
        (Deactivate, corrupt, vec![], full),
        (Deactivate, no_space, vec![no_space], None),
    ];
    for (action, kind, want, put_error) in steps {
        let alarms = alarm_call(&service, action, kind)
            .await
            .unwrap()
            .into_inner()
            .alarms;
        let want = Vec::from_iter(want.into_iter().map(|alarm| AlarmMember { member_id: 7, alarm }));
        assert_eq!(alarms, want, "{action:?} {kind}");
        let put = kv.put(Request::new(put_request("a", "v"))).await;
        assert_eq!(
            put.err().map(|status| status.code()),
            put_error,
            "{action:?} {kind}"
        );
    }
    assert_eq!(
        error_of(alarm_call(&service, Activate, unknown).await).0,
        Code::InvalidArgument
    );
}

//! Tests of the `Lease` service on an in-memory replica, where leases never expire.

use futures_util::{FutureExt, StreamExt, stream};
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::lease_server::Lease as _;
use tonic::{Code, Status};

use super::*;
use crate::auth::testing::{enable_auth, request_as};
use crate::kv::Kv;
use crate::testing::{TestReplica, error_of, failure, get_request, put_request};

fn service() -> Lease<TestReplica> {
    service_with_policy(&LeasePolicy::default())
}

fn service_with_policy(policy: &LeasePolicy) -> Lease<TestReplica> {
    Lease::new(
        TestReplica::new(),
        AuthGuard::new(),
        CancellationToken::new(),
        policy,
    )
}

fn renewer(lease: &Lease<TestReplica>) -> Renewer<TestReplica> {
    Renewer {
        replica: lease.replica.clone(),
        guard: AuthGuard::new(),
        credentials: Credentials::default(),
        requires_leader: false,
        gate: crate::gate::CutOffGate::default(),
    }
}

async fn grant(lease: &Lease<TestReplica>, id: i64) -> RpcResult<LeaseGrantResponse> {
    let request = LeaseGrantRequest { id, ttl: 60 };
    lease.lease_grant(Request::new(request)).await
}

async fn revoke(lease: &Lease<TestReplica>, id: i64) -> RpcResult<LeaseRevokeResponse> {
    lease.lease_revoke(Request::new(LeaseRevokeRequest { id })).await
}

async fn time_to_live(lease: &Lease<TestReplica>, id: i64) -> LeaseTimeToLiveResponse {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    let response = lease.lease_time_to_live(Request::new(request)).await;
    response.unwrap().into_inner()
}

async fn put(kv: &Kv<TestReplica>, key: &str, lease: i64) {
    let mut request = put_request(key, "v");
    request.lease = lease;
    kv.put(Request::new(request)).await.unwrap();
}

#[tokio::test]
async fn revoking_a_lease_deletes_its_keys() {
    let lease = service();
    let kv = Kv::new(lease.replica.clone(), AuthGuard::new());
    let granted = grant(&lease, 7).await.unwrap().into_inner();
    assert_eq!((granted.id, granted.ttl), (7, 60));
    put(&kv, "b", 7).await;
    put(&kv, "a", 7).await;
    let live = time_to_live(&lease, 7).await;
    assert_eq!((live.ttl, live.granted_ttl), (59, 60));
    assert_eq!(live.keys, ["a", "b"]);
    let header = revoke(&lease, 7).await.unwrap().into_inner().header;
    assert_eq!(header.map(|header| header.revision), Some(4));
    let read = kv.range(Request::new(get_request("a"))).await.unwrap();
    assert_eq!(read.into_inner().count, 0);
    let gone = time_to_live(&lease, 7).await;
    assert_eq!((gone.id, gone.ttl, gone.granted_ttl), (7, -1, 0));
    assert!(gone.keys.is_empty());
}

#[tokio::test]
async fn the_ttl_cap_is_applied_and_reported() {
    let lease = service_with_policy(&LeasePolicy {
        ttl_max_s: Some(10),
        ..LeasePolicy::default()
    });
    for (requested, want) in [(60, 10), (10, 10), (9, 9), (0, 2)] {
        let request = LeaseGrantRequest {
            id: 0,
            ttl: requested,
        };
        let granted = lease.lease_grant(Request::new(request)).await;
        let granted = granted.unwrap().into_inner();
        assert_eq!(granted.ttl, want, "{requested}");
        let live = time_to_live(&lease, granted.id).await;
        assert_eq!(live.granted_ttl, want, "{requested}");
    }
}

#[tokio::test]
async fn failed_lease_requests_get_etcds_errors() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    assert_eq!(
        error_of(grant(&lease, 7).await),
        failure(Code::FailedPrecondition, "etcdserver: lease already exists")
    );
    assert_eq!(
        error_of(revoke(&lease, 8).await),
        failure(Code::NotFound, "etcdserver: requested lease not found")
    );
    let long = LeaseGrantRequest { id: 0, ttl: i64::MAX };
    assert_eq!(
        error_of(lease.lease_grant(Request::new(long)).await),
        failure(Code::OutOfRange, "etcdserver: too large lease TTL")
    );
}

#[tokio::test]
async fn leases_with_chosen_and_generated_ids_are_listed() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    let generated = grant(&lease, 0).await.unwrap().into_inner().id;
    assert!(generated > 0);
    let response = lease.lease_leases(Request::new(LeaseLeasesRequest {})).await;
    let listed = response.unwrap().into_inner().leases;
    let mut want = vec![7, generated];
    want.sort_unstable();
    assert_eq!(listed.iter().map(|status| status.id).collect::<Vec<_>>(), want);
}

fn keep_alive_requests(
    ids: &[i64],
) -> impl stream::Stream<Item = Result<LeaseKeepAliveRequest, Status>> + Send + 'static {
    let requests = ids.iter().map(|id| Ok(LeaseKeepAliveRequest { id: *id }));
    stream::iter(requests.collect::<Vec<_>>())
}

fn keep_alives(lease: &Lease<TestReplica>, ids: &[i64]) -> KeepAliveStream {
    let shutdown = lease.shutdown.clone();
    keep_alive::responses(renewer(lease), keep_alive_requests(ids), shutdown, None)
}

#[tokio::test]
async fn keepalive_responses_are_in_order_and_an_unknown_lease_has_ttl_zero() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    let responses = keep_alives(&lease, &[7, 8, 7]);
    let responses: Vec<_> = responses.map(|response| response.unwrap()).collect().await;
    let ttls: Vec<_> = responses
        .iter()
        .map(|response| (response.id, response.ttl))
        .collect();
    assert_eq!(ttls, [(7, 60), (8, 0), (7, 60)]);
    assert!(responses.iter().all(|response| response.header.is_some()));
}

#[tokio::test]
async fn a_stream_ends_with_its_first_error_and_when_the_server_stops() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    lease.replica.fail_without_leader();
    let responses = keep_alives(&lease, &[7, 7]);
    let responses: Vec<_> = responses.collect().await;
    assert_eq!(responses.len(), 1);
    let status = responses[0].as_ref().expect_err("no leader");
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );

    let lease = service();
    let silent = stream::pending::<Result<LeaseKeepAliveRequest, Status>>();
    let responses = keep_alive::responses(renewer(&lease), silent, lease.shutdown.clone(), None);
    lease.shutdown.cancel();
    let responses: Vec<_> = responses.collect().await;
    let status = responses[0].as_ref().expect_err("stopped");
    assert_eq!(status.message(), "etcdserver: server stopped");
}

#[tokio::test]
async fn streams_that_require_a_leader_end_when_it_is_lost() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    let open = |requires_leader, ids: &[i64]| {
        let renewer = Renewer {
            requires_leader,
            ..renewer(&lease)
        };
        let requests = keep_alive_requests(ids).chain(stream::pending());
        keep_alive::responses(renewer, requests, lease.shutdown.clone(), None)
    };
    lease.replica.set_has_leader(false);
    let (mut idle, mut waiting, mut no_header) = (open(true, &[]), open(true, &[7]), open(false, &[7]));
    for responses in [&mut idle, &mut waiting, &mut no_header] {
        assert!(
            responses.next().now_or_never().is_none(),
            "a stream survives a brief time without a leader"
        );
    }

    lease.replica.lose_leader(); // No leader for longer than a failover takes.
    for mut responses in [idle, waiting, open(true, &[7])] {
        let status = responses.next().await.unwrap().expect_err("no leader");
        assert_eq!(
            (status.code(), status.message()),
            (Code::Unavailable, "etcdserver: no leader")
        );
        assert!(responses.next().await.is_none());
    }
    assert!(no_header.next().now_or_never().is_none());
    lease.replica.set_has_leader(true);
    assert_eq!(no_header.next().await.unwrap().unwrap().ttl, 60);
}

#[tokio::test]
async fn a_keepalive_response_has_the_revision_from_before_the_renewal() {
    let lease = service();
    grant(&lease, 7).await.unwrap();
    lease.replica.set_has_leader(false);
    let mut responses = keep_alives(&lease, &[7]);
    assert!(responses.next().now_or_never().is_none());
    lease.replica.put(&[("a", "1")]);
    lease.replica.set_has_leader(true);
    let response = responses.next().await.unwrap().unwrap();
    assert_eq!(response.header.map(|header| header.revision), Some(1));
}

#[tokio::test]
async fn lease_requests_need_permission_for_the_attached_keys() {
    let lease = service();
    let kv = Kv::new(lease.replica.clone(), AuthGuard::new());
    // The user "one" may read the keys from "a" up to "m", and write those from "a" up to "c".
    enable_auth(&lease.replica);
    let denied = || failure(Code::PermissionDenied, "etcdserver: permission denied");
    let grant = |user, id| lease.lease_grant(request_as(user, LeaseGrantRequest { id, ttl: 60 }));
    assert!(grant("one", 7).await.is_ok());
    assert!(grant("one", 8).await.is_ok());
    assert_eq!(
        error_of(grant("", 9).await),
        failure(Code::InvalidArgument, "etcdserver: user name is empty")
    );
    let put_with_lease = |key: &str, lease| {
        let mut request = put_request(key, "1");
        request.lease = lease;
        request
    };
    assert!(kv.put(request_as("one", put_with_lease("b", 7))).await.is_ok());
    assert!(kv.put(request_as("root", put_with_lease("z", 8))).await.is_ok());
    assert_eq!(
        error_of(kv.put(request_as("one", put_with_lease("b", 8))).await),
        denied()
    );
    let time_to_live =
        |user, id, keys| lease.lease_time_to_live(request_as(user, LeaseTimeToLiveRequest { id, keys }));
    assert!(time_to_live("one", 7, true).await.is_ok());
    assert!(time_to_live("one", 8, false).await.is_ok());
    assert_eq!(error_of(time_to_live("one", 8, true).await), denied());
    assert!(time_to_live("", 8, false).await.is_err());
    let list = |user| lease.lease_leases(request_as(user, LeaseLeasesRequest {}));
    assert_eq!(error_of(list("one").await), denied());
    assert!(list("root").await.is_ok());
    for (user, id, want) in [
        ("one", 7, true),
        ("one", 8, false),
        ("one", 404, true),
        ("", 7, false),
    ] {
        let renewer = Renewer {
            credentials: Credentials::of(request_as(user, ()).metadata()),
            ..renewer(&lease)
        };
        let requests = stream::iter([Ok(LeaseKeepAliveRequest { id })]);
        let mut responses = keep_alive::responses(renewer, requests, lease.shutdown.clone(), None);
        let response = responses.next().await.unwrap();
        assert_eq!(response.is_ok(), want, "{user} {id}");
    }
    let revoke = |user, id| lease.lease_revoke(request_as(user, LeaseRevokeRequest { id }));
    assert_eq!(error_of(revoke("one", 8).await), denied());
    assert!(revoke("one", 7).await.is_ok());
    assert!(revoke("root", 8).await.is_ok());
}

//! Tests of logins and permissions on an in-memory replica. `enable_auth` creates root, and a user `one` with
//! the role `r`, which may read the keys from `a` to `m` and write those from `a` to `c`.

use bytes::Bytes;
use quorate_api::authpb::permission::Type;
use quorate_api::authpb::{Permission, UserAddOptions};
use quorate_api::etcdserverpb::auth_server::Auth as _;
use quorate_api::etcdserverpb::cluster_server::Cluster as _;
use quorate_api::etcdserverpb::kv_server::Kv as _;
use quorate_api::etcdserverpb::maintenance_server::Maintenance as _;
use quorate_api::etcdserverpb::{
    AlarmRequest, DefragmentRequest, HashKvRequest, HashRequest, MemberListRequest, MemberRemoveRequest,
    MoveLeaderRequest, RangeResponse, SnapshotRequest, StatusRequest, TxnRequest,
};
use quorate_replica::Unavailable;
use tonic::Code;

use super::testing::{enable_auth, request_as};
use super::*;
use crate::cluster::Cluster;
use crate::convert::member::Scheme;
use crate::kv::Kv;
use crate::maintenance::Maintenance;
use crate::testing::{
    TestReplica, compaction, delete_request, error_of, failure, get_request, is_absent, put, put_request, txn,
};

fn services() -> (Auth<TestReplica>, Kv<TestReplica>) {
    let (replica, guard) = (TestReplica::new(), AuthGuard::new());
    let auth = Auth::new(
        replica.clone(),
        guard.clone(),
        TaskTracker::new(),
        Handle::current(),
    );
    (auth, Kv::new(replica, guard))
}

fn denied() -> (Code, String) {
    failure(Code::PermissionDenied, "etcdserver: permission denied")
}

fn add(name: &str, password: &str) -> AuthUserAddRequest {
    AuthUserAddRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        ..AuthUserAddRequest::default()
    }
}

fn grant(user: &str, role: &str) -> AuthUserGrantRoleRequest {
    AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    }
}

async fn log_in(auth: &Auth<TestReplica>, name: &str, password: &str) -> RpcResult<AuthenticateResponse> {
    let request = AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    auth.authenticate(Request::new(request)).await
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let token = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", token);
    request
}

#[tokio::test]
async fn a_login_returns_a_token_that_lasts_until_the_password_changes() {
    let (auth, kv) = services();
    assert_eq!(
        error_of(log_in(&auth, "root", "secret").await),
        failure(
            Code::FailedPrecondition,
            "etcdserver: authentication is not enabled"
        )
    );
    assert_eq!(
        error_of(auth.auth_enable(Request::new(AuthEnableRequest {})).await),
        failure(Code::FailedPrecondition, "etcdserver: root user does not exist")
    );
    let added = auth.user_add(Request::new(add("root", "secret"))).await;
    let header = added.unwrap().into_inner().header;
    assert_eq!(header.map(|header| header.revision), Some(1));
    let granted = auth.user_grant_role(Request::new(grant("root", "root"))).await;
    granted.unwrap();
    let enabled = auth.auth_enable(Request::new(AuthEnableRequest {})).await;
    enabled.expect("root exists and has the root role");

    assert_eq!(
        error_of(kv.put(Request::new(put_request("a", "1"))).await),
        failure(Code::InvalidArgument, "etcdserver: user name is empty")
    );
    for (name, password) in [("root", "wrong"), ("root", ""), ("unknown", "secret"), ("", "")] {
        assert_eq!(
            error_of(log_in(&auth, name, password).await),
            failure(
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password"
            ),
            "{name} {password}"
        );
    }
    let token = log_in(&auth, "root", "secret").await.unwrap().into_inner().token;
    kv.put(with_token(&token, put_request("a", "1")))
        .await
        .expect("root is permitted");
    let invalid = failure(Code::Unauthenticated, "etcdserver: invalid auth token");
    assert_eq!(
        error_of(kv.put(with_token("00", put_request("a", "1"))).await),
        invalid
    );
    assert_eq!(
        error_of(kv.range(with_token("zz", get_request("a"))).await),
        invalid
    );

    let no_password = AuthUserAddRequest {
        options: Some(UserAddOptions { no_password: true }),
        ..add("nopass", "x")
    };
    auth.user_add(with_token(&token, no_password)).await.unwrap();
    assert_eq!(
        error_of(log_in(&auth, "nopass", "x").await),
        (
            Code::Unknown,
            "auth: authentication failed, password was given for no password user".to_owned()
        )
    );

    let change = |password: &str| AuthUserChangePasswordRequest {
        name: "root".to_owned(),
        password: password.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let changed = auth.user_change_password(with_token(&token, change("new"))).await;
    changed.expect("root is permitted");
    assert_eq!(
        error_of(kv.put(with_token(&token, put_request("a", "2"))).await),
        invalid,
        "the token was issued for the old password"
    );
    assert!(log_in(&auth, "root", "secret").await.is_err());
    let token = log_in(&auth, "root", "new").await.unwrap().into_inner().token;
    let changed = auth.user_change_password(with_token(&token, change(""))).await;
    changed.expect("root is permitted");
    for password in ["", "new"] {
        assert!(
            log_in(&auth, "root", password).await.is_err(),
            "no password matches any more"
        );
    }
}

#[tokio::test]
async fn kv_requests_need_permission_for_their_keys() {
    let (auth, kv) = services();
    auth.replica.put(&[("a", "1"), ("d", "1"), ("z", "1")]);
    enable_auth(&auth.replica);
    let key_count = |response: RpcResult<RangeResponse>| {
        response
            .map(|response| response.into_inner().count)
            .map_err(|_| ())
    };
    let range = |key: &str, end: &'static str| {
        let mut request = get_request(key);
        request.range_end = Bytes::from(end);
        request
    };
    let reads = [
        ("one", range("a", ""), Ok(1)),
        ("one", range("a", "m"), Ok(2)),
        ("one", range("b", "d"), Ok(0)),
        ("one", range("z", ""), Err(())),
        ("one", range("a", "n"), Err(())),
        ("one", range("a", "\0"), Err(())),
        ("root", range("a", "\0"), Ok(3)),
        ("unknown", range("a", ""), Err(())),
        ("", range("a", ""), Err(())),
    ];
    for (user, mut request, want) in reads {
        for serializable in [false, true] {
            request.serializable = serializable;
            let response = kv.range(request_as(user, request.clone())).await;
            assert_eq!(key_count(response), want, "{user}: {request:?}");
        }
    }
    let nested = |key: &str| TxnRequest {
        success: vec![txn(&[], vec![put(key)], vec![])],
        ..TxnRequest::default()
    };
    let mut with_prev_kv = put_request("b", "1");
    with_prev_kv.prev_kv = true;
    assert!(kv.put(request_as("one", with_prev_kv.clone())).await.is_ok());
    with_prev_kv.key = "d".into();
    assert_eq!(error_of(kv.put(request_as("one", with_prev_kv)).await), denied());
    assert!(kv.txn(request_as("one", nested("b"))).await.is_ok());
    assert_eq!(error_of(kv.txn(request_as("one", nested("d"))).await), denied());
    let compares = |key: &str| TxnRequest {
        compare: vec![is_absent(key)],
        ..TxnRequest::default()
    };
    assert!(kv.txn(request_as("one", compares("d"))).await.is_ok());
    assert_eq!(error_of(kv.txn(request_as("one", compares("z"))).await), denied());
    assert!(
        kv.delete_range(request_as("one", delete_request("a", "c")))
            .await
            .is_ok()
    );
    let deletes = kv.delete_range(request_as("one", delete_request("a", "d"))).await;
    assert_eq!(error_of(deletes), denied());
    let compact = compaction(2);
    assert_eq!(error_of(kv.compact(request_as("one", compact)).await), denied());
    assert!(kv.compact(request_as("root", compact)).await.is_ok());
}

#[tokio::test]
async fn only_root_manages_users_and_roles_but_users_can_read_their_own() {
    let (auth, _) = services();
    enable_auth(&auth.replica);
    let owned = str::to_owned;
    let get = |name| AuthUserGetRequest { name: owned(name) };
    let roles =
        |response: RpcResult<AuthUserGetResponse>| response.map(|response| response.into_inner().roles);
    let role = |role| AuthRoleGetRequest { role: owned(role) };
    assert_eq!(
        roles(auth.user_get(request_as("one", get("one"))).await).ok(),
        Some(vec![owned("r")])
    );
    assert_eq!(
        error_of(auth.user_get(request_as("one", get("root"))).await),
        denied()
    );
    assert_eq!(
        error_of(auth.user_get(request_as("root", get("unknown"))).await),
        failure(Code::FailedPrecondition, "etcdserver: user name not found")
    );
    assert_eq!(
        error_of(auth.role_get(request_as("root", role("unknown"))).await),
        failure(Code::FailedPrecondition, "etcdserver: role name not found")
    );
    let perm = auth
        .role_get(request_as("one", role("r")))
        .await
        .unwrap()
        .into_inner()
        .perm;
    assert_eq!(perm.len(), 2);
    assert_eq!(
        error_of(auth.role_get(request_as("one", role("root"))).await),
        denied()
    );
    assert_eq!(
        error_of(auth.user_list(request_as("one", AuthUserListRequest {})).await),
        denied()
    );
    assert_eq!(
        error_of(auth.role_list(request_as("one", AuthRoleListRequest {})).await),
        denied()
    );
    let status = auth.auth_status(request_as("one", AuthStatusRequest {})).await;
    assert!(status.expect("any user is permitted").into_inner().enabled);
    let users = auth.user_list(request_as("root", AuthUserListRequest {})).await;
    assert_eq!(
        users.expect("root is permitted").into_inner().users,
        ["one", "root"]
    );
    let status = auth.auth_status(request_as("root", AuthStatusRequest {})).await;
    let status = status.expect("root is permitted").into_inner();
    assert_eq!((status.enabled, status.auth_revision), (true, 8));
    let request = AuthRoleGrantPermissionRequest {
        name: owned("r"),
        perm: None,
    };
    assert_eq!(
        error_of(
            auth.role_grant_permission(request_as("root", request.clone()))
                .await
        ),
        failure(Code::InvalidArgument, "etcdserver: permission not given")
    );
    let request = AuthRoleGrantPermissionRequest {
        perm: Some(Permission {
            perm_type: Type::Read.into(),
            key: Bytes::from_static(b"z"),
            range_end: Bytes::new(),
        }),
        ..request
    };
    assert_eq!(
        error_of(
            auth.role_grant_permission(request_as("one", request.clone()))
                .await
        ),
        denied()
    );
    assert!(
        auth.role_grant_permission(request_as("root", request))
            .await
            .is_ok()
    );
    let perm = auth
        .role_get(request_as("one", role("r")))
        .await
        .unwrap()
        .into_inner()
        .perm;
    assert_eq!(perm.len(), 3);
    let disabled = auth.auth_disable(request_as("one", AuthDisableRequest {})).await;
    assert_eq!(error_of(disabled), denied());
    assert!(
        auth.auth_disable(request_as("root", AuthDisableRequest {}))
            .await
            .is_ok()
    );
    assert!(auth.user_list(Request::new(AuthUserListRequest {})).await.is_ok());
}

#[tokio::test]
async fn a_full_quota_rejects_puts_but_not_deletes_of_an_authenticated_user() {
    let replica = TestReplica::new();
    enable_auth(&replica);
    replica.set_free_quota(0);
    let kv = Kv::new(replica, AuthGuard::new());
    let (code, _) = error_of(kv.put(request_as("one", put_request("a", "v"))).await);
    assert_eq!(code, Code::ResourceExhausted);
    assert!(
        kv.delete_range(request_as("one", delete_request("a", "")))
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn maintenance_and_membership_changes_need_root() {
    let (auth, _) = services();
    enable_auth(&auth.replica);
    let maintenance = Maintenance::new(auth.replica.clone(), AuthGuard::new());
    let cluster = Cluster {
        replica: auth.replica.clone(),
        guard: AuthGuard::new(),
        scheme: Scheme::Http,
        list_access: crate::cluster::MemberListAccess::new(false),
    };
    let unknown_code = |text: &str| (Code::Unknown, format!("auth: {text}"));
    for (user, want) in [
        ("one", unknown_code("permission denied")),
        ("", unknown_code("user name is empty")),
    ] {
        let hash = request_as(user, HashKvRequest { revision: 0 });
        assert_eq!(error_of(maintenance.hash_kv(hash).await), want);
        assert_eq!(
            error_of(maintenance.hash(request_as(user, HashRequest {})).await),
            want
        );
        assert_eq!(
            error_of(
                maintenance
                    .defragment(request_as(user, DefragmentRequest {}))
                    .await
            ),
            want
        );
        assert_eq!(
            error_of(maintenance.snapshot(request_as(user, SnapshotRequest {})).await),
            want
        );
    }
    let to = MoveLeaderRequest { target_id: 1 };
    assert_eq!(
        error_of(maintenance.move_leader(request_as("one", to)).await),
        denied()
    );
    let removal = MemberRemoveRequest { id: 404 };
    assert_eq!(
        error_of(cluster.member_remove(request_as("one", removal)).await),
        denied()
    );
    let not_found = failure(Code::NotFound, "etcdserver: member not found");
    assert_eq!(
        error_of(cluster.member_remove(request_as("root", removal)).await),
        not_found
    );
    for (user, want) in [("", false), ("one", true), ("root", true)] {
        let status = maintenance.status(request_as(user, StatusRequest {})).await;
        assert_eq!(status.is_ok(), want, "{user}");
        let alarms = maintenance.alarm(request_as(user, AlarmRequest::default())).await;
        assert_eq!(alarms.is_ok(), want, "{user}");
        let members = cluster
            .member_list(request_as(user, MemberListRequest::default()))
            .await;
        assert_eq!(members.is_ok(), want, "{user}");
    }
}

#[tokio::test]
async fn a_stale_or_malformed_token_is_rejected_even_without_a_leader() {
    let (auth, kv) = services();
    enable_auth(&auth.replica);
    // This token's auth revision is from before authentication was enabled.
    let root = KvCaller {
        user: "root".to_owned(),
        revision: 1,
    };
    let signing_key = auth.replica.image().kv_auth().signing_key().cloned().unwrap();
    let token = auth.guard.issue_token(&signing_key, &root);
    assert_eq!(
        error_of(kv.put(with_token(&token, put_request("a", "1"))).await),
        failure(Code::Unauthenticated, "etcdserver: invalid auth token")
    );
    auth.replica.fail_with(Unavailable::TimedOut);
    assert_eq!(
        error_of(kv.put(with_token("00", put_request("a", "1"))).await),
        failure(Code::Unauthenticated, "etcdserver: invalid auth token"),
        "the token is rejected from the local state when no linearizable read is possible"
    );
}

/// A test vector of bcrypt, the hash of `U*U`, in base64.
const HASHED: &str = "JDJhJDA1JENDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQy5FNVlQTzlrbXl1Ukd5aDBYb3VRWWI0WU1KS3Z5T2VX";

fn add_hashed(name: &str, hashed_password: &str) -> AuthUserAddRequest {
    AuthUserAddRequest {
        hashed_password: hashed_password.to_owned(),
        ..add(name, "")
    }
}

#[tokio::test]
async fn a_hashed_password_is_stored_and_an_invalid_one_changes_nothing() {
    let (auth, _) = services();
    enable_auth(&auth.replica);
    let invalid = failure(
        Code::InvalidArgument,
        "etcdserver: hashedPassword must be a bcrypt hash in base64, with a cost of at most 14",
    );
    let added = auth
        .user_add(request_as("root", add_hashed("two", "JDJhJDEwJA==")))
        .await;
    assert_eq!(error_of(added), invalid);
    assert!(auth.replica.image().kv_auth().user("two").is_none());
    auth.user_add(request_as("root", add_hashed("two", HASHED)))
        .await
        .unwrap();
    assert!(log_in(&auth, "two", "").await.is_err());
    log_in(&auth, "two", "U*U").await.expect("U*U matches HASHED");

    let change = |hashed_password: &str| AuthUserChangePasswordRequest {
        name: "one".to_owned(),
        password: String::new(),
        hashed_password: hashed_password.to_owned(),
    };
    auth.user_change_password(request_as("root", change(HASHED)))
        .await
        .unwrap();
    assert_eq!(
        error_of(auth.user_change_password(request_as("root", change("?"))).await),
        invalid
    );
    log_in(&auth, "one", "U*U").await.expect("U*U matches HASHED");
}

#[tokio::test]
async fn bcrypt_and_pbkdf2_hashes_both_log_in() {
    use quorate_kv::KvPasswordKind::{Bcrypt, Pbkdf2HmacSha512};
    let (auth, _) = services();
    enable_auth(&auth.replica);
    for (name, password, kind) in [
        ("short", "secret", Bcrypt),
        ("long", &"x".repeat(72), Pbkdf2HmacSha512),
    ] {
        auth.user_add(request_as("root", add(name, password)))
            .await
            .unwrap();
        let image = auth.replica.image();
        let stored = image
            .kv_auth()
            .user(name)
            .unwrap()
            .password
            .as_ref()
            .unwrap()
            .kind;
        assert_eq!(stored, kind);
        log_in(&auth, name, password).await.unwrap();
    }
}

//! What an expired token may still do.

use std::time::Duration;

use quorate_api::etcdserverpb::PutRequest;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_kv::{KvAuthChange, KvCaller, KvRequirement};
use tokio::time::Instant;

use super::testing::{as_root, enable_auth};
use super::{AuthGuard, Credentials, token};
use crate::rejection::Denied;
use crate::testing::{TestReplica, op, put_request, txn_command};

#[tokio::test(start_paused = true)]
async fn an_expired_token_only_renews_and_only_while_its_password_and_permission_hold() {
    let (replica, guard) = (TestReplica::new(), AuthGuard::new());
    replica.grant_leases(&[1, 2]);
    let put = |(key, lease)| {
        op(Request::RequestPut(PutRequest {
            lease,
            ..put_request(key, "")
        }))
    };
    replica.apply_all([txn_command([("a", 1), ("z", 2)].map(put).into())]);
    enable_auth(&replica);
    let image = replica.image();
    let caller = KvCaller {
        user: "one".to_owned(),
        revision: image.kv_auth().revision(),
    };
    let expired = Credentials {
        token: Some(token::issue(image.kv_auth().signing_key().unwrap(), &caller, 0).into()),
        ..Credentials::default()
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    let renew = |lease| guard.require_for_keepalive(&replica, &expired, lease, deadline);

    assert_eq!(renew(1).await, Ok(()));
    let revoke = guard.authorize(&image, &expired, &KvRequirement::WriteLease(1));
    assert_eq!(revoke, Err(Denied::InvalidToken));
    assert!(renew(2).await.is_err(), "the user may not write this lease's key");
    let change = KvAuthChange::ChangePassword {
        name: caller.user,
        password: None,
    };
    replica.apply_all([as_root(&replica, change.into())]);
    assert_eq!(renew(1).await, Err(Denied::InvalidToken));
}

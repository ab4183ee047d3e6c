//! Tests the permission checks of watches on a replica that lags or has no leader, and after a revocation.

use quorate_kv::KvAuthChange;
use quorate_replica::Unavailable;
use tonic::Code;

use super::testing::{serve, watch_from_now};
use crate::auth::testing::{as_root, enable_auth};
use crate::testing::{TestReplica, bytes, put_command};

#[tokio::test(start_paused = true)]
async fn a_lagging_replica_checks_a_new_watch_against_the_current_state() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.start_lagging(false); // The replica does not know that it lags.
    enable_auth(&fixture.replica);
    let reason = fixture.client().create_rejected(watch_from_now("a", "")).await;
    assert!(reason.ends_with("user name is empty"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_created_without_a_leader_ends_when_authentication_turns_out_to_be_on() {
    let fixture = serve(TestReplica::new()).await;
    fixture.replica.fail_with(Unavailable::TimedOut);
    let mut client = fixture.client();
    client.create(watch_from_now("a", "")).await;
    fixture.replica.stop_failing();
    fixture.replica.put(&[("a", "public")]);
    assert_eq!(client.next().await.events.len(), 1);

    enable_auth(&fixture.replica);
    fixture
        .replica
        .apply_all([as_root(&fixture.replica, put_command("a", "secret"))]);
    let (code, message) = client.expect_error().await;
    assert_eq!(code, Code::Unavailable);
    assert!(message.contains("authentication was enabled"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_gets_no_event_after_losing_its_own_permission() {
    let fixture = serve(TestReplica::new()).await;
    enable_auth(&fixture.replica);
    let mut client = fixture.client_as("one");
    client.create(watch_from_now("b", "d")).await;
    let revoke_and_put = |range_end| {
        let (role, key, range_end) = ("r".to_owned(), bytes("a"), bytes(range_end));
        let commands = [
            KvAuthChange::RevokePermission { role, key, range_end }.into(),
            put_command("b", "v"),
        ];
        for command in commands {
            fixture.replica.apply_all([as_root(&fixture.replica, command)]);
        }
    };

    revoke_and_put("c"); // The permission to write.
    assert_eq!(client.next().await.events.len(), 1);
    revoke_and_put("m");
    // Both the event and the revocation are waiting when the client reads.
    tokio::task::yield_now().await;
    assert_eq!(client.expect_error().await.0, Code::Unavailable);
}

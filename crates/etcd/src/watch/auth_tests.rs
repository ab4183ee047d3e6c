//! Tests the permission checks of watches on a replica that lags or has no leader.

use quorate_replica::Unavailable;
use tonic::Code;

use super::testing::{serve, watch_from_now};
use crate::auth::testing::{as_root, enable_auth};
use crate::testing::{TestReplica, put_command};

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

//! Tests the permission checks of watches on a replica that lags or has no leader, and after a revocation.

use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_kv::KvAuthChange;
use quorate_replica::Unavailable;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::Watch;
use super::dispatcher::{Dispatcher, Limits};
use super::testing::{Fixture, revision, serve, start, watch_from_now};
use crate::auth::AuthGuard;
use crate::auth::testing::{as_root, enable_auth};
use crate::limits::WATCH_WITHOUT_LOGIN_MAX;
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

async fn closed_port_with_one_slot() -> Fixture {
    let mut guard = AuthGuard::new();
    guard.is_closed = true;
    let mut watch = Watch::new(TestReplica::new(), guard, CancellationToken::new());
    watch.dispatcher = Dispatcher::new(Limits {
        streams: 1,
        ..Limits::default()
    });
    start(watch).await
}

#[tokio::test(start_paused = true)]
async fn a_stream_without_a_login_takes_no_slot_learns_no_revision_and_ends() {
    let fixture = closed_port_with_one_slot().await;
    enable_auth(&fixture.replica);
    let (opened, mut anonymous) = (Instant::now(), fixture.client());
    let mut user = fixture.client_as("one");
    for (client, reason, want) in [
        (&mut anonymous, "user name is empty", 0),
        (&mut user, "permission denied", 1),
    ] {
        client.send_request(RequestUnion::CreateRequest(watch_from_now("z", "")));
        let denied = client.next().await;
        assert!(denied.cancel_reason.ends_with(reason), "{denied:?}");
        assert_eq!(revision(&denied), want);
    }
    assert_eq!(anonymous.expect_error().await.0, Code::Unavailable);
    assert_eq!(opened.elapsed(), WATCH_WITHOUT_LOGIN_MAX);

    // A user's stream needs no watch to stay open, but loses its slot with the user.
    let idle = timeout(2 * WATCH_WITHOUT_LOGIN_MAX, user.stream.next()).await;
    assert!(idle.is_err(), "{idle:?}");
    let name = "one".to_owned();
    let delete = as_root(&fixture.replica, KvAuthChange::DeleteUser { name }.into());
    fixture.replica.apply_all([delete]);
    assert_eq!(user.expect_error().await.0, Code::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn a_login_that_a_lagging_replica_does_not_know_yet_gets_its_slot_with_its_first_watch() {
    let fixture = closed_port_with_one_slot().await;
    fixture.replica.start_lagging(false);
    enable_auth(&fixture.replica);
    let mut client = fixture.client_as("one");
    drop(fixture.watch.dispatcher.subscribe().unwrap());
    client.create(watch_from_now("a", "")).await;
    assert!(fixture.watch.dispatcher.subscribe().is_err());

    let idle = timeout(2 * WATCH_WITHOUT_LOGIN_MAX, client.stream.next()).await;
    assert!(idle.is_err(), "{idle:?}");
    let put = as_root(&fixture.replica, put_command("a", "v"));
    fixture.replica.apply_all([put]);
    assert_eq!(client.next().await.events.len(), 1);
}

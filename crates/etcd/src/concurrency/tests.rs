//! Tests of locks on an in-memory replica.

use quorate_api::v3lockpb::lock_server::Lock as _;
use quorate_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use quorate_kv::KvCommand;
use quorate_machine::Command;
use tokio::task::{JoinHandle, yield_now};
use tonic::Code;

use super::*;
use crate::auth::testing::{enable_auth, request_as};
use crate::lock::Lock;
use crate::testing::{LockFixture, bytes, delete_command, error_of, failure};

fn request(lease: i64) -> Request<LockRequest> {
    Request::new(LockRequest {
        name: bytes("l"),
        lease,
    })
}

fn spawn_lock(
    fixture: &LockFixture,
    request: Request<LockRequest>,
) -> JoinHandle<Result<LockResponse, Status>> {
    let lock = Lock(Arc::clone(&fixture.queues));
    tokio::spawn(async move { lock.lock(request).await.map(Response::into_inner) })
}

async fn lock(fixture: &LockFixture, lease: i64) -> Result<LockResponse, Status> {
    spawn_lock(fixture, request(lease)).await.unwrap()
}

/// The header revision and the key of a successful lock response.
fn acquired(response: Result<LockResponse, Status>) -> (i64, Bytes) {
    let response = response.unwrap();
    (response.header.unwrap().revision, response.key)
}

#[tokio::test]
async fn waiters_acquire_the_lock_in_request_order() {
    let fixture = LockFixture::with_leases(&[1, 2, 3]);
    assert_eq!(acquired(lock(&fixture, 1).await), (2, bytes("l/1")));
    assert_eq!(
        acquired(lock(&fixture, 1).await),
        (2, bytes("l/1")),
        "locking again is idempotent"
    );
    let second = spawn_lock(&fixture, request(2));
    fixture.wait_for_key("l/2", true).await;
    let third = spawn_lock(&fixture, request(3));
    fixture.wait_for_key("l/3", true).await;
    // Neither an unrelated key nor an update of the holder's key ends the wait.
    fixture.replica.put(&[("l/1", "still"), ("l0", "")]);
    yield_now().await;
    assert!(!second.is_finished() && !third.is_finished());

    let unlock = UnlockRequest { key: bytes("l/1") };
    let unlocked = Lock(Arc::clone(&fixture.queues))
        .unlock(Request::new(unlock))
        .await;
    let header = unlocked.unwrap().into_inner().header.unwrap();
    assert_eq!(header.revision, 8);
    assert_eq!(acquired(second.await.unwrap()), (8, bytes("l/2")));
    assert!(!third.is_finished());
    // Revoking the lease releases the lock, as its expiry would.
    fixture
        .replica
        .apply_all([Command::Kv(KvCommand::RevokeLease { lease: 2 })]);
    assert_eq!(acquired(third.await.unwrap()), (9, bytes("l/3")));
}

#[tokio::test]
async fn cancelling_a_waiter_does_not_give_its_successor_the_lock() {
    let fixture = LockFixture::with_leases(&[1, 2, 3]);
    acquired(lock(&fixture, 1).await);
    let second = spawn_lock(&fixture, request(2));
    fixture.wait_for_key("l/2", true).await;
    let third = spawn_lock(&fixture, request(3));
    fixture.wait_for_key("l/3", true).await;
    second.abort();
    fixture.wait_for_key("l/2", false).await;
    yield_now().await;
    assert!(!third.is_finished(), "the first waiter still holds the lock");
    fixture.replica.apply_all([delete_command("l/1", "")]);
    assert_eq!(acquired(third.await.unwrap()), (6, bytes("l/3")));
    fixture.tasks.close();
    fixture.tasks.wait().await;
}

#[tokio::test]
async fn a_request_cancelled_while_its_key_is_written_leaves_no_key() {
    let fixture = LockFixture::with_leases(&[1]);
    let cancelled = CancellationToken::new();
    cancelled.cancel();
    for (lease, remaining_leases) in [(1, 1), (NO_LEASE, 1)] {
        let waiter = Waiter {
            name: bytes("l"),
            lease,
            value: None,
        };
        let result = fixture
            .queues
            .enqueue_and_wait(&MetadataMap::new(), waiter, &cancelled)
            .await;
        assert_eq!(error_of(result).0, Code::Cancelled);
        assert!(!fixture.has("l/1"));
        assert_eq!(
            fixture.replica.image().kv_leases().iter().count(),
            remaining_leases,
            "only the client's lease remains; a lease granted for the waiter is revoked"
        );
    }
}

/// Runs a call whose client has gone before the call reaches the replica.
async fn abandoned_call(fixture: &LockFixture, lease: i64) {
    let cancelled = CancellationToken::new();
    cancelled.cancel();
    let waiter = Waiter {
        name: bytes("l"),
        lease,
        value: None,
    };
    let metadata = MetadataMap::new();
    let result = fixture
        .queues
        .enqueue_and_wait(&metadata, waiter, &cancelled)
        .await;
    assert_eq!(error_of(result).0, Code::Cancelled);
}

/// With a paused clock, this returns once all other tasks wait.
async fn settle() {
    sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_clean_up_does_not_delete_the_key_that_a_retry_has_won() {
    for calls in 1..=3 {
        let fixture = LockFixture::with_leases(&[1]);
        // Each call is the retry of the one before. The first writes at revision 2, and the second at 3.
        for _ in 0..calls {
            acquired(lock(&fixture, 1).await);
        }
        let entry = QueueEntry {
            queue: Queue::of(b"l"),
            key: bytes("l/1"),
            create_revision: 2,
        };
        assert_eq!(fixture.replica.image().kv_revision().0, 1 + u64::min(calls, 2));
        for written_at in [3, 2] {
            let withdrawal = entry.withdraw(written_at);
            fixture.queues.txn(&MetadataMap::new(), withdrawal).await.unwrap();
        }
        assert_eq!(fixture.has("l/1"), calls > 1, "{calls} calls");
    }
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_call_that_arrives_after_its_retry_changes_nothing() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    acquired(lock(&fixture, 1).await);
    let retry = spawn_lock(&fixture, request(2));
    settle().await;
    for lease in [1, 2] {
        abandoned_call(&fixture, lease).await;
    }
    assert_eq!(fixture.replica.image().kv_revision().0, 3);
    fixture.replica.apply_all([delete_command("l/1", "")]);
    assert_eq!(acquired(retry.await.unwrap()).1, bytes("l/2"));
}

#[tokio::test(start_paused = true)]
async fn the_last_call_of_a_waiter_keeps_its_key_and_deletes_it_when_it_fails() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    acquired(lock(&fixture, 1).await);
    let mut previous = spawn_lock(&fixture, request(2));
    for _ in 0..3 {
        settle().await;
        let retry = spawn_lock(&fixture, request(2));
        settle().await;
        previous.abort();
        settle().await;
        assert!(fixture.has("l/2") && !retry.is_finished());
        previous = retry;
    }
    previous.abort();
    settle().await;
    assert!(!fixture.has("l/2"));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_times_out_leaves_no_key() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    acquired(lock(&fixture, 1).await);
    let mut with_timeout = request(2);
    with_timeout.set_timeout(Duration::from_secs(60));
    let began = tokio::time::Instant::now();
    let waited = spawn_lock(&fixture, with_timeout).await.unwrap();
    assert_eq!(
        error_of(waited),
        failure(Code::DeadlineExceeded, "context deadline exceeded")
    );
    assert_eq!(began.elapsed().as_secs(), 60);
    assert!(fixture.has("l/1") && !fixture.has("l/2"));
}

#[tokio::test(start_paused = true)]
async fn the_timeout_runs_before_it_is_first_polled() {
    let began = tokio::time::Instant::now();
    let timed_out = sleep_or_pend(Some(Duration::from_secs(60)));
    sleep(Duration::from_secs(45)).await; // Stands for a slow write of the waiter's key.
    timed_out.await;
    assert_eq!(began.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn a_waiter_whose_key_is_deleted_fails_at_once() {
    let fixture = LockFixture::with_leases(&[1, 2, 3]);
    acquired(lock(&fixture, 1).await);
    let expired = || failure(Code::Unknown, "mutex: session is expired");
    let deleted = spawn_lock(&fixture, request(2));
    fixture.wait_for_key("l/2", true).await;
    fixture.replica.apply_all([delete_command("l/2", "")]);
    assert_eq!(error_of(deleted.await.unwrap()), expired());
    let revoked = spawn_lock(&fixture, request(3));
    fixture.wait_for_key("l/3", true).await;
    fixture
        .replica
        .apply_all([Command::Kv(KvCommand::RevokeLease { lease: 3 })]);
    assert_eq!(error_of(revoked.await.unwrap()), expired());
    assert!(fixture.has("l/1"));
}

#[tokio::test]
async fn a_waiter_without_a_lease_is_granted_one() {
    let fixture = LockFixture::with_leases(&[]);
    let (_, key) = acquired(lock(&fixture, NO_LEASE).await);
    let leases = fixture.replica.image().kv_leases();
    let granted = leases.iter().next().unwrap();
    assert_eq!(granted.ttl_s, 60);
    assert_eq!(key, format!("l/{:x}", granted.grant.lease));
    // Cancelling the second waiter revokes the lease that it was granted.
    let second = spawn_lock(&fixture, request(NO_LEASE));
    let mut revisions = fixture.replica.kv_revisions().await;
    revisions
        .wait_for(|revision| revision.0 == 3)
        .await
        .expect("the waiter's key is created");
    second.abort();
    revisions
        .wait_for(|revision| revision.0 == 4)
        .await
        .expect("the waiter's key is deleted");
    assert_eq!(fixture.replica.image().kv_leases().iter().count(), 1);
}

#[tokio::test]
async fn a_raft_leader_change_does_not_interrupt_a_waiter() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    acquired(lock(&fixture, 1).await);
    let second = spawn_lock(&fixture, request(2));
    fixture.wait_for_key("l/2", true).await;
    fixture.replica.fail_without_leader();
    fixture.replica.set_has_leader(false);
    yield_now().await;
    assert!(!second.is_finished());
    fixture.replica.stop_failing();
    fixture.replica.set_has_leader(true);
    fixture.replica.apply_all([delete_command("l/1", "")]);
    assert_eq!(acquired(second.await.unwrap()), (4, bytes("l/2")));
}

#[tokio::test]
async fn shutdown_fails_waiters_and_deletes_their_keys() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    acquired(lock(&fixture, 1).await);
    let second = spawn_lock(&fixture, request(2));
    fixture.wait_for_key("l/2", true).await;
    fixture.shutdown.cancel();
    let stopped = failure(Code::Unavailable, "etcdserver: server stopped");
    assert_eq!(error_of(second.await.unwrap()), stopped);
    assert!(fixture.has("l/1") && !fixture.has("l/2"));
}

#[tokio::test]
async fn a_lock_needs_permission_for_its_keys() {
    let fixture = LockFixture::with_leases(&[1, 2]);
    enable_auth(&fixture.replica); // The user "one" may read the keys a..m, and write a..c.
    let lock_as = |user: &str, name: &str, lease| {
        let name = bytes(name);
        spawn_lock(&fixture, request_as(user, LockRequest { name, lease }))
    };
    let denied = || failure(Code::Unknown, "etcdserver: permission denied");
    let no_user = || failure(Code::Unknown, "etcdserver: user name is empty");
    let cases = [
        ("", "b", 1, no_user()),
        ("", "b", 0, no_user()),
        ("one", "d", 1, denied()),
        ("one", "z", 0, denied()),
    ];
    for (user, name, lease, want) in cases {
        let response = lock_as(user, name, lease).await.unwrap();
        assert_eq!(error_of(response), want, "{user} {name} {lease}");
    }
    let image = fixture.replica.image();
    assert_eq!(image.kv_revision().0, 1, "nothing was written");
    assert_eq!(
        image.kv_leases().iter().count(),
        2,
        "no lease granted for a waiter remains"
    );

    acquired(lock_as("root", "b", 1).await.unwrap());
    let second = lock_as("one", "b", 2);
    fixture.wait_for_key("b/2", true).await;
    let service = Lock(Arc::clone(&fixture.queues));
    let unlock_as =
        |user: &str, key: &str| service.unlock(request_as(user, UnlockRequest { key: bytes(key) }));
    assert_eq!(error_of(unlock_as("", "b/1").await), no_user());
    assert_eq!(error_of(unlock_as("one", "d/1").await), denied());
    assert!(unlock_as("root", "b/1").await.is_ok());
    assert_eq!(acquired(second.await.unwrap()).1, bytes("b/2"));
}

#[tokio::test]
async fn failed_lock_requests_get_etcds_errors() {
    let fixture = LockFixture::with_leases(&[1]);
    let no_lease = failure(Code::Unknown, "etcdserver: requested lease not found");
    assert_eq!(error_of(lock(&fixture, 404).await), no_lease);
    let service = Lock(Arc::clone(&fixture.queues));
    let unlocked = service.unlock(Request::new(UnlockRequest::default())).await;
    let no_key = failure(Code::Unknown, "etcdserver: key is not provided");
    assert_eq!(error_of(unlocked), no_key);
    fixture.replica.fail_without_leader();
    let no_leader = failure(Code::Unavailable, "etcdserver: no leader");
    assert_eq!(error_of(lock(&fixture, 1).await), no_leader);
    fixture.replica.stop_failing();
    let permits = u32::try_from(WAITERS_MAX).unwrap();
    let taken = Arc::clone(&fixture.queues.permits).try_acquire_many_owned(permits);
    let too_many = failure(Code::ResourceExhausted, "etcdserver: too many requests");
    assert_eq!(error_of(lock(&fixture, 1).await), too_many);
    drop(taken);
    acquired(lock(&fixture, 1).await);
}

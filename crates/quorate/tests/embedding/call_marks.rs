//! Resent calls whose handlers write through the leader's guard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate::{Call, LeaderGuard, StoreError, Table};
use tokio::sync::mpsc;
use tonic::{Code, Request, Response, Status};

use crate::cluster::{Cluster, NUMBERS, WAIT};
use crate::echo::{self, call};

async fn increment(leader: &LeaderGuard) -> Result<u64, StoreError> {
    let increment = leader.transact(|tx| {
        let count = tx.get(NUMBERS, "count")?.unwrap_or(0) + 1;
        tx.put(NUMBERS, "count", &count);
        Ok(count)
    });
    increment.await
}

/// Takes the steps that the request names.
async fn handle(call: Call, steps: String) -> Result<Response<String>, Status> {
    for step in steps.split(' ') {
        match step {
            "write" => _ = increment(call.leader()).await?,
            "read" => _ = call.leader().transact(|tx| tx.get(NUMBERS, "count")).await?,
            "respond" => _ = call.transact(|_| Ok("stored".to_owned())).await?,
            _ => std::future::pending().await,
        }
    }
    Ok(Response::new("ran".to_owned()))
}

fn request(sequence: u64, steps: &str) -> Request<String> {
    let mut request = Request::new(steps.to_owned());
    let id = format!("{:032x}-{sequence}", 7).parse().unwrap();
    request.metadata_mut().insert("quorate-request-id", id);
    request
}

async fn count(cluster: &Cluster, number: usize) -> u64 {
    let row = cluster.at(number).store().get(NUMBERS, "count").await;
    row.unwrap().map_or(0, |row| row.value)
}

#[tokio::test]
async fn a_call_whose_leader_dies_after_any_commit_fails_and_counts_once() {
    let mut cluster = Cluster::start(3, |_, builder| builder.leader_service(echo::service(handle))).await;
    let (leader, channel) = (cluster.leader().await, cluster.client.leader_channel());
    let (resent, ()) = tokio::join!(call(channel.with_request_ids(), "write hang".to_owned()), async {
        WAIT.until("the commit", async || count(&cluster, leader).await == 1)
            .await;
        cluster.running[leader] = None;
    });
    let error = resent.unwrap_err();
    assert_eq!(error.code(), Code::AlreadyExists, "{error}");
    assert!(error.metadata().contains_key("quorate-committed"));
    assert_eq!(count(&cluster, (leader + 1) % 3).await, 1);
}

#[tokio::test]
async fn a_resend_gets_the_stored_response_or_runs_again_only_if_nothing_was_written() {
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(echo::service(handle))).await;
    for (sequence, (steps, resent, total)) in (1..).zip([
        ("read", Ok("ran"), 0),
        ("write respond", Ok("stored"), 1),
        ("respond write", Ok("stored"), 2),
        ("write write", Err(Code::AlreadyExists), 4),
    ]) {
        let send = || call(cluster.channel(0), request(sequence, steps));
        assert_eq!(send().await.unwrap(), "ran");
        assert_eq!(send().await.as_deref().map_err(Status::code), resent, "{steps}");
        assert_eq!(count(&cluster, 0).await, total, "{steps}");
    }
    let store = cluster.at(0).store();
    let stored = store
        .get(Table::raw("/quorate/responses/"), &format!("{:032x}", 7))
        .await;
    assert_eq!(
        stored.unwrap().unwrap().value,
        b"\x08\x04\x22\x10/test.Echo/Unary",
        "the stored format"
    );
}

#[tokio::test]
async fn a_guard_that_outlives_its_call_neither_marks_nor_blocks_it() {
    let (sender, mut guards) = mpsc::unbounded_channel();
    let service = echo::service(move |call, text| {
        sender.send(call.leader().clone()).unwrap();
        async { Ok(Response::new(text)) }
    });
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    call(cluster.channel(0), request(1, "a")).await.unwrap();
    let leader = guards.recv().await.unwrap();
    increment(&leader).await.unwrap();
    assert_eq!(call(cluster.channel(0), request(1, "a")).await.unwrap(), "a");
}

#[tokio::test]
async fn an_attempt_that_arrives_after_its_resend_has_succeeded_does_not_run() {
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(echo::service(handle))).await;
    // The steps differ, as if the handler had found nothing to do at first.
    for (sequence, resend, steps, want, total) in [
        (1, 1_u32, "read", Ok("ran"), 0),
        (1, 0, "write", Err(Code::Aborted), 0),
        (1, 2, "read", Ok("ran"), 0),
        (1, 1, "write", Err(Code::Aborted), 0),
        (1, 3, "write", Ok("ran"), 1),
        (1, 4, "write", Err(Code::AlreadyExists), 1),
        (2, 1, "respond", Ok("ran"), 1),
        (2, 0, "write", Ok("stored"), 1),
    ] {
        let mut request = request(sequence, steps);
        request.metadata_mut().insert("quorate-resend", resend.into());
        let response = call(cluster.channel(0), request).await;
        assert_eq!(
            response.as_deref().map_err(Status::code),
            want,
            "{sequence} {resend}"
        );
        assert_eq!(count(&cluster, 0).await, total, "{sequence} {resend}");
    }
}

#[tokio::test]
async fn the_rust_client_tells_the_leader_that_a_call_is_resent() {
    let is_first = Arc::new(AtomicBool::new(true));
    let service = echo::service(move |_, text| {
        let is_first = is_first.swap(false, Relaxed);
        async move {
            match is_first {
                true => Err(Status::from(StoreError::OutcomeUnknown)),
                false => Ok(Response::new(text)),
            }
        }
    });
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(service.clone())).await;
    call(cluster.client.leader_channel(), request(1, "a"))
        .await
        .unwrap();
    let late = call(cluster.channel(0), request(1, "a")).await;
    assert_eq!(late.unwrap_err().code(), Code::Aborted);
}

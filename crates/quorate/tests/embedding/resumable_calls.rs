//! Resent calls whose handlers go on after their commit.

use quorate::{Call, Table, Transaction};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Request, Response, Status};

use crate::cluster::{Cluster, NUMBERS, WAIT};
use crate::echo::{self, call};

fn increment(tx: &mut Transaction<'_>) -> Result<u64, Status> {
    let count = tx.get(NUMBERS, "count")?.unwrap_or(0) + 1;
    tx.put(NUMBERS, "count", &count);
    Ok(count)
}

async fn count(cluster: &Cluster, number: usize) -> u64 {
    let row = cluster.at(number).store().get(NUMBERS, "count").await;
    row.unwrap().map_or(0, |row| row.value)
}

/// Takes the steps that the request names, and responds with the last value.
async fn handle(call: Call, steps: String) -> Result<Response<String>, Status> {
    let mut value = 0;
    for step in steps.split(' ') {
        match step {
            "resumable" => value = call.transact_resumable(increment).await?,
            "empty" => call.transact_resumable(|tx| increment(tx).map(drop)).await?,
            "text" => _ = call.transact_resumable(|_| Ok(String::new())).await?,
            "rejected" => {
                call.transact_resumable(|_| Err::<(), _>(Status::not_found("no")))
                    .await?
            }
            "respond" => _ = call.transact(increment).await?,
            "write" => _ = call.leader().try_transact(increment).await?,
            _ => return Err(Status::aborted("the step has failed")),
        }
    }
    Ok(Response::new(value.to_string()))
}

fn request(sequence: u64, steps: &str) -> Request<String> {
    let mut request = Request::new(steps.to_owned());
    let id = format!("{:032x}-{sequence}", 7).parse().unwrap();
    request.metadata_mut().insert("quorate-request-id", id);
    request
}

#[tokio::test]
async fn a_call_whose_leader_dies_in_its_wait_waits_again_and_commits_once() {
    let (waiting, mut waits) = mpsc::unbounded_channel();
    let (finish, finished) = watch::channel(false);
    let service = echo::service(move |call, _| {
        let (waiting, mut finished) = (waiting.clone(), finished.clone());
        async move {
            let value = call.transact_resumable(increment).await?;
            waiting.send(value).unwrap();
            finished.wait_for(|is_finished| *is_finished).await.unwrap();
            Ok(Response::new(format!("finished {value}")))
        }
    });
    let mut cluster = Cluster::start(3, move |_, builder| builder.leader_service(service.clone())).await;
    let (leader, channel) = (cluster.leader().await, cluster.client.leader_channel());
    let (response, ()) = tokio::join!(call(channel.with_request_ids(), String::new()), async {
        assert_eq!(
            WAIT.until("the first wait", async || waits.try_recv().ok()).await,
            1
        );
        cluster.running[leader] = None;
        assert_eq!(
            WAIT.until("the second wait", async || waits.try_recv().ok())
                .await,
            1
        );
        finish.send_replace(true);
    });
    assert_eq!(response.unwrap(), "finished 1");
    assert_eq!(count(&cluster, (leader + 1) % 3).await, 1);
}

#[tokio::test]
async fn a_resend_gets_the_stored_value_and_repeats_only_the_other_steps() {
    let cluster = Cluster::start(1, |_, builder| builder.leader_service(echo::service(handle))).await;
    for (sequence, steps, want, total) in [
        (1, "resumable fail", Err(Code::Aborted), 1),
        (1, "resumable", Ok("1"), 1),
        (1, "resumable write", Ok("1"), 2),
        (1, "resumable write", Ok("1"), 3),
        (1, "resumable resumable", Err(Code::InvalidArgument), 3),
        (1, "respond", Err(Code::AlreadyExists), 3),
        (1, "text", Err(Code::Internal), 3),
        (2, "rejected", Err(Code::NotFound), 3),
        (2, "resumable", Ok("4"), 4),
        (3, "empty", Ok("0"), 5),
        (3, "empty", Ok("0"), 5),
    ] {
        let response = call(cluster.channel(0), request(sequence, steps)).await;
        assert_eq!(
            response.as_deref().map_err(Status::code),
            want,
            "{sequence} {steps}"
        );
        assert_eq!(count(&cluster, 0).await, total, "{sequence} {steps}");
    }
    let (table, slot) = (Table::raw("/quorate/responses/"), format!("{:032x}", 7));
    let stored = cluster.at(0).store().get(table, &slot).await.unwrap().unwrap();
    assert_eq!(
        stored.value, b"\x08\x03\x22\x10/test.Echo/Unary\x32\x00",
        "the stored form of a commit without a response does not change"
    );
    for want in ["6", "7"] {
        let without_id = call(cluster.channel(0), "resumable".to_owned());
        assert_eq!(without_id.await.unwrap(), want);
    }
}

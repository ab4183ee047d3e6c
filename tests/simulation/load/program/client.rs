//! Calls the program's service in bursts, abandons some calls, and checks that the responses fit one order.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use quorate::StoreError;
use quorate_client::{Error, LeaderChannel};
use quorate_host::entropy;
use tokio::time::{sleep, timeout};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::service::{ENDLESS, METHOD};
use crate::load::{CALL_TIMEOUT, ClientContext, random_ms, recovery_deadline};
use crate::phases::{self, now};

/// Fewer responses than this mean that the run tested too little.
const RESPONSES_MIN: usize = 10;

pub(crate) async fn run(context: &ClientContext) -> Result<(), Error> {
    let client = context.client(CALL_TIMEOUT)?;
    let (channel, leader) = (client.leader_channel().with_request_ids(), client.leader());
    let (mut positions, mut revealed) = (BTreeSet::new(), 0);
    while now() < phases::load_end() {
        let (before, must_succeed) = (revealed, now() >= recovery_deadline());
        let leader_before = leader.borrow().clone();
        let change = || call(channel.clone(), entropy::random_u64());
        let abandoned = timeout(random_ms(1, 30), change());
        let (abandoned, endless, results) = tokio::join!(
            abandoned,
            call(channel.clone(), ENDLESS),
            join_all((0..3).map(|_| change()))
        );
        // Leadership is also transferred after the faults have ended.
        let has_new_leader = *leader.borrow() != leader_before;
        let explain = |status: Status| {
            resent_rejection(&status)
                .filter(|_| has_new_leader)
                .unwrap_or(status)
        };
        match endless.map_err(explain) {
            Err(status) if status.code() == Code::FailedPrecondition && status.message().contains(METHOD) => {
            }
            Err(status) if !must_succeed && can_follow_a_fault(&status) => {}
            other => context.violation(format!("a call with an endless closure returned {other:?}")),
        }
        for result in results.into_iter().chain(abandoned) {
            let (position, is_right) = match result.map_err(explain) {
                Ok(position) => (position, positions.insert(position) && position > before),
                Err(status) if status.code() == Code::OutOfRange => {
                    let position = status.message().parse().expect("a position");
                    (position, position >= before)
                }
                Err(status) => {
                    if must_succeed || !can_follow_a_fault(&status) {
                        context.violation(format!("a call of the program failed: {status}"));
                    }
                    continue;
                }
            };
            if !is_right {
                context.violation(format!(
                    "a transaction returned position {position} twice, or after {before}"
                ));
            }
            revealed = revealed.max(position);
        }
        sleep(random_ms(1, 600)).await;
    }
    context.trace(&format!(
        "the program committed {revealed} transactions, and acknowledged {} calls",
        positions.len()
    ));
    if positions.len() < RESPONSES_MIN {
        context.violation("the program acknowledged too few calls: the run tested too little");
    }
    Ok(())
}

/// The handler's own error, if it has rejected a resent call. The client reports that as `UNAVAILABLE`, because
/// the first attempt may still commit.
fn resent_rejection(status: &Status) -> Option<Status> {
    let (rejection, _outcome) = status
        .message()
        .strip_prefix("the resent call was rejected: ")?
        .rsplit_once("; ")?;
    match rejection.split_once(", ")? {
        ("OutOfRange", message) => Some(Status::out_of_range(message)),
        ("FailedPrecondition", message) => Some(Status::failed_precondition(message)),
        _ => None,
    }
}

fn can_follow_a_fault(status: &Status) -> bool {
    // A call is rejected if the transaction before it waits for a majority.
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
    ) || status.message() == StoreError::Overloaded.to_string()
}

async fn call(channel: LeaderChannel, request: u64) -> Result<i64, Status> {
    let mut grpc = tonic::client::Grpc::new(channel);
    assert!(grpc.ready().await.is_ok());
    let request = Request::new(request);
    let response = grpc.unary(request, PathAndQuery::from_static(METHOD), ProstCodec::default());
    Ok(response.await?.into_inner())
}

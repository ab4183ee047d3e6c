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
    let channel = context.client(CALL_TIMEOUT)?.leader_channel().with_request_ids();
    let (mut positions, mut revealed) = (BTreeSet::new(), 0);
    while now() < phases::load_end() {
        let (before, must_succeed) = (revealed, now() >= recovery_deadline());
        let change = || call(channel.clone(), entropy::random_u64());
        let abandoned = timeout(random_ms(1, 30), change());
        let (abandoned, endless, results) = tokio::join!(
            abandoned,
            call(channel.clone(), ENDLESS),
            join_all((0..3).map(|_| change()))
        );
        match endless {
            Err(status) if status.code() == Code::FailedPrecondition && status.message().contains(METHOD) => {
            }
            Err(status) if !must_succeed && can_follow_a_fault(&status) => {}
            other => context.violation(format!("a call with an endless closure returned {other:?}")),
        }
        for result in results.into_iter().chain(abandoned) {
            let (position, is_right) = match result {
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

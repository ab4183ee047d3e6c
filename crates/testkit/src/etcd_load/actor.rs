//! An etcd client that makes one call at a time and records each outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::CompactionRequest;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::connection::Connection;
use super::generator::RequestGenerator;
use crate::record::Span;
use crate::record::keys::{Call, CallOutcome};

const DEADLINE: Duration = Duration::from_secs(4);
/// A local timeout for calls that hang past their gRPC deadline.
const HANG_TIMEOUT: Duration = Duration::from_secs(5);
const CALLS_BEFORE_COMPACTION: usize = 100;

pub(super) struct Actor {
    pub(super) connection: Connection,
    pub(super) generator: RequestGenerator,
    pub(super) began: Instant,
    pub(super) pause: Duration,
    pub(super) compact_to: Option<i64>, // A revision, which is compacted once.
    pub(super) succeeded: Arc<AtomicU64>,
}

impl Actor {
    /// Makes calls until `stop` is cancelled. A call in flight is completed first.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Vec<Call> {
        let mut calls = Vec::new();
        let mut iteration = 0;
        while !stop.is_cancelled() {
            let Some(channel) = self.connection.channel().await else {
                continue;
            };
            let mut client = KvClient::new(channel);
            if let Some(revision) = self.compact_to.take_if(|_| iteration == CALLS_BEFORE_COMPACTION) {
                let request = CompactionRequest {
                    revision,
                    physical: false,
                };
                // The outcome of the compaction does not affect the checks.
                let _ = timeout(HANG_TIMEOUT, client.compact(request)).await;
            }
            iteration += 1;
            let call = call(client, self.generator.next(), self.began).await;
            let outcome = &call.told; // `told` is the outcome that the client saw.
            match outcome {
                CallOutcome::Answered(response) => {
                    self.generator.observe(response);
                    self.succeeded.fetch_add(1, Ordering::Relaxed);
                }
                CallOutcome::NotExecuted(_) | CallOutcome::Unknown(_) | CallOutcome::Refused(_) => {
                    self.connection.switch_replica()
                }
            }
            let is_lost_read = matches!(call.request, Request::RequestRange(_))
                && matches!(call.told, CallOutcome::Unknown(_) | CallOutcome::NotExecuted(_));
            if !is_lost_read {
                calls.push(call);
            }
            tokio::select! {
                () = sleep(self.pause) => {}
                () = stop.cancelled() => {}
            }
        }
        calls
    }
}

pub(super) async fn call(client: KvClient<Channel>, request: Request, began: Instant) -> Call {
    let now_ns = || u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let called_ns = now_ns();
    let result = timeout(HANG_TIMEOUT, send(client, request.clone())).await;
    let outcome = match result {
        Ok(Ok(response)) => CallOutcome::Answered(response),
        Ok(Err(status)) => classify(&status),
        Err(_) => CallOutcome::Unknown("no response".to_owned()),
    };
    let span = Span {
        called_ns,
        returned_ns: now_ns(),
    };
    Call {
        request,
        span,
        told: outcome,
    }
}

async fn send(mut client: KvClient<Channel>, request: Request) -> Result<Response, Status> {
    fn with_deadline<T>(message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.set_timeout(DEADLINE);
        request
    }
    Ok(match request {
        Request::RequestRange(request) => {
            Response::ResponseRange(client.range(with_deadline(request)).await?.into_inner())
        }
        Request::RequestPut(request) => {
            Response::ResponsePut(client.put(with_deadline(request)).await?.into_inner())
        }
        Request::RequestDeleteRange(request) => {
            Response::ResponseDeleteRange(client.delete_range(with_deadline(request)).await?.into_inner())
        }
        Request::RequestTxn(request) => {
            Response::ResponseTxn(client.txn(with_deadline(request)).await?.into_inner())
        }
    })
}

/// Classifies an error. Matching on messages is safe because they are part of etcd's API.
fn classify(status: &Status) -> CallOutcome {
    const NOT_EXECUTED: [&str; 2] = ["etcdserver: no leader", "etcdserver: too many requests"];
    let message = format!("{:?}: {}", status.code(), status.message());
    let is_rejection = matches!(
        status.code(),
        Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
    );
    if NOT_EXECUTED.contains(&status.message()) {
        CallOutcome::NotExecuted(message)
    } else if is_rejection {
        CallOutcome::Refused(message)
    } else {
        CallOutcome::Unknown(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_errors_are_classified_as_unknown() {
        let cases = [
            (Status::unavailable("etcdserver: no leader"), "not executed"),
            (Status::unavailable("etcdserver: request timed out"), "unknown"),
            (Status::unavailable("etcdserver: server stopped"), "unknown"),
            (Status::deadline_exceeded(""), "unknown"),
            (Status::internal("h2 protocol error"), "unknown"),
            (
                Status::invalid_argument("etcdserver: duplicate key given in txn request"),
                "rejected",
            ),
        ];
        for (status, want) in cases {
            let got = match classify(&status) {
                CallOutcome::NotExecuted(_) => "not executed",
                CallOutcome::Unknown(_) => "unknown",
                CallOutcome::Refused(_) => "rejected",
                CallOutcome::Answered(_) => "succeeded",
            };
            assert_eq!(got, want, "{status:?}");
        }
    }
}

//! The retry loop of a call: it tries replicas until one responds or the deadline expires.
//!
//! Redirects are followed at once. A request on a broken connection is sent again as soon as a new leader is
//! known, and an overloaded replica is retried after a delay. A call has at most one attempt in flight. Each
//! caller drives its own attempts, so retries do not queue behind one another. [`crate::request_ids`] makes
//! it safe to retry writes.

mod attempts;
mod failure;
mod router;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use prost::bytes::Bytes;
use prost::{DecodeError, Message};
use quorate_api::BytesCodec;
use quorate_types::limits::REQUEST_BYTES_MAX;
use tokio::time::{Instant, timeout_at};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response, Status};

pub(crate) use attempts::AttemptLog;
pub(crate) use failure::Failure;
pub(crate) use router::{AttemptResult, Router, Target};

use crate::error::Error;
use crate::status_text::describe_status;
use crate::topology::{Route, Topology};
use crate::transport::{RESPONSE_BYTES_MAX, Transport};

/// This margin is added to the gRPC timeout that is sent to a replica. Otherwise that timeout and the call's
/// deadline would expire together, and the caller would get the transport's less informative error.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(100);

pub(crate) type AttemptFuture<A> = BoxFuture<'static, Result<Response<A>, Status>>;

/// A response of any message type. Erasing the type lets all unary calls share one compiled retry loop.
pub(crate) type AnyResponse = Box<dyn Any + Send + Sync>;
pub(crate) type DecodeFn = fn(Bytes) -> Result<AnyResponse, DecodeError>;

pub(crate) fn decode<A: Message + Default + 'static>(response: Bytes) -> Result<AnyResponse, DecodeError> {
    Ok(Box::new(A::decode(response)?))
}

/// Unwraps a response that [`decode`] produced for the same type.
pub(crate) fn downcast<A: 'static>(response: AnyResponse) -> A {
    *response
        .downcast()
        .expect("the response was decoded as this type")
}

/// Sends an encoded request to the method in `options`.
pub(crate) fn unary(
    transport: Transport,
    options: &CallOptions,
    message: Bytes,
    decode: DecodeFn,
) -> AttemptFuture<AnyResponse> {
    let (request, path) = (options.request(message), PathAndQuery::from_static(options.path));
    Box::pin(async move {
        let mut grpc = Grpc::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let not_ready = |error| Status::unknown(format!("the connection is not ready: {error}"));
        grpc.ready().await.map_err(not_ready)?;
        grpc.unary(request, path, BytesCodec(decode)).await
    })
}

/// The effect of an attempt on the cluster, which decides whether it can be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SideEffect {
    /// A read, or an idempotent change.
    None,
    /// A change that the cluster applies at most once, however often it is sent.
    Deduplicated,
    /// A change that must not be sent again once it may have been executed.
    NonIdempotent,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct CallOptions {
    /// The gRPC method: `/package.Service/Method`.
    path: &'static str,
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    pub(crate) effect: SideEffect,
    pub(crate) started: Instant,
    pub(crate) call_timeout: Duration,
}

/// Why the retry loop ended without a response.
#[derive(Debug)]
pub(crate) enum CallError {
    Error(Error),
    /// The cluster rejected the request id. With `client_unknown`, it does not know the client id either.
    RequestIdRejected {
        client_unknown: bool,
    },
}

impl CallOptions {
    pub(crate) fn new(
        path: &'static str,
        target: Target,
        effect: SideEffect,
        call_timeout: Duration,
    ) -> Self {
        Self {
            path,
            name: path.rsplit('/').next().unwrap_or(path),
            target,
            effect,
            started: Instant::now(),
            call_timeout,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.started + self.call_timeout
    }

    pub(crate) fn attempt_log(&self) -> AttemptLog {
        AttemptLog::new(self.effect != SideEffect::None)
    }

    /// Wraps a message with the remaining timeout, so that the replica stops when the caller does.
    pub(crate) fn request<Req>(&self, message: Req) -> Request<Req> {
        let mut request = Request::new(message);
        let left = self.deadline().saturating_duration_since(Instant::now());
        request.set_timeout(left + TIMEOUT_MARGIN);
        request
    }
}

/// Rejects a request that is too large for any replica.
pub(crate) fn check_size(message: &impl prost::Message) -> Result<(), Error> {
    let bytes = message.encoded_len();
    if bytes > REQUEST_BYTES_MAX {
        return Err(Error::invalid(
            "request",
            format!("{bytes} bytes exceeds the limit of {REQUEST_BYTES_MAX}; send smaller requests"),
        ));
    }
    Ok(())
}

/// Runs calls against the replicas that `topology` knows and is connected to.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) topology: Arc<Topology>,
}

impl Caller {
    /// Makes a unary call that needs no request id.
    pub(crate) async fn call<A>(
        &self,
        options: CallOptions,
        message: &impl Message,
    ) -> Result<Response<A>, Error>
    where
        A: Message + Default + 'static,
    {
        check_size(message)?;
        let response = self.call_encoded(options, message.encode_to_vec().into(), decode::<A>);
        Ok(response.await?.map(downcast))
    }

    fn call_encoded(
        &self,
        options: CallOptions,
        message: Bytes,
        decode: DecodeFn,
    ) -> BoxFuture<'_, Result<Response<AnyResponse>, Error>> {
        Box::pin(self.call_with(options, move |transport| {
            unary(transport, &options, message.clone(), decode)
        }))
    }

    /// Makes a call that needs no request id. `attempt` starts each attempt.
    pub(crate) async fn call_with<A>(
        &self,
        options: CallOptions,
        attempt: impl FnMut(Transport) -> AttemptFuture<A>,
    ) -> Result<Response<A>, Error> {
        self.call_with_log(options, &mut options.attempt_log(), attempt)
            .await
    }

    pub(crate) async fn call_with_log<A>(
        &self,
        options: CallOptions,
        attempt_log: &mut AttemptLog,
        attempt: impl FnMut(Transport) -> AttemptFuture<A>,
    ) -> Result<Response<A>, Error> {
        let attempts = self.retry_loop(&options, attempt_log, attempt);
        match timeout_at(options.deadline(), attempts).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(CallError::Error(error))) => Err(error),
            Ok(Err(CallError::RequestIdRejected { .. })) => Err(Error::protocol(format!(
                "{} has no request id, but the cluster rejected its request id as unknown",
                options.name
            ))),
            Err(_) => Err(self.timeout_error(&options, attempt_log)),
        }
    }

    pub(crate) fn timeout_error(&self, options: &CallOptions, attempt_log: &AttemptLog) -> Error {
        attempt_log.timeout_error(options.name, options.call_timeout, &self.topology.describe())
    }

    /// Retries until the call succeeds or fails for good. After the deadline it sends nothing and stays
    /// pending, so the caller must apply the timeout.
    pub(crate) async fn retry_loop<A>(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        mut attempt: impl FnMut(Transport) -> AttemptFuture<A>,
    ) -> Result<Response<A>, CallError> {
        let mut router = Router::new(&self.topology, options.target).urgent(true);
        if options.effect != SideEffect::NonIdempotent {
            router = router.safe_to_resend();
        }
        loop {
            let Some(route) = router.next_route().await else {
                return Err(CallError::Error(Error::closed(attempt_log.outcome())));
            };
            // Send nothing after the deadline: the caller would miss the response, and the attempt could turn
            // a known outcome into an unknown one.
            if Instant::now() >= options.deadline() {
                std::future::pending::<()>().await;
            }
            attempt_log.on_start();
            let attempt = attempt(route.transport.clone());
            match router
                .run_attempt(&route, self.topology.probe_if_late(attempt))
                .await
            {
                AttemptResult::Completed(Ok(response)) => return Ok(response),
                AttemptResult::Completed(Err(status)) => {
                    self.handle_failure(options, attempt_log, &mut router, &route, &status)
                        .await?
                }
                AttemptResult::Superseded => {
                    attempt_log.on_failure(
                        &route.address,
                        "no response before the leader changed".to_owned(),
                        true, // The attempt may have been executed.
                    );
                    self.check_retryable(options, attempt_log, "the leader changed")?;
                }
                AttemptResult::Closed => return Err(CallError::Error(Error::closed(attempt_log.outcome()))),
            }
        }
    }

    /// Decides whether to retry after a failed attempt, and waits first if the replica is overloaded.
    async fn handle_failure(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        router: &mut Router,
        route: &Route,
        status: &Status,
    ) -> Result<(), CallError> {
        let failure = Failure::classify(status);
        let maybe_executed = attempt_log.may_be_executed();
        attempt_log.on_failure(&route.address, describe_status(status), failure.may_be_executed());
        match failure {
            Failure::Redirected(hint) => router.on_redirect(route, hint, &self.topology),
            // Another replica can serve the call.
            Failure::Overloaded { .. } if options.target == Target::Any => router.on_failure(route),
            Failure::Overloaded { retry_after } => router.back_off(route, retry_after).await,
            Failure::Ambiguous => {
                router.on_failure(route);
                self.check_retryable(options, attempt_log, &describe_status(status))?;
            }
            Failure::ClientUnknown => return Err(CallError::RequestIdRejected { client_unknown: true }),
            Failure::ResultEvicted => {
                return Err(CallError::RequestIdRejected {
                    client_unknown: false,
                });
            }
            // This error arose before the state machine saw the request, so it does not show whether an
            // earlier attempt was executed. Retry to find out.
            Failure::Final(Error::Invalid { .. } | Error::Denied { .. }) | Failure::Protocol(_)
                if maybe_executed =>
            {
                router.on_failure(route)
            }
            Failure::Final(error) => return Err(CallError::Error(error)),
            // A protocol error, such as an unknown method, is final, unless the call is meant for the leader
            // and another replica returned the error.
            Failure::Protocol(error) if route.is_leader || options.target != Target::Leader => {
                return Err(CallError::Error(error));
            }
            Failure::Protocol(_) => router.on_failure(route),
        }
        Ok(())
    }

    fn check_retryable(
        &self,
        options: &CallOptions,
        attempt_log: &AttemptLog,
        why: &str,
    ) -> Result<(), CallError> {
        match options.effect {
            SideEffect::None | SideEffect::Deduplicated => Ok(()),
            SideEffect::NonIdempotent => {
                Err(CallError::Error(attempt_log.unretryable_error(options.name, why)))
            }
        }
    }
}

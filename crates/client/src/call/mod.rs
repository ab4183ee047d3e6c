//! The retry loop of a call: it tries replicas until one responds or the deadline expires.
//!
//! Redirects are followed at once. A request on a broken connection is sent again as soon as a new leader is
//! known, and an overloaded replica is retried after a delay. A call has at most one attempt in flight. Each
//! caller drives its own attempts, so retries do not queue behind one another. [`crate::request_ids`] makes it
//! safe to retry writes.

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

/// How much longer than the caller a replica is told to care. Both clocks would otherwise ring at once, and the
/// transport's would take the attempt's place in the error.
const SLACK: Duration = Duration::from_millis(100);

/// One attempt of a call.
pub(crate) type Attempt<A> = BoxFuture<'static, Result<Response<A>, Status>>;

/// A response of any message type. Erasing the type lets all unary calls share one compiled retry loop.
pub(crate) type Decoded = Box<dyn Any + Send + Sync>;
pub(crate) type Decode = fn(Bytes) -> Result<Decoded, DecodeError>;

pub(crate) fn decode<A: Message + Default + 'static>(response: Bytes) -> Result<Decoded, DecodeError> {
    Ok(Box::new(A::decode(response)?))
}

/// The response that [`decode`] made for the same type.
pub(crate) fn downcast<A: 'static>(response: Decoded) -> A {
    *response
        .downcast()
        .expect("the response was decoded as this type")
}

/// Sends an encoded request to the plan's method.
pub(crate) fn unary(
    transport: Transport,
    options: &CallOptions,
    message: Bytes,
    decode: Decode,
) -> Attempt<Decoded> {
    let (request, path) = (options.request(message), PathAndQuery::from_static(options.path));
    Box::pin(async move {
        let mut grpc = Grpc::new(transport).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let not_ready = |error| Status::unknown(format!("the connection is not ready: {error}"));
        grpc.ready().await.map_err(not_ready)?;
        grpc.unary(request, path, BytesCodec(decode)).await
    })
}

/// What an attempt may do to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing, or something that doing twice does not change.
    None,
    /// Something that its number keeps from being done twice.
    Numbered,
    /// Something that must not be sent again once it may have been done.
    Once,
}

/// The method, target and timeout of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallOptions {
    /// The gRPC method: `/package.Service/Method`.
    path: &'static str,
    /// The method's name, for messages.
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    pub(crate) effect: Effect,
    pub(crate) begun: Instant,
    /// How long the caller waits.
    pub(crate) call_timeout: Duration,
}

/// Why a call ends without an answer.
#[derive(Debug)]
pub(crate) enum Stop {
    Error(Error),
    /// The number of the write means nothing to the cluster; `client` when the whole client does not.
    Unnumbered {
        client: bool,
    },
}

impl CallOptions {
    pub(crate) fn new(path: &'static str, target: Target, effect: Effect, call_timeout: Duration) -> Self {
        Self {
            path,
            name: path.rsplit('/').next().unwrap_or(path),
            target,
            effect,
            begun: Instant::now(),
            call_timeout,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.begun + self.call_timeout
    }

    pub(crate) fn attempt_log(&self) -> AttemptLog {
        AttemptLog::new(self.effect != Effect::None)
    }

    /// Wraps a message with the remaining timeout, so that the replica stops when the caller does.
    pub(crate) fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        let left = self.deadline().saturating_duration_since(Instant::now());
        request.set_timeout(left + SLACK);
        request
    }
}

/// Refuses what no replica would take.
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

/// Runs calls against the replicas of a topology.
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
        decode: Decode,
    ) -> BoxFuture<'_, Result<Response<Decoded>, Error>> {
        Box::pin(self.call_with(options, move |transport| {
            unary(transport, &options, message.clone(), decode)
        }))
    }

    /// Makes a call that needs no request id, by attempts of any kind.
    pub(crate) async fn call_with<A>(
        &self,
        options: CallOptions,
        attempt: impl FnMut(Transport) -> Attempt<A>,
    ) -> Result<Response<A>, Error> {
        let mut attempt_log = options.attempt_log();
        let driven = self.drive(&options, &mut attempt_log, attempt);
        match timeout_at(options.deadline(), driven).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(Stop::Error(error))) => Err(error),
            Ok(Err(Stop::Unnumbered { .. })) => Err(Error::protocol(format!(
                "{} has no request id, but the cluster rejected its request id as unknown",
                options.name
            ))),
            Err(_) => Err(self.given_up(&options, &attempt_log)),
        }
    }

    pub(crate) fn given_up(&self, options: &CallOptions, attempt_log: &AttemptLog) -> Error {
        attempt_log.given_up(options.name, options.call_timeout, &self.topology.describe())
    }

    /// One attempt after another, until the deadline. Then it stands still: its caller, who waits no longer than that, drops it.
    pub(crate) async fn drive<A>(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        mut attempt: impl FnMut(Transport) -> Attempt<A>,
    ) -> Result<Response<A>, Stop> {
        let mut router = Router::new(&self.topology, options.target);
        if options.effect != Effect::Once {
            router = router.repeatable();
        }
        loop {
            let Some(route) = router.next().await else {
                return Err(Stop::Error(Error::closed(attempt_log.outcome())));
            };
            // Nobody would hear the answer, and what is known of the outcome would be known no more.
            if Instant::now() >= options.deadline() {
                std::future::pending::<()>().await;
            }
            attempt_log.departed();
            let attempt = attempt(route.transport.clone());
            match router.run_attempt(&route, self.topology.awaiting(attempt)).await {
                AttemptResult::Completed(Ok(answer)) => return Ok(answer),
                AttemptResult::Completed(Err(status)) => {
                    self.handle_failure(options, attempt_log, &mut router, &route, &status)
                        .await?
                }
                AttemptResult::Superseded => {
                    attempt_log.failed(
                        &route.address,
                        "no response before the leader changed".to_owned(),
                        true,
                    );
                    self.may_repeat(options, attempt_log, "the leader changed")?;
                }
                AttemptResult::Closed => return Err(Stop::Error(Error::closed(attempt_log.outcome()))),
            }
        }
    }

    /// Decides whether the failed attempt at `route` is followed by another, and waits where that helps.
    async fn handle_failure(
        &self,
        options: &CallOptions,
        attempt_log: &mut AttemptLog,
        router: &mut Router,
        route: &Route,
        status: &Status,
    ) -> Result<(), Stop> {
        let failure = Failure::of(status);
        let unknown_before = attempt_log.may_be_executed();
        attempt_log.failed(&route.address, describe_status(status), failure.may_be_executed());
        match failure {
            Failure::Redirected(hint) => router.redirected(route, hint, &self.topology),
            // Any other will do as well.
            Failure::Overloaded { .. } if options.target == Target::Any => router.failed(route),
            Failure::Overloaded { retry_after } => router.rest(route, retry_after).await,
            Failure::Lost => {
                router.failed(route);
                self.may_repeat(options, attempt_log, &describe_status(status))?;
            }
            Failure::ClientUnknown => return Err(Stop::Unnumbered { client: true }),
            Failure::RequestForgotten => return Err(Stop::Unnumbered { client: false }),
            // An earlier attempt may have been executed; only the cluster's own decision tells.
            Failure::Final(Error::Invalid { .. } | Error::Denied { .. }) | Failure::Foreign(_)
                if unknown_before =>
            {
                router.failed(route)
            }
            Failure::Final(error) => return Err(Stop::Error(error)),
            // A leader that does not know the call will not learn it before the deadline; another replica that does
            // not is none of ours.
            Failure::Foreign(error) if route.leads || options.target != Target::Leader => {
                return Err(Stop::Error(error));
            }
            Failure::Foreign(_) => router.failed(route),
        }
        Ok(())
    }

    fn may_repeat(&self, options: &CallOptions, attempt_log: &AttemptLog, why: &str) -> Result<(), Stop> {
        match options.effect {
            Effect::None | Effect::Numbered => Ok(()),
            Effect::Once => Err(Stop::Error(attempt_log.ended(options.name, why))),
        }
    }
}

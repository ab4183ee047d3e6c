//! A call: attempts at one replica after another until there is an answer or the deadline is over.
//!
//! Promises: what a retry can cure does not reach the caller before the deadline. Redirects are followed at once;
//! requests on a broken connection fail at once and leave again as soon as a new leader is known; overload is waited
//! out. At most one attempt of a call is in flight: an attempt that another leader overtakes is cancelled before the
//! next one leaves. Each caller drives its own attempts, so that resends do not queue behind one another.
//!
//! Left out on purpose: numbering of writes; see [`crate::once`].

mod router;
mod trail;
mod verdict;

use std::any::Any;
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

pub(crate) use router::{Flown, Router, Target};
pub(crate) use trail::Trail;
pub(crate) use verdict::{Verdict, words};

use crate::core::Core;
use crate::error::Error;
use crate::topology::Route;
use crate::wire::{ANSWER_BYTES_MAX, Wire};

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
pub(crate) fn unary(wire: Wire, plan: &Plan, message: Bytes, decode: Decode) -> Attempt<Decoded> {
    let (request, path) = (plan.request(message), PathAndQuery::from_static(plan.path));
    Box::pin(async move {
        let mut grpc = Grpc::new(wire).max_decoding_message_size(ANSWER_BYTES_MAX);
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

/// A call without its arguments.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    /// The gRPC method: `/package.Service/Method`.
    path: &'static str,
    /// The method's name, for messages.
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    pub(crate) effect: Effect,
    pub(crate) begun: Instant,
    /// How long the caller waits.
    pub(crate) patience: Duration,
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

impl Plan {
    pub(crate) fn new(path: &'static str, target: Target, effect: Effect, patience: Duration) -> Self {
        Self {
            path,
            name: path.rsplit('/').next().unwrap_or(path),
            target,
            effect,
            begun: Instant::now(),
            patience,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.begun + self.patience
    }

    pub(crate) fn trail(&self) -> Trail {
        Trail::new(self.effect != Effect::None)
    }

    /// Wraps a message with what is left of the caller's patience, so that a replica need not work for nobody.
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

impl Core {
    /// Makes a unary call that needs no request id.
    pub(crate) async fn call<A>(&self, plan: Plan, message: &impl Message) -> Result<Response<A>, Error>
    where
        A: Message + Default + 'static,
    {
        check_size(message)?;
        let response = self.call_encoded(plan, message.encode_to_vec().into(), decode::<A>);
        Ok(response.await?.map(downcast))
    }

    fn call_encoded(
        &self,
        plan: Plan,
        message: Bytes,
        decode: Decode,
    ) -> BoxFuture<'_, Result<Response<Decoded>, Error>> {
        Box::pin(self.call_with(plan, move |wire| unary(wire, &plan, message.clone(), decode)))
    }

    /// Makes a call that needs no request id, by attempts of any kind.
    pub(crate) async fn call_with<A>(
        &self,
        plan: Plan,
        attempt: impl FnMut(Wire) -> Attempt<A>,
    ) -> Result<Response<A>, Error> {
        let mut trail = plan.trail();
        let driven = self.drive(&plan, &mut trail, attempt);
        match timeout_at(plan.deadline(), driven).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(Stop::Error(error))) => Err(error),
            Ok(Err(Stop::Unnumbered { .. })) => Err(Error::protocol(format!(
                "{} has no request id, but the cluster rejected its request id as unknown",
                plan.name
            ))),
            Err(_) => Err(self.given_up(&plan, &trail)),
        }
    }

    pub(crate) fn given_up(&self, plan: &Plan, trail: &Trail) -> Error {
        trail.given_up(plan.name, plan.patience, &self.topology.describe())
    }

    /// One attempt after another, until the deadline. Then it stands still: its caller, who waits no longer than that, drops it.
    pub(crate) async fn drive<A>(
        &self,
        plan: &Plan,
        trail: &mut Trail,
        mut attempt: impl FnMut(Wire) -> Attempt<A>,
    ) -> Result<Response<A>, Stop> {
        let mut router = Router::new(&self.topology, plan.target);
        if plan.effect != Effect::Once {
            router = router.repeatable();
        }
        loop {
            let Some(route) = router.next().await else {
                return Err(Stop::Error(Error::closed(trail.outcome())));
            };
            // Nobody would hear the answer, and what is known of the outcome would be known no more.
            if Instant::now() >= plan.deadline() {
                std::future::pending::<()>().await;
            }
            trail.departed();
            let attempt = attempt(route.wire.clone());
            match router.fly(&route, self.topology.awaiting(attempt)).await {
                Flown::Landed(Ok(answer)) => return Ok(answer),
                Flown::Landed(Err(status)) => self.judge(plan, trail, &mut router, &route, &status).await?,
                Flown::Overtaken => {
                    trail.failed(
                        &route.address,
                        "no response before the leader changed".to_owned(),
                        true,
                    );
                    self.may_repeat(plan, trail, "the leader changed")?;
                }
                Flown::Closed => return Err(Stop::Error(Error::closed(trail.outcome()))),
            }
        }
    }

    /// Decides whether the failed attempt at `route` is followed by another, and waits where that helps.
    async fn judge(
        &self,
        plan: &Plan,
        trail: &mut Trail,
        router: &mut Router,
        route: &Route,
        status: &Status,
    ) -> Result<(), Stop> {
        let verdict = Verdict::of(status);
        let unknown_before = trail.may_be_executed();
        trail.failed(&route.address, words(status), verdict.may_be_executed());
        match verdict {
            Verdict::Redirected(hint) => router.redirected(route, hint, &self.topology),
            // Any other will do as well.
            Verdict::Overloaded { .. } if plan.target == Target::Any => router.failed(route),
            Verdict::Overloaded { retry_after } => router.rest(route, retry_after).await,
            Verdict::Lost => {
                router.failed(route);
                self.may_repeat(plan, trail, &words(status))?;
            }
            Verdict::ClientUnknown => return Err(Stop::Unnumbered { client: true }),
            Verdict::RequestForgotten => return Err(Stop::Unnumbered { client: false }),
            // An earlier attempt may have been executed; only the cluster's own decision tells.
            Verdict::Final(Error::Invalid { .. } | Error::Denied { .. }) | Verdict::Foreign(_)
                if unknown_before =>
            {
                router.failed(route)
            }
            Verdict::Final(error) => return Err(Stop::Error(error)),
            // A leader that does not know the call will not learn it before the deadline; another replica that does
            // not is none of ours.
            Verdict::Foreign(error) if route.leads || plan.target != Target::Leader => {
                return Err(Stop::Error(error));
            }
            Verdict::Foreign(_) => router.failed(route),
        }
        Ok(())
    }

    fn may_repeat(&self, plan: &Plan, trail: &Trail, why: &str) -> Result<(), Stop> {
        match plan.effect {
            Effect::None | Effect::Numbered => Ok(()),
            Effect::Once => Err(Stop::Error(trail.ended(plan.name, why))),
        }
    }
}

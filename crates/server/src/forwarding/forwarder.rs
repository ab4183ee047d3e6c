//! Decides which replica serves a call.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, TryFutureExt};
use http::{HeaderValue, Request, Response};
use quorate_api::v1::error_detail::Kind;
use quorate_api::{grpc_timeout, overloaded, status_with_detail, v1};
use quorate_host::{BoxFuture, Connection};
use quorate_replica::{Leadership, Replica};
use quorate_types::NodeId;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use super::envelope::{self, FromProgram};
use super::exchange::{exchange, not_executed};
use super::links::{Link, Links};
use super::read_ahead;
use crate::admission::Admission;
use crate::forwarding_permits::ForwardingPermit;
use crate::lifecycle::Lifecycle;
use crate::limits::FORWARDED_CALLS_MAX;
use crate::mesh;
use crate::metrics::MeteredRoutes;

pub(crate) const HEADER: &str = "quorate-forward";
/// How long a call without a timeout waits for a leader, and the longest wait of any call.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(60);
const REDIAL_PAUSE: Duration = Duration::from_millis(100);
/// A call outlasts a change of leader, or the start of this replica's shutdown, by this long, so that it can finish.
const LINGER: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq)]
enum Target {
    Leader,
    Node(NodeId),
}

/// Serves a gRPC call here, or at the replica that its header `quorate-forward` names. Cheap to clone.
#[derive(Clone)]
pub struct Forwarder(Arc<Inner>);

struct Inner {
    replica: Replica,
    routes: MeteredRoutes,
    admission: Option<Admission>,
    links: Links,
    stopping: CancellationToken,
}

impl Forwarder {
    pub(crate) fn new(
        replica: Replica,
        routes: MeteredRoutes,
        admission: Option<Admission>,
        lifecycle: &Lifecycle,
    ) -> Self {
        Self(Arc::new(Inner {
            links: Links::new(replica.clone(), lifecycle.clone()),
            stopping: lifecycle.stopping.clone(),
            replica,
            routes,
            admission,
        }))
    }

    /// No handler sees the header, so none passes it on to a call of its own.
    ///
    /// Every response to a call with the header is protected from a mesh's retry, whichever replica serves it.
    pub fn call(&self, mut request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let Some(header) = request.headers_mut().remove(HEADER) else {
            return self.0.routes.call(request);
        };
        Box::pin(self.call_at(parse(&header), request).map(mesh::protect_forwarded))
    }

    fn call_at(
        &self,
        target: Result<Target, Status>,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        if matches!(target, Ok(Target::Node(node)) if self.0.replica.identity().is_none_or(|(_, own)| own == node))
        {
            return self.0.routes.call(request);
        }
        let inner = Arc::clone(&self.0);
        let forwarding = async move { inner.forward(target?, request).await };
        Box::pin(forwarding.unwrap_or_else(Status::into_http))
    }
}

impl Inner {
    async fn forward(&self, target: Target, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let began = Instant::now();
        let call_timeout = grpc_timeout(&MetadataMap::from_headers(request.headers().clone()));
        // The client gets the reason before its own timeout.
        let wait = call_timeout.map_or(WAIT_DEFAULT, |limit| limit.mul_f64(0.9).min(WAIT_MAX));
        let mut why = "no leader is known".to_owned();
        let (found, permit) = {
            let finding = timeout(wait, self.find(target, &mut why));
            let mut finding = pin!(self.stopping.run_until_cancelled(finding));
            match finding.as_mut().now_or_never() {
                Some(found) => (found, None),
                None => {
                    let mut permit = self.admit(request.extensions().get())?;
                    // The program's own requests are in its memory anyway.
                    let found = if request.extensions().get::<FromProgram>().is_some() {
                        finding.await
                    } else {
                        read_ahead::while_waiting(request.body_mut(), &mut permit, finding).await?
                    };
                    (found, Some(permit))
                }
            }
        };
        let found = found.ok_or_else(|| not_executed("this replica is stopping"))?;
        let found = found.map_err(|_| not_executed(&why))??;
        if let Some(call_timeout) = call_timeout {
            let mut shortened = tonic::Request::new(());
            shortened.set_timeout(call_timeout.saturating_sub(began.elapsed()));
            request
                .headers_mut()
                .extend(shortened.into_parts().0.into_headers());
        }
        let Some((node, link)) = found else {
            drop(permit);
            return Ok(self.routes.call(request).await);
        };
        if let Some(admission) = &self.admission
            && let Err(denial) = admission.check(&mut request).await
        {
            return Ok(self
                .routes
                .failing_with(move || denial.clone())
                .call(request)
                .await);
        }
        let permit = permit.map_or_else(|| self.admit(request.extensions().get()), Ok)?;
        envelope::seal(&mut request).ok_or_else(|| Status::unimplemented("the method's name is too long"))?;
        exchange(link, request, permit, self.wait_for_cut(target, node)).await
    }

    /// The calls of this replica's own program have no connection, and count as one.
    fn admit(&self, connection: Option<&Connection>) -> Result<ForwardingPermit, Status> {
        let permits = &self.routes.forwarding_permits;
        permits.acquire(connection.map_or(0, Connection::id)).map_err(|calls| {
            if self.routes.log.admits_forwarding_line() {
                let client = connection.and_then(Connection::remote).map(tracing::field::display);
                tracing::warn!(client, calls, "a connection has used up its share of the forwarded calls");
            }
            overloaded(format!(
                "this replica already forwards {} of at most {FORWARDED_CALLS_MAX} calls, {calls} of them for this connection",
                permits.in_use()
            ))
        })
    }

    /// Returns `None` if this replica is the target. `why` is the reason for the wait so far.
    async fn find(&self, target: Target, why: &mut String) -> Result<Option<(NodeId, Link)>, Status> {
        let unreachable = |node, cause: &str| format!("this replica cannot reach node {node}: {cause}");
        if let Target::Node(node) = target {
            if !self
                .replica
                .members()
                .borrow()
                .iter()
                .any(|member| member.node == node)
            {
                return Err(not_executed(&format!(
                    "node {node} is not a member of this cluster"
                )));
            }
            *why = unreachable(node, "no response");
            let link = self.links.to(node).await;
            return Ok(Some((
                node,
                link.map_err(|cause| not_executed(&unreachable(node, &cause)))?,
            )));
        }
        let mut leadership = self.replica.leadership();
        loop {
            let now = leadership.borrow_and_update().clone();
            if now.is_me {
                return Ok(None);
            }
            let dialling = async {
                let Some(leader) = now.leader else {
                    return std::future::pending().await;
                };
                *why = unreachable(leader.node, "no response");
                loop {
                    match self.links.to(leader.node).await {
                        Ok(link) => return (leader.node, link),
                        Err(cause) => *why = unreachable(leader.node, &cause),
                    }
                    sleep(REDIAL_PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                found = dialling => return Ok(Some(found)),
            }
        }
    }

    /// A frozen leader never ends its calls. A client that names a node follows the leader itself.
    fn wait_for_cut(&self, target: Target, node: NodeId) -> BoxFuture<'static, &'static str> {
        let (stopping, mut leadership) = (self.stopping.clone(), self.replica.leadership());
        Box::pin(async move {
            let is_replaced =
                |now: &Leadership| now.leader.as_ref().is_some_and(|leader| leader.node != node);
            let why = tokio::select! {
                biased;
                () = stopping.cancelled() => "the forwarding replica is stopping",
                _ = leadership.wait_for(is_replaced), if target == Target::Leader => "the leader changed",
            };
            sleep(LINGER).await;
            why
        })
    }
}

fn parse(header: &HeaderValue) -> Result<Target, Status> {
    if header == "leader" {
        return Ok(Target::Leader);
    }
    let node = header.to_str().ok().and_then(|text| text.parse().ok());
    node.map(NodeId).map(Target::Node).ok_or_else(|| {
        let kind = Kind::Malformed(v1::Malformed {
            field: HEADER.to_owned(),
        });
        status_with_detail(
            Code::InvalidArgument,
            format!("{HEADER} must be `leader` or a node id"),
            kind,
        )
    })
}

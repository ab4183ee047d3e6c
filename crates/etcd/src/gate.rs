//! Rejects calls at a replica that is cut off from the leader, so that clients retry at another replica.
//!
//! etcd's Go client rotates its calls over all endpoints, and no error removes an endpoint from the rotation.
//! But after [`error::try_another_replica`] it repeats a call, even a write, at the next endpoint. So that
//! error may be returned for a write only before its handler has proposed anything.
//!
//! Other clients would pass such an error on to the application, so their calls still wait for a leader.
//! Their watches are the exception: they end when the replica's contact with the leader is `Lost`, that is,
//! when no leader has confirmed a read for seconds. A cut-off replica also sends GOAWAY to both kinds of
//! client, because only a new connection leads to another replica behind a load balancer or shared DNS name.
//!
//! A call that [requires a leader](require_leader) gets etcd's "no leader" once the contact is `Lost`.

use std::future::pending;

use futures_util::future::BoxFuture;
use quorate_host::Connection;
use quorate_replica::ContactState;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::go_client::{GO_CLIENT_HEADER, REJECTION_DELAY};
use crate::{error, require_leader, rescue};

/// Decides when the calls of a gRPC method may be rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RpcKind {
    /// The call addresses this particular replica, and is never rejected.
    Maintenance,
    /// Only some requests need a leader, so the handler decides, using the [`CutOffGate`].
    HandlerDecides,
    /// The call is safe to interrupt and repeat.
    Repeatable,
    Watch,
    KeepAlive,
    /// The call may write, so it is rejected only before it starts.
    MayWrite,
}

impl RpcKind {
    fn of(path: &str) -> Self {
        match path.strip_prefix("/etcdserverpb.").unwrap_or_default() {
            "KV/Range" | "KV/RangeStream" | "KV/Txn" | "Cluster/MemberList" => Self::HandlerDecides,
            "Lease/LeaseTimeToLive" | "Lease/LeaseLeases" | "Auth/Authenticate" => Self::Repeatable,
            "Watch/Watch" => Self::Watch,
            "Lease/LeaseKeepAlive" => Self::KeepAlive,
            method if method.starts_with("Maintenance/") => Self::Maintenance,
            _ => Self::MayWrite,
        }
    }
}

/// Runs `handler` unless the call is rejected. For streams, and for methods that need a leader only for some
/// requests, the request gets a [`CutOffGate`].
pub(crate) async fn intercept<B, F: Future>(
    contact: &watch::Receiver<ContactState>,
    mut request: http::Request<B>,
    handler: impl FnOnce(http::Request<B>) -> F,
) -> Result<F::Output, Status> {
    let kind = match rescue::is_marked(request.extensions()) {
        true => RpcKind::Maintenance,
        false => RpcKind::of(request.uri().path()),
    };
    let is_go_client = request.headers().contains_key(GO_CLIENT_HEADER);
    let connection = request.extensions().get::<Connection>();
    let is_stream = matches!(kind, RpcKind::Watch | RpcKind::KeepAlive);
    let requires_leader = require_leader::is_in_headers(request.headers());
    if kind != RpcKind::Maintenance && *contact.borrow() == ContactState::Lost {
        let fails_at_once = requires_leader && !is_stream;
        if let Some(connection) = connection.filter(|_| !is_go_client || fails_at_once) {
            connection.go_away();
        }
        if fails_at_once {
            return Err(error::no_leader());
        }
    }
    if kind == RpcKind::Maintenance || (!is_go_client && kind != RpcKind::Watch) {
        return Ok(handler(request).await);
    }
    let gate = CutOffGate(Some(GatedCall {
        contact: contact.clone(),
        connection: connection.cloned(),
        is_go_client,
        requires_leader,
    }));
    if kind == RpcKind::Repeatable {
        return gate
            .run_unless_cut_off(async { Ok(handler(request).await) })
            .await;
    }
    // A watch gets its stored events while its rejection is delayed, since no other replica may be able to serve it.
    let serves_history = kind == RpcKind::Watch && gate.resumes_watches() && contact.borrow().is_cut_off();
    let needs_leader = kind != RpcKind::HandlerDecides || requires_leader;
    if is_go_client && needs_leader && !serves_history {
        gate.wait_for_leader().await?;
    }
    if kind != RpcKind::MayWrite {
        request.extensions_mut().insert(gate);
    }
    Ok(handler(request).await)
}

/// Decides when one call is rejected. The default gate never rejects; the internal calls of locks and
/// elections use it.
#[derive(Clone, Default)]
pub(crate) struct CutOffGate(Option<GatedCall>);

#[derive(Clone)]
struct GatedCall {
    contact: watch::Receiver<ContactState>,
    connection: Option<Connection>,
    is_go_client: bool,
    requires_leader: bool,
}

impl CutOffGate {
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Waits until a write may start, or rejects it. A write waits while the leader's heartbeats are missing,
    /// because it can no longer be rejected once it has been forwarded.
    pub(crate) async fn wait_for_leader(&self) -> Result<(), Status> {
        let contact_is_good = async {
            self.contact_is_good().await;
            Ok(())
        };
        self.run_unless_cut_off(contact_is_good).await
    }

    /// Waits until the leader's heartbeats arrive.
    pub(crate) async fn contact_is_good(&self) {
        if let Some(call) = &self.0 {
            let mut contact = call.contact.clone();
            // If the replica has stopped, the handler reports that.
            let _ = contact.wait_for(|contact| *contact == ContactState::Good).await;
        }
    }

    /// Whether the client reopens a rejected watch stream for as long as there is no leader.
    pub(crate) fn resumes_watches(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|call| call.is_go_client && !call.requires_leader)
    }

    /// Replaces "no leader", after which the Go client closes even the watches that did not ask for a leader.
    pub(crate) async fn watch_error(self, status: Status) -> Status {
        if !self.resumes_watches() || status.message() != error::no_leader().message() {
            return status;
        }
        let rejection = Box::pin(self.wait_for_leader()).await.err();
        rejection.unwrap_or_else(error::try_another_replica)
    }

    /// Runs `work`, which must be safe to repeat, and abandons it if the call is rejected.
    pub(crate) async fn run_unless_cut_off<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            result = work => result,
            status = async { self.rejection().await } => Err(status),
        }
    }

    /// Resolves, with the error to return, when the call is to be rejected.
    pub(crate) fn rejection(&self) -> BoxFuture<'static, Status> {
        match self.0.clone() {
            Some(call) => Box::pin(call.rejection()),
            None => Box::pin(pending()),
        }
    }
}

impl GatedCall {
    async fn rejection(mut self) -> Status {
        if self.is_go_client {
            loop {
                self.wait_until(ContactState::is_cut_off).await;
                if timeout(REJECTION_DELAY, self.wait_until(|contact| !contact.is_cut_off()))
                    .await
                    .is_err()
                {
                    break;
                }
            }
        } else {
            // Reject only if the contact becomes `Lost` during the call: a client that comes
            // back to this replica may have no other endpoint, and would retry in a tight loop.
            self.wait_until(|contact| contact != ContactState::Lost).await;
            self.wait_until(|contact| contact == ContactState::Lost).await;
        }
        if let Some(connection) = &self.connection {
            connection.go_away();
        }
        if self.requires_leader && *self.contact.borrow() == ContactState::Lost {
            // The client sent `hasleader`. Only `no_leader` makes the Go client close a watch.
            error::no_leader()
        } else if self.is_go_client {
            error::try_another_replica()
        } else {
            error::stopped()
        }
    }

    async fn wait_until(&mut self, is_reached: impl Fn(ContactState) -> bool) {
        if self
            .contact
            .wait_for(|contact| is_reached(*contact))
            .await
            .is_err()
        {
            pending().await
        }
    }
}

#[cfg(test)]
#[path = "gate_tests.rs"]
mod tests;

//! How a port treats a gRPC call before the call is served or forwarded.

use std::sync::Arc;

use futures_util::FutureExt;
use http::{HeaderValue, Request, Response};
use quorate_host::BoxFuture;
use tonic::body::Body;

use crate::access::{self, WorkersOnly};
use crate::forwarding::{self, Forwarder};
use crate::metrics::MeteredRoutes;

/// A response header of `WatchTopology`. It tells a client not to move to the members' client addresses.
const OPERATOR_PORT_HEADER: &str = "quorate-operator-port";

/// The clients that a port is for.
pub(crate) enum Audience {
    /// The client port of a replica without an address for operators.
    Everyone,
    /// The client port of a replica with one. These routes deny every call.
    Workers(MeteredRoutes),
    Operators,
}

/// The gRPC side of one port.
pub(crate) struct Entrance {
    pub(crate) audience: Audience,
    pub(crate) forwarder: Forwarder,
    pub(crate) program_services: Arc<[&'static str]>,
}

impl Entrance {
    pub(crate) fn call(&self, mut request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let path = request.uri().path();
        match &self.audience {
            Audience::Everyone => self.forwarder.call(request),
            Audience::Workers(_) if access::is_for_workers(path) || self.is_of_program(path) => {
                request.extensions_mut().insert(WorkersOnly::Port);
                self.forwarder.call(request)
            }
            Audience::Workers(denying) => denying.call(request),
            Audience::Operators if path == "/quorate.v1.Cluster/WatchTopology" => {
                Box::pin(self.forwarder.call(request).map(|mut response| {
                    response.headers_mut().insert(OPERATOR_PORT_HEADER, 1.into());
                    response
                }))
            }
            Audience::Operators => {
                // A redirect would name the leader's client port, which denies the call.
                if access::is_redirected(path) || self.is_of_program(path) {
                    let target = request.headers_mut().entry(forwarding::HEADER);
                    target.or_insert(HeaderValue::from_static("leader"));
                }
                self.forwarder.call(request)
            }
        }
    }

    fn is_of_program(&self, path: &str) -> bool {
        access::is_of_service(path, &self.program_services)
    }
}

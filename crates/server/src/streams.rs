//! The streams of one client connection: each runs as a task, and their number is limited.
//!
//! At HTTP/2's stream limit, a client silently queues further calls, including lease keepalives. So that
//! limit is set above `streams_max`, and a call beyond `streams_max` is rejected with an error.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use axum::Router;
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::Map;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use quorate_host::{BoxFuture, CertificateName, Connection, Encrypted};
use quorate_replica::Unavailable;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tower::ServiceExt;

use crate::audience::Entrance;
use crate::linger::{self, Linger, LingeringBody};
use crate::mesh;
use crate::metrics::MeteredRoutes;

const TOKEN_HEADER: HeaderName = HeaderName::from_static("token");

/// Routes the requests of a connection, of either HTTP version.
pub(crate) struct ConnectionService {
    pub(crate) routes: MeteredRoutes,
    /// Without one, this replica serves every call.
    pub(crate) entrance: Option<Arc<Entrance>>,
    pub(crate) http_routes: Router,
    pub(crate) connection: Connection,
    pub(crate) is_encrypted: bool,
    pub(crate) certificate_name: Option<CertificateName>,
    /// The token of the login that the handshake has proved. It is that of every request without a token of its own.
    pub(crate) token: Option<HeaderValue>,
    /// Shared with this connection's executor.
    pub(crate) open_streams: TaskTracker,
    pub(crate) streams_max: usize,
    /// `None` for HTTP/1, which has no resets.
    pub(crate) linger: Option<Arc<Linger>>,
}

impl ConnectionService {
    /// HTTP/2 alone does not mean gRPC: over TLS, curl and Prometheus negotiate it too.
    fn is_grpc(&self, request: &Request<LingeringBody>) -> bool {
        let content_type = request.headers().get(CONTENT_TYPE);
        request.version() == Version::HTTP_2
            && (content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
                || self.routes.has_method(request.uri().path()))
    }

    fn route(&self, mut request: Request<LingeringBody>) -> BoxFuture<'static, Response<Body>> {
        let is_grpc = self.is_grpc(&request);
        if self.open_streams.len() >= self.streams_max {
            let what = "too many streams on this connection";
            return Box::pin(ready(if is_grpc {
                quorate_api::overloaded(Unavailable::Overloaded { what }.to_string()).into_http()
            } else {
                (StatusCode::TOO_MANY_REQUESTS, what)
                    .into_response()
                    .map(Body::new)
            }));
        }
        request.extensions_mut().insert(self.connection.clone());
        if let Some(name) = &self.certificate_name {
            request.extensions_mut().insert(name.clone());
        }
        if self.is_encrypted {
            request.extensions_mut().insert(Encrypted);
        }
        if let Some(token) = &self.token {
            request
                .headers_mut()
                .entry(TOKEN_HEADER)
                .or_insert_with(|| token.clone());
        }
        if is_grpc {
            return match &self.entrance {
                Some(entrance) => entrance.call(request.map(Body::new)),
                None => self.routes.call(request),
            };
        }
        let response = self.http_routes.clone().oneshot(request);
        Box::pin(async move {
            let Ok(response) = response.await;
            response.map(Body::new)
        })
    }
}

impl hyper::service::Service<Request<Incoming>> for ConnectionService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future =
        Map<BoxFuture<'static, Response<Body>>, fn(Response<Body>) -> Result<Response<Body>, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let finish: fn(Response<Body>) -> Result<Response<Body>, Infallible> =
            if mesh::is_etcd_write(request.uri().path()) {
                |response| Ok(mesh::protect_etcd_write(response))
            } else {
                Ok
            };
        linger::serve(self.linger.clone(), request, |request| self.route(request)).map(finish)
    }
}

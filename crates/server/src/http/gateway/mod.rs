//! etcd's JSON gateway: `POST /v3/...` with protobuf's JSON mapping.
//!
//! Each request becomes an in-process gRPC call, so it passes the same authentication, limits and metrics.

mod normalize;
mod paths;
mod requests;
mod responses;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures_util::{StreamExt, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use prost_reflect::MethodDescriptor;
use quorate_host::Connection;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use crate::environment::Environment;
use crate::limits::{GATEWAY_BODY_TIMEOUT, GATEWAY_BUDGET_BYTES};
use crate::metrics::MeteredRoutes;
use crate::{descriptors, remedy};
use requests::RequestReader;
use responses::ResponseReader;

struct Gateway {
    routes: MeteredRoutes,
    /// Maps each path below `/v3/` to its gRPC path and method.
    methods: HashMap<&'static str, (&'static str, MethodDescriptor)>,
    json_bytes_max: usize,
    budget: Arc<Semaphore>,
    /// Whether a denial has the field `remedy`. Only a replica with a secret or a closed port departs from etcd so.
    names_remedies: bool,
}

pub(super) fn router(routes: MeteredRoutes, environment: &Environment) -> Router {
    let mut methods = HashMap::new();
    for service in descriptors::pool().services() {
        for method in service.methods() {
            let grpc_path = descriptors::grpc_path(&method);
            let paths = paths::PATHS.iter().filter(|(_, target)| *target == grpc_path);
            methods.extend(paths.map(|(path, target)| (*path, (*target, method.clone()))));
        }
    }
    let gateway = Gateway {
        routes,
        methods,
        // Allow twice the protobuf size: base64 adds a third, and field names add more.
        json_bytes_max: environment.etcd_message_bytes_max.saturating_mul(2),
        budget: Arc::new(Semaphore::new(GATEWAY_BUDGET_BYTES)),
        names_remedies: environment.logins.is_some(),
    };
    Router::new()
        .route("/v3/{*path}", any(handle))
        .route("/v3beta/{*path}", any(handle))
        .with_state(Arc::new(gateway))
}

async fn handle(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    match gateway.call(request).await {
        Ok(response) => response,
        Err(status) => {
            let remedy = remedy::for_etcd_error(status.message()).filter(|_| gateway.names_remedies);
            failure(&status, responses::error_json(&status, remedy))
        }
    }
}

impl Gateway {
    async fn call(&self, request: Request) -> Result<Response, Status> {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path().splitn(3, '/').nth(2).unwrap_or_default();
        let (grpc_path, method) = self
            .methods
            .get(path)
            .ok_or_else(|| Status::not_found("Not Found"))?;
        if parts.method != Method::POST {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        // Reject browser requests, or any web page could write to a cluster that its visitor can reach.
        if parts.headers.contains_key(ORIGIN) {
            return Err(Status::permission_denied(
                "requests with an Origin header are not accepted",
            ));
        }

        let mut requests = RequestReader::new(body, method.input(), self.json_bytes_max);
        let timed_out = |_| Status::deadline_exceeded("the request body did not arrive in time");
        let body = if method.is_client_streaming() {
            let first = timeout(GATEWAY_BODY_TIMEOUT, requests.next())
                .await
                .map_err(timed_out)??;
            let rest = stream::try_unfold(requests, |mut requests| async move {
                let next = requests.next().await?;
                Ok::<_, Status>(next.map(|frame| (frame, requests)))
            });
            Body::from_stream(stream::iter(first.map(Ok)).chain(rest))
        } else {
            Body::from(
                timeout(GATEWAY_BODY_TIMEOUT, requests.read_unary())
                    .await
                    .map_err(timed_out)??,
            )
        };

        let response = self.routes.call(grpc_request(parts, grpc_path, body)).await;
        let responses = ResponseReader::new(response, method.output(), Arc::clone(&self.budget));
        if method.is_server_streaming() {
            Ok(streamed(responses).await)
        } else {
            Ok(json(responses.unary().await?.into()))
        }
    }
}

fn grpc_request(parts: Parts, path: &'static str, body: Body) -> Request {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = Uri::from_static(path);
    *request.headers_mut() = metadata(&parts.headers);
    *request.extensions_mut() = parts.extensions;
    // Hide the connection from the lease service, which revokes a lease early when its connection breaks:
    // HTTP clients close connections at will.
    let connection = request.extensions_mut().remove::<Connection>();
    if let Some(address) = connection.as_ref().and_then(Connection::remote) {
        request.extensions_mut().insert(address);
    }
    request
}

fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let name = match name.as_str().strip_prefix("grpc-metadata-") {
            Some(key) => HeaderName::try_from(key).ok(),
            None => (*name == AUTHORIZATION || *name == "grpc-timeout" || *name == "traceparent")
                .then(|| name.clone()),
        };
        if let Some(name) = name {
            metadata.append(name, value.clone());
        }
    }
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata
}

/// Streams one JSON line per message. As in etcd, the HTTP headers are sent only with the first line, so that
/// an early error sets the HTTP status.
async fn streamed(mut responses: ResponseReader) -> Response {
    let first = match responses.next_line().await {
        Ok(first) => first,
        Err(status) => return failure(&status, responses::error_line(&status)),
    };
    let rest = stream::unfold(Some(responses), |responses| async move {
        let mut responses = responses?;
        match responses.next_line().await {
            Ok(line) => Some((line?, Some(responses))),
            Err(status) => Some((responses::error_line(&status), None)),
        }
    });
    json(Body::from_stream(
        stream::iter(first).chain(rest).map(Ok::<_, Infallible>),
    ))
}

fn json(body: Body) -> Response {
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

fn failure(status: &Status, body: Bytes) -> Response {
    (responses::http_status(status.code()), json(body.into())).into_response()
}

//! Serves probes, metrics, the web console and etcd's JSON gateway. See docs/operate/monitoring.md.
//!
//! There are two ports: the client port, which also serves gRPC, and a read-only HTTP port for monitoring.
//! The latter reads no bodies, and limits header size, header read time and connection lifetime.

mod console;
mod etcd_probes;
mod gateway;
mod login;
mod status_json;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use quorate_host::Stream;
use quorate_replica::{Fault, Readiness, Replica, run_blocking};
use quorate_types::format_error_chain;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::access::{self, Viewer};
use crate::console::Console;
use crate::environment::Environment;
use crate::limits::{HTTP_CONNECTION_AGE_MAX, HTTP_HEADER_BYTES_MAX, HTTP_HEADER_TIMEOUT};
use crate::metrics::{self, Format, MeteredRoutes};

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

pub(crate) struct Routers {
    pub(crate) client_port: Router,
    /// Replaces `client_port` there, if operators have an address of their own.
    pub(crate) workers_only: Router,
    pub(crate) http_port: Router,
}

struct HandlerState {
    replica: Replica,
    routes: MeteredRoutes,
    environment: Arc<Environment>,
}

pub(crate) fn routers(
    replica: Replica,
    routes: MeteredRoutes,
    environment: Arc<Environment>,
    console: Console,
) -> Routers {
    let gateway_to = |routes| match environment.json_gateway {
        true => gateway::router(routes, &environment),
        false => Router::new(),
    };
    let gateway = gateway_to(routes.clone());
    let denying_gateway = gateway_to(routes.failing_with(access::denial));
    let program_check = from_fn_with_state(Arc::clone(&environment), require_live_program);
    let identify = from_fn_with_state(Arc::clone(&environment), login::identify);
    let require_login = from_fn_with_state(Arc::clone(&environment), login::require);
    let state = Arc::new(HandlerState {
        replica: replica.clone(),
        routes,
        environment,
    });
    let shared_routes: Router = Router::new()
        .route("/version", get(version))
        .route("/health", get(health))
        .with_state(Arc::clone(&state));
    let metrics: Router = Router::new()
        .route("/metrics", get(metrics_page))
        .route_layer(identify.clone())
        .with_state(state);
    let pages: Router = Router::new()
        .route("/status.json", get(status_page))
        .route(
            "/login",
            get(Redirect::to("./")).route_layer(require_login.clone()),
        )
        .with_state(replica.clone())
        .merge(console::router(console));
    // A firewall may show the client port to more hosts than the HTTP port.
    let private_pages = pages
        .clone()
        .route_layer(require_login)
        .route_layer(identify.clone());
    let client_port: Router = Router::new()
        .route("/livez", get(probe).route_layer(program_check.clone()))
        .route("/livez/{check}", get(probe))
        .route("/readyz", get(probe))
        .route("/readyz/{check}", get(probe))
        .with_state(replica.clone());
    let http_port: Router = Router::new()
        .route("/livez", get(livez).route_layer(program_check.clone()))
        .route("/livez/{check}", get(probe))
        .route("/healthz", get(healthz).route_layer(program_check))
        .route("/readyz", get(readyz))
        .route("/readyz/{check}", get(probe))
        .with_state(replica);
    let client_port = client_port.merge(shared_routes.clone()).fallback(client_port_404);
    Routers {
        client_port: client_port
            .clone()
            .merge(metrics.clone())
            .merge(private_pages)
            .merge(gateway),
        workers_only: client_port.route("/metrics", get(denied)).merge(denying_gateway),
        http_port: http_port
            .merge(shared_routes)
            .merge(metrics)
            .merge(pages.route_layer(identify))
            .fallback(http_port_404),
    }
}

/// Serves one connection until it closes, reaches its maximum lifetime, or `abort` is cancelled.
pub(crate) async fn serve(stream: Stream, router: Router, abort: CancellationToken) {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(HTTP_HEADER_TIMEOUT)
        .max_buf_size(HTTP_HEADER_BYTES_MAX)
        .auto_date_header(false);
    let remote = stream.remote();
    let service = router.map_request(move |mut request: Request<Incoming>| {
        if let Some(remote) = remote {
            request.extensions_mut().insert(remote);
        }
        request
    });
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    tokio::select! {
        served = connection => if let Err(error) = served {
            tracing::debug!(%error, "a connection to the HTTP port broke");
        },
        () = sleep(HTTP_CONNECTION_AGE_MAX) => {}
        () = abort.cancelled() => {}
    }
}

fn respond(code: StatusCode, content_type: &'static str, body: String) -> Response {
    let headers = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store")];
    (code, headers, body).into_response()
}

async fn require_live_program(
    State(environment): State<Arc<Environment>>,
    request: Request,
    next: Next,
) -> Response {
    match (environment.program.liveness_failure)() {
        Some(why) => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{why}\n")),
        None => next.run(request).await,
    }
}

async fn livez(replica: State<Replica>, uri: Uri) -> Response {
    if etcd_probes::has_probe_parameters(&uri) {
        probe(replica, uri).await
    } else {
        healthz(replica).await
    }
}

async fn healthz(State(replica): State<Replica>) -> Response {
    let (code, body) = liveness(replica.fault().borrow().as_ref());
    respond(code, TEXT, body)
}

fn liveness(fault: Option<&Arc<Fault>>) -> (StatusCode, String) {
    match fault {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(fault) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("stopped by a fault: {}\n", format_error_chain(&**fault)),
        ),
    }
}

async fn readyz(replica: State<Replica>, uri: Uri) -> Response {
    if etcd_probes::has_probe_parameters(&uri) {
        return probe(replica, uri).await;
    }
    match replica.readiness() {
        Readiness::Ready => respond(StatusCode::OK, TEXT, "ok\n".to_owned()),
        Readiness::NotReady { why } => respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{why}\n")),
    }
}

async fn probe(State(replica): State<Replica>, uri: Uri) -> Response {
    let (code, body) = etcd_probes::probe(&replica, &uri).await;
    respond(code, TEXT, body)
}

async fn health(State(state): State<Arc<HandlerState>>, uri: Uri) -> Response {
    let (code, body) = etcd_probes::health(&state.replica, &uri).await;
    respond(code, JSON, body)
}

async fn version(State(state): State<Arc<HandlerState>>) -> Response {
    respond(
        StatusCode::OK,
        JSON,
        etcd_probes::version(state.environment.etcd_version),
    )
}

async fn metrics_page(
    State(state): State<Arc<HandlerState>>,
    viewer: Option<Extension<Viewer>>,
    headers: HeaderMap,
) -> Response {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let format = accept.map_or(Format::OpenMetrics, Format::negotiate);
    // The page counts open files and unassigned work, and the HTTP port shares its thread with consensus.
    let text = run_blocking(|| {
        format.convert(metrics::text(
            &state.replica,
            &state.routes,
            &state.environment,
            viewer.is_some(),
        ))
    });
    respond(StatusCode::OK, format.content_type(), text)
}

async fn status_page(State(replica): State<Replica>) -> Response {
    let body = format!(
        "{:#}\n",
        status_json::build(&replica.status(), &replica.readiness())
    );
    respond(StatusCode::OK, JSON, body)
}

async fn denied() -> Response {
    respond(StatusCode::FORBIDDEN, TEXT, format!("{}\n", access::DENIAL))
}

async fn http_port_404() -> Response {
    let body = "not found; see /livez, /readyz, /metrics, /status.json and /\n";
    respond(StatusCode::NOT_FOUND, TEXT, body.to_owned())
}

async fn client_port_404() -> Response {
    let body = "not found; see /version, /health, /livez, /readyz, /metrics and /v3/\n";
    respond(StatusCode::NOT_FOUND, TEXT, body.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_probe_fails_only_after_a_fault() {
        assert_eq!(liveness(None), (StatusCode::OK, "ok\n".to_owned()));
        let fault = Arc::new(Fault::Raft {
            why: "it broke".to_owned(),
        });
        let (code, body) = liveness(Some(&fault));
        assert_eq!(code, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body, "stopped by a fault: Raft stopped: it broke\n");
    }
}

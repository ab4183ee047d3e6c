//! The web console's routes: its files, which are compiled into the binary, `/console.json` for the cluster, and
//! `/pool.json` for one pool.

use axum::extract::State;
use axum::http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use hyper::body::Bytes;

use crate::access::Viewer;
use crate::console::Console;

/// The Content-Security-Policy. Nothing is loaded from elsewhere or inline. Trusted Types make the browser
/// reject any string that is inserted as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! asset {
    ($file:literal, $content_type:expr) => {
        asset!(concat!("/console/", $file), $file, $content_type)
    };
    ($path:expr, $file:literal, $content_type:expr) => {
        (
            $path,
            $content_type,
            include_str!(concat!("../console/assets/", $file)),
        )
    };
}

/// The path, content type and text of each file.
const ASSETS: &[(&str, &str, &str)] = &[
    asset!("/", "index.html", "text/html; charset=utf-8"),
    asset!("style.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("main.js", SCRIPT),
    asset!("dom.js", SCRIPT),
    asset!("format.js", SCRIPT),
    asset!("frame.js", SCRIPT),
    asset!("load.js", SCRIPT),
    asset!("overview.js", SCRIPT),
    asset!("members.js", SCRIPT),
    asset!("charts.js", SCRIPT),
    asset!("pool.js", SCRIPT),
    asset!("pools.js", SCRIPT),
    asset!("roles.js", SCRIPT),
    asset!("tables.js", SCRIPT),
    asset!("timeline.js", SCRIPT),
    asset!("workers.js", SCRIPT),
];

pub(super) fn router(console: Console) -> Router {
    let mut router = Router::new()
        .route("/console.json", get(document))
        .route("/pool.json", get(pool));
    for &(path, content_type, text) in ASSETS {
        let asset = move || async move { with_close(response(StatusCode::OK, content_type, text.into())) };
        router = router.route(path, get(asset));
    }
    router.with_state(console)
}

async fn document(State(console): State<Console>, viewer: Option<Extension<Viewer>>) -> Response {
    let document = console.documents.next(viewer.is_some()).await;
    json_response(document.map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why.to_owned())))
}

async fn pool(State(console): State<Console>, viewer: Option<Extension<Viewer>>, uri: Uri) -> Response {
    let query = uri.query().unwrap_or_default();
    let parameters = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    json_response(console.pool_pages.document(viewer.is_some(), parameters).await)
}

fn json_response(document: Result<Bytes, (StatusCode, String)>) -> Response {
    match document {
        Ok(document) => response(StatusCode::OK, "application/json", document),
        Err((code, why)) => with_close(response(code, "text/plain; charset=utf-8", why.into())),
    }
}

fn response(code: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let headers = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (code, headers, body).into_response()
}

/// Closes the connection after this response. Otherwise a browser would keep six idle connections, and use up
/// the connection limit that it shares with health probes.
fn with_close(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

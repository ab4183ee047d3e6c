//! The web console's routes: its files, which are compiled into the binary, and `/console.json`.

use axum::Router;
use axum::extract::State;
use axum::http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::body::Bytes;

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
    asset!("overview.js", SCRIPT),
    asset!("members.js", SCRIPT),
    asset!("charts.js", SCRIPT),
    asset!("tables.js", SCRIPT),
    asset!("timeline.js", SCRIPT),
    asset!("workers.js", SCRIPT),
];

pub(super) fn router(console: Console) -> Router {
    let mut router = Router::new().route("/console.json", get(document));
    for &(path, content_type, text) in ASSETS {
        let asset = move || async move { with_close(response(StatusCode::OK, content_type, text.into())) };
        router = router.route(path, get(asset));
    }
    router.with_state(console)
}

async fn document(State(console): State<Console>) -> Response {
    match console.next_document().await {
        Ok(document) => response(StatusCode::OK, "application/json", document),
        Err(why) => with_close(response(
            StatusCode::SERVICE_UNAVAILABLE,
            "text/plain; charset=utf-8",
            why.into(),
        )),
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

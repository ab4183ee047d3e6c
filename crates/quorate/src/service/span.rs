//! The span `request`, in which a call to the program runs. Its phases are that span's children.

use std::collections::HashMap;
use std::sync::Arc;

use http::Request;
use quorate_host::Connection;
use tracing::{Span, field};

/// The headers of W3C's trace context and baggage.
const TRACE_HEADERS: [&str; 3] = ["traceparent", "tracestate", "baggage"];

/// See [`Builder::trace_parent`](crate::Builder::trace_parent).
pub(crate) type SetTraceParent = Arc<dyn Fn(&Span, &HashMap<String, String>) + Send + Sync>;

/// The handler's own log lines carry this span. It has the highest level, so that a filter for warnings keeps it.
pub(super) fn of_request<B>(request: &Request<B>, set_parent: Option<&SetTraceParent>) -> Span {
    let span = tracing::error_span!(
        "request",
        method = request.uri().path(),
        client = request
            .extensions()
            .get()
            .and_then(Connection::remote)
            .map(field::display),
        user = field::Empty,
        traceparent = quorate_server::traceparent(request.headers()),
    );
    if let Some(set_parent) = set_parent {
        let header = |name: &str| {
            Some((
                name.to_owned(),
                request.headers().get(name)?.to_str().ok()?.to_owned(),
            ))
        };
        set_parent(&span, &TRACE_HEADERS.into_iter().filter_map(header).collect());
    }
    span
}

//! The headers of a client's call, as the proxy passes them on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::header::{AUTHORIZATION, CONTENT_LENGTH, EXPECT, HOST, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use quorate_api::grpc_timeout;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

const TOKEN: HeaderName = HeaderName::from_static("token");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
/// Sent when the client has no credentials. Without any header, a replica would authenticate the request by
/// the proxy's TLS certificate. This non-text value makes it treat the request as anonymous instead.
const ANONYMOUS: &[u8] = b"\xff";

pub(crate) struct RenewedToken {
    newest: Mutex<HeaderValue>,
    /// Whether a call has used the token since its last renewal.
    pub(crate) was_used: AtomicBool,
}

impl RenewedToken {
    pub(crate) fn new(token: HeaderValue) -> Self {
        Self {
            newest: Mutex::new(token),
            was_used: AtomicBool::new(false),
        }
    }

    pub(crate) fn get(&self) -> HeaderValue {
        self.newest.lock().clone()
    }

    pub(crate) fn set(&self, token: HeaderValue) {
        *self.newest.lock() = token;
    }
}

/// The credentials, deadline and other headers of one call.
#[derive(Clone)]
pub(crate) struct Caller {
    headers: HeaderMap,
    /// Sent in place of the original token in `headers`.
    pub(crate) renewed_token: Option<Arc<RenewedToken>>,
    pub(crate) deadline: Option<Instant>,
    /// The client wants its calls to fail, and its streams to end, while the cluster has no leader.
    pub(crate) requires_leader: bool,
    /// If set, calls fail once the cluster id has changed since the client connected.
    pub(crate) generation: Option<u64>,
}

impl Caller {
    pub(crate) fn new(headers: HeaderMap) -> Self {
        let metadata = MetadataMap::from_headers(headers);
        let deadline = grpc_timeout(&metadata).and_then(|timeout| Instant::now().checked_add(timeout));
        let mut headers = metadata.into_headers();
        // Do not forward `hasleader`: a call must not fail just because one replica has lost the leader.
        let requires_leader = headers.remove(HAS_LEADER).is_some_and(|value| value == "true");
        let is_internal = |name: &&HeaderName| {
            name.as_str()
                .trim_start_matches("grpc-metadata-")
                .starts_with("quorate-")
        };
        let internal: Vec<HeaderName> = headers.keys().filter(is_internal).cloned().collect();
        for name in internal
            .into_iter()
            .chain([TIMEOUT, CONTENT_LENGTH, HOST, EXPECT])
        {
            headers.remove(name);
        }
        Self {
            headers,
            renewed_token: None,
            deadline,
            requires_leader,
            generation: None,
        }
    }

    /// The headers for a request that the proxy itself sends with this token.
    pub(crate) fn with_token(token: HeaderValue) -> Self {
        Self::new(HeaderMap::from_iter([(TOKEN, token)]))
    }

    /// Adds one of the proxy's own headers.
    pub(crate) fn set_header(&mut self, name: &'static str, value: HeaderValue) {
        self.headers.insert(name, value);
    }

    pub(crate) fn user_agent(&self) -> &str {
        self.headers
            .get(USER_AGENT)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    fn token_header(&self) -> HeaderName {
        if self.headers.contains_key(TOKEN) {
            TOKEN
        } else {
            AUTHORIZATION
        }
    }

    /// The token as the client sent it.
    pub(crate) fn token(&self) -> Option<&HeaderValue> {
        self.headers.get(self.token_header())
    }

    /// The headers for an attempt that is sent now.
    pub(crate) fn headers(&self) -> HeaderMap {
        let mut headers = self.headers.clone();
        if let Some(token) = &self.renewed_token {
            token.was_used.store(true, Ordering::Relaxed);
            headers.insert(self.token_header(), token.get());
        }
        // Set `authorization` even if `token` is present, because the JSON gateway ignores `token`.
        let anonymous = || HeaderValue::from_bytes(ANONYMOUS).expect("a valid header value");
        headers.entry(AUTHORIZATION).or_insert_with(anonymous);
        if let Some(deadline) = self.deadline {
            let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
            let timeout = format!("{}m", left_ms.min(99_999_999));
            headers.insert(
                TIMEOUT,
                HeaderValue::try_from(timeout).expect("a valid header value"),
            );
        }
        headers
    }
}

//! The calls and headers that `quorate proxy` uses in addition to etcd's API. They are not a public API.
//!
//! A replica that does not know these headers ignores them, so the proxy first calls [`HELLO_PATH`].

/// A call without messages. It succeeds at a replica that supports all calls and headers in this module.
pub const HELLO_PATH: &str = "/quorate.proxy.v1.Proxy/Hello";

/// A call without messages that exchanges the caller's valid token for a new one, in the two headers below.
/// Using a token extends its lifetime only at one replica, whereas a new token is fresh at every replica.
pub const RENEW_TOKEN_PATH: &str = "/quorate.proxy.v1.Proxy/RenewToken";
/// The response header with the new token. It is absent while authentication is off.
pub const TOKEN_HEADER: &str = "quorate-token";
/// The response header with the new token's lifetime.
pub const TOKEN_TTL_MS_HEADER: &str = "quorate-token-ttl-ms";

/// The header that deduplicates a write: `SECRET/SEQUENCE/FLOOR`. The secret, in hexadecimal, identifies the
/// proxy, and the floor is the lowest sequence number whose result the proxy still needs.
pub const REQUEST_ID_HEADER: &str = "quorate-request-id";

/// The response header of a failed write with a request id. Its value is one of the three constants below.
/// Without it, an earlier attempt with the same id may have been applied.
pub const OUTCOME_HEADER: &str = "quorate-write-outcome";
/// The state machine rejected the write, so every retry with this id gets the same error.
pub const REJECTED: &str = "rejected";
/// Like [`REJECTED`], but caused by an outdated login. The write may succeed under a new id.
pub const STALE_LOGIN: &str = "rejected-stale";
/// The cluster has dropped its deduplication record of this proxy. This attempt was not executed.
pub const PROXY_EVICTED: &str = "expired";

/// A header of a keepalive stream: a lease id whose renewal makes the replica end the stream. The stream's
/// leases are then not revoked early if the proxy's connection breaks.
pub const END_MARKER_HEADER: &str = "quorate-end-marker";

//! The calls and headers that `quorate proxy` uses in addition to etcd's API. They are not a public
//! interface.
//!
//! A replica that does not know these headers ignores them, so the proxy calls [`HELLO`] on each connection
//! first.

/// A call without messages. It succeeds at a replica that supports all calls and headers in this module.
pub const HELLO: &str = "/quorate.proxy.v1.Proxy/Hello";

/// A call without messages that exchanges the caller's valid token for a new one, in [`TOKEN`] and
/// [`TOKEN_TTL_MS`]. Using a token extends its lifetime only at that replica, whereas a new token has a full
/// lifetime at every replica.
pub const RENEW_TOKEN: &str = "/quorate.proxy.v1.Proxy/RenewToken";
/// The response header with the new token. It is absent while authentication is off.
pub const TOKEN: &str = "quorate-token";
/// The response header with the new token's lifetime.
pub const TOKEN_TTL_MS: &str = "quorate-token-ttl-ms";

/// The header that deduplicates a write: `SECRET/SEQUENCE/FLOOR`. The secret, in hexadecimal, identifies the
/// proxy, and the floor is the lowest sequence number whose result the proxy still needs.
pub const REQUEST_ID: &str = "quorate-request-id";

/// The response header of a failed write with a request id. Its value is one of the three constants below.
/// Without it, an earlier attempt with the same id may have been applied.
pub const OUTCOME: &str = "quorate-write-outcome";
/// The state machine rejected the write, so every retry with this id gets the same error.
pub const REJECTED: &str = "rejected";
/// Like [`REJECTED`], where the cause is an outdated login. The write may succeed under a new id.
pub const REJECTED_STALE: &str = "rejected-stale";
/// The cluster has dropped its deduplication record of this proxy. This attempt was not executed.
pub const EXPIRED: &str = "expired";

/// A header of a keepalive stream: a lease id whose renewal makes the replica end the stream. The stream's
/// leases are then not revoked early if the proxy's connection breaks.
pub const END_MARKER: &str = "quorate-end-marker";

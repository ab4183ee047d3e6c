//! The calls and headers that `quorate proxy` uses in addition to etcd's API. They are not a public API.

/// A call without messages. The replica responds at once.
pub const HELLO_PATH: &str = "/quorate.proxy.v1.Proxy/Hello";

/// A call without messages that exchanges the caller's valid token for a new one, in the two headers below.
/// Using a token extends its lifetime only at one replica, whereas a new token is fresh at every replica.
pub const RENEW_TOKEN_PATH: &str = "/quorate.proxy.v1.Proxy/RenewToken";
/// The response header with the new token. While authentication is off, only a built-in login gets it.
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

/// A header of a watch stream. The response to a progress request then has, as its `compact_revision`, the oldest
/// revision at which a watch can start. etcd's clients would take that for an error, so the proxy removes it.
pub const OLDEST_START_HEADER: &str = "quorate-oldest-start";

/// A header of a write with a request id: lease ids, separated by commas. The write is rejected with "lease not
/// found" unless they all exist when it is applied.
pub const REQUIRED_LEASES_HEADER: &str = "quorate-required-leases";
/// The most leases that one write may require.
pub const REQUIRED_LEASES_MAX: usize = 16;

/// A header of every call of a fenced program: one of the lease ids that the program can get.
pub const FENCED_PROGRAM_HEADER: &str = "quorate-fenced-program";

/// A header of every call of a fenced program. A grant stores its hash, and it then permits renewals of that
/// lease without a login. As in etcd 3.5.16, the lease thus survives `auth enable` and a changed password.
pub const LEASE_SECRET_HEADER: &str = "quorate-lease-secret";

/// A call with an empty request that returns [`Features`].
pub const FEATURES_PATH: &str = "/quorate.proxy.v1.Proxy/Features";

/// How the cluster treats leases.
#[derive(Clone, Copy, prost::Message)]
pub struct Features {
    /// The replica ends the leases of a silent client early.
    #[prost(bool, tag = "2")]
    pub has_lease_policy: bool,
}

/// A call that renews the lease of a fenced program, and defers its eviction. It needs [`LEASE_SECRET_HEADER`].
pub const HEARTBEAT_PATH: &str = "/quorate.proxy.v1.Proxy/Heartbeat";

/// The request of [`HEARTBEAT_PATH`].
#[derive(Clone, Copy, prost::Message)]
pub struct HeartbeatRequest {
    /// A lease of the program.
    #[prost(int64, tag = "1")]
    pub lease: i64,
    /// How long the program has not responded to the proxy.
    #[prost(uint64, tag = "2")]
    pub unresponsive_ms: u64,
}

/// The response of [`HEARTBEAT_PATH`].
#[derive(Clone, Copy, prost::Message)]
pub struct HeartbeatResponse {
    /// The lease's TTL. It is absent if the lease has ended or the program is replaced.
    #[prost(uint64, optional, tag = "1")]
    pub ttl_s: Option<u64>,
    /// The program is unresponsive and a standby waits, so the proxy must kill it.
    #[prost(bool, tag = "2")]
    pub is_replaced: bool,
    /// The leader knows a standby for the program.
    #[prost(bool, tag = "3")]
    pub has_standby: bool,
}

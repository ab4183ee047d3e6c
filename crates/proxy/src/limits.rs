//! Bounds on what clients can make the proxy hold.

use quorate_etcd::limits::{MESSAGE_OVERHEAD_BYTES, REQUEST_BYTES_CEILING};

/// Client connections; more are closed at once. A low limit on open files allows fewer.
pub(crate) const CONNECTIONS_MAX: usize = 1_024;
/// Connections to the port for probes and metrics.
pub(crate) const HTTP_CONNECTIONS_MAX: usize = 64;
/// Calls and streams of all clients; a further one is rejected as too many requests.
pub(crate) const CALLS_MAX: u32 = 16_384;
/// The largest message that any replica can be configured to read.
pub(crate) const REQUEST_BYTES_MAX: usize = REQUEST_BYTES_CEILING + MESSAGE_OVERHEAD_BYTES;
/// All requests that are being read or may be resent; a further one is rejected as too many requests.
pub(crate) const REQUEST_BUDGET_BYTES: usize = 128 << 20;
/// All responses that are held until they are complete. Beyond this budget, a response is forwarded as it
/// arrives, and its call cannot be retried.
pub(crate) const RESPONSE_BUDGET_BYTES: usize = 64 << 20;
/// The flow control window of one stream: what a replica may send before the client has read it.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// The flow control window for all streams of a client. It is much larger, so that stalled watches do not
/// block keepalives.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Auth tokens that the proxy keeps renewing. Additional tokens are forwarded without renewal.
pub(crate) const TOKENS_MAX: usize = 16_384;
/// The size of the longest auth token that the proxy renews.
pub(crate) const TOKEN_BYTES_MAX: usize = 2_048;
/// Leases of a child program under `--fence-ttl`, each of which is renewed ten times per TTL. A further grant
/// is rejected as too many requests.
pub(crate) const FENCED_LEASES_MAX: usize = 256;
/// Leases of a child program that are tracked for revocation when it exits. Others are left to expire.
pub(crate) const PROGRAM_LEASES_MAX: usize = 65_536;
